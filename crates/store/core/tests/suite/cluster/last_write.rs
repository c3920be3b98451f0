//! What counts as data between rival clusters.

use quorate_core::{
    ClusterId, Command, Entry, Identity, Key, Level, Record, RestoreEpoch, SessionId, State,
    fixtures::{accept, chain, empty_state, name, open_session, put, register_worker},
    internal::restore::last_write,
    store::checkpoint::Builder,
};

fn at_level(level: u8) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(level) });
    state
}

fn write(state: &mut State, key: &'static str, session: Option<SessionId>) {
    accept(state, &put(Key::entry(key), Record::Entry(Entry { value: "1".into(), session })));
}

#[test]
fn sessions_locks_and_reports_are_not_data() {
    for level in [10, 11] {
        let mut state = at_level(level);
        write(&mut state, "orders", None);
        let written = last_write(&state);
        assert_eq!(written.revision, state.revision().get());

        let id = open_session(&mut state, "");
        write(&mut state, "lock/job", Some(id));
        write(&mut state, "networks/n/status/lag/a", None);
        register_worker(&mut state, "w");
        accept(&mut state, &Command::CloseSession { id });
        assert_eq!(last_write(&state), written);
        assert_eq!(last_write(&state.without_history()), written);
    }
}

#[test]
fn a_deletion_is_remembered_through_a_restore_and_a_checkpoint() {
    let mut state = at_level(11);
    accept(&mut state, &Command::ApplyNetwork(chain("n", 1)));
    accept(&mut state, &Command::DeleteNetwork { name: name("n") });
    let deleted = last_write(&state);
    assert_eq!(deleted.revision, state.revision().get());

    let identity = Identity { cluster_id: ClusterId(9), restore_epoch: RestoreEpoch(9) };
    let restored = state.restored(identity);
    let mut builder = Builder::new(restored.summary()).at_level(restored.level());
    restored.into_records().for_each(|(key, record)| builder.record(key, record).unwrap());
    let mut loaded = builder.finish().unwrap();
    assert_eq!(last_write(&loaded), deleted);

    write(&mut loaded, "orders", None);
    assert_eq!(last_write(&loaded).cluster_id, 9);
}
