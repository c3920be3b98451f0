//! The switch back from a rival cluster.

use quorate_core::{
    ClusterId, Command, Entry, Grant, Identity, Key, Level, Record, Reply, RestoreEpoch, Revision,
    SessionId, Stamp, State, apply,
    fixtures::{accept, chain, empty_state, open_session, partition, put, register_worker},
    internal::{
        etcd::EtcdCommand,
        is_evicted,
        restore::{Waits, holders_ttl_ms, last_write},
    },
    store::checkpoint::Builder,
};

fn newest_state() -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    state
}

fn command(above: u64, revision: Revision) -> Command {
    Command::Switch { above: RestoreEpoch(above), ttl_ms: 90_000, revision }
}

/// Returns the session that stands for the rival's leases.
fn switch(state: &mut State, above: u64) -> SessionId {
    match accept(state, &command(above, Revision(0))) {
        Reply::OpenSession { id, .. } => id,
        other => panic!("{other:?}"),
    }
}

fn lock(session: SessionId) -> Command {
    put(Key::entry("lock"), Record::Entry(Entry { value: "1".into(), session: Some(session) }))
}

#[test]
fn nothing_is_granted_until_the_rivals_leases_end_and_then_with_a_higher_epoch() {
    let mut state = newest_state();
    accept(&mut state, &Command::ApplyNetwork(chain("n", 1)));
    let former = open_session(&mut state, "");
    let rival = switch(&mut state, 7);
    let owner = register_worker(&mut state, "w");
    assert!(is_evicted(&state, former) && is_evicted(&state, rival));
    assert!(!is_evicted(&state, owner.session));

    let bind = lock(owner.session);
    let assign =
        Command::AssignPartitions { grants: vec![Grant { partition: partition("n/0"), owner }] };
    for command in [&bind, &assign] {
        assert!(apply(&mut state, Stamp::at(0), command).outcome.result.is_err());
    }
    assert_eq!(Waits::of_complete(&state).locks_ms, 90_000);

    accept(&mut state, &Command::CloseSession { id: rival });
    accept(&mut state, &bind);
    accept(&mut state, &assign);
    let epoch = state.partition(&partition("n/0")).unwrap().epoch.unwrap();
    assert_eq!(epoch.restore, RestoreEpoch(8));
}

#[test]
fn a_switch_happens_once_and_survives_a_checkpoint_but_no_restore() {
    let mut state = newest_state();
    let before = state.clone();
    switch(&mut state, 7);
    assert_eq!(accept(&mut state, &command(7, Revision(500))), Reply::Done);
    assert_eq!(state.revision(), before.revision().next());
    assert_eq!(state.changed_since(&before).len(), 2, "the session and the record of the switch");

    // Writes keep their order among those of the rivals.
    accept(&mut state, &put(Key::entry("orders"), Record::Entry("1".into())));
    assert_eq!((last_write(&state).restore_epoch, last_write(&state).count), (1, 1));

    let saved = state.clone().without_history();
    let mut builder = Builder::new(saved.summary()).at_level(saved.level());
    for (key, record) in saved.into_records() {
        builder.record(key, record).unwrap();
    }
    assert_eq!(builder.finish().unwrap().identity().restore_epoch, RestoreEpoch(8));

    let identity = Identity { cluster_id: ClusterId(9), restore_epoch: RestoreEpoch(9) };
    assert_eq!(state.restored(identity).identity(), identity);
}

#[test]
fn a_cluster_has_had_no_holders_only_if_its_history_proves_it() {
    let mut state = newest_state();
    accept(&mut state, &put(Key::entry("orders"), Record::Entry("1".into())));
    assert_eq!(holders_ttl_ms(&state, Revision(0)), 0);
    assert_eq!(holders_ttl_ms(&state.clone().without_history(), Revision(0)), 10_000);

    accept(&mut state, &Command::OpenSession { ttl_ms: 300_000, label: "".into() });
    assert_eq!(holders_ttl_ms(&state, Revision(0)), 300_000);
}

#[test]
fn locks_wait_for_every_known_session_except_long_leases_of_etcd() {
    let mut state = newest_state();
    for (id, ttl_seconds) in [(1, 60), (2, 3_000)] {
        accept(&mut state, &Command::Etcd(EtcdCommand::Grant { id, ttl_seconds }));
    }
    assert_eq!(Waits::of_stale(&state).locks_ms, 60_000);

    // It holds nothing in this state, but may have taken a lock afterwards.
    accept(&mut state, &Command::OpenSession { ttl_ms: 600_000, label: "".into() });
    assert_eq!(Waits::of_stale(&state).locks_ms, 600_000);
}
