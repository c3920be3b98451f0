//! What a range deletion spares, and what an update keeps.

use quorate_core::{
    Command, Entry, Guard, Key, KeyRange, Kind, Level, Operation, Reason, Record, Reply, State,
    Transaction,
    fixtures::{self, accept, chain, empty_state, open_session},
    internal::{
        etcd::Op,
        expiry::{ExpiryCommand, Ttls, expires_at_ms},
    },
};

use crate::keys::{
    expiry::{put, put_entry, run, write},
    large_deletes::{prefix, txn},
};

fn at(level: Level) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: level });
    state
}

fn keys(state: &State) -> Vec<String> {
    state.records_of(Kind::Entry).map(|(key, _)| key.text().to_string()).collect()
}

/// Returns a store with a network and a held lock, and the keys that those use.
fn in_use(level: Level) -> (State, Vec<String>) {
    let mut state = at(level);
    accept(&mut state, &Command::ApplyNetwork(chain("live", 1)));
    let session = open_session(&mut state, "holder");
    let place = format!("lock/a/{session}/1");
    for (key, session) in [
        (place.as_str(), Some(session)),
        ("lock/a/0.999/1", None),
        ("members/a", Some(session)),
        ("networks/gone/state/k", None),
        ("networks/live-2/state/k", None),
        ("networks/live/position/p", None),
        ("networks/live/state/k", None),
        ("networks/live0", None),
    ] {
        let entry = Record::Entry(Entry { value: "v".into(), session });
        accept(&mut state, &fixtures::put(Key::entry(key.to_owned()), entry));
    }
    (state, vec![place, "networks/live/position/p".into(), "networks/live/state/k".into()])
}

/// Returns the deletion of a range through each API.
fn deletions(range: KeyRange) -> [Command; 2] {
    let own = Operation::Delete { range: range.clone(), return_previous: true };
    [write([(own, 0)]), txn([Op::Delete { keys: range, return_previous: true }])]
}

#[test]
fn a_range_spares_held_locks_and_existing_networks() {
    let bounds = KeyRange::Bounds { kind: Kind::Entry, start: "a".into(), end: "z".into() };
    for command in [prefix(""), bounds].into_iter().flat_map(deletions) {
        let (mut state, used) = in_use(Level::NEWEST);
        run(&mut state, 1, &command).unwrap();
        assert_eq!(keys(&state), used);

        let (mut old, _) = in_use(Level::new(12));
        run(&mut old, 1, &command).unwrap();
        assert!(keys(&old).is_empty(), "an old log replays as it was applied");
    }
}

#[test]
fn keys_in_use_are_deleted_only_by_their_own_key_or_area() {
    let (mut state, used) = in_use(Level::NEWEST);
    let ranges = ["lock/a/", "networks/live/", "networks/live/state", "networks/live/s"];
    for command in ranges.map(prefix).into_iter().flat_map(deletions) {
        run(&mut state, 1, &command).unwrap();
        assert!(used.iter().all(|key| keys(&state).contains(key)), "{command:?}");
    }

    let place = KeyRange::Single(Key::entry(used[0].clone()));
    for command in [place, prefix("networks/live/state/")].into_iter().flat_map(deletions) {
        run(&mut state, 1, &command).unwrap();
    }
    let left: Vec<_> = used.iter().filter(|key| keys(&state).contains(key)).collect();
    assert_eq!(left, ["networks/live/position/p"]);
}

#[test]
fn the_lock_of_a_protected_session_is_deleted_only_with_that_session_as_a_guard() {
    let mut state = at(Level::NEWEST);
    let label = String::new();
    let open =
        Command::OpenProtectedSession { provisional: None, ttl_ms: 10_000, label, job: None };
    let Reply::OpenSession { id: holder, .. } = accept(&mut state, &open) else { panic!() };
    let other = open_session(&mut state, "other");
    let place = Key::entry(format!("lock/a/{holder}/1"));
    let entry = Record::Entry(Entry { value: "".into(), session: Some(holder) });
    accept(&mut state, &fixtures::put(place.clone(), entry));

    let detach = fixtures::put(place.clone(), Record::Entry("x".into()));
    assert_eq!(run(&mut state, 1, &detach), Err(Reason::PreconditionFailed));

    let range = KeyRange::Single(place);
    let guarded = |session| {
        Command::Transaction(Transaction {
            guards: vec![Guard::Session(session)],
            success: vec![Operation::Delete { range: range.clone(), return_previous: false }],
            ..Transaction::default()
        })
    };
    for command in deletions(range.clone()).into_iter().chain([guarded(other)]) {
        assert_eq!(run(&mut state, 1, &command), Err(Reason::PreconditionFailed), "{command:?}");
    }
    run(&mut state, 1, &guarded(holder)).unwrap();
    assert!(keys(&state).is_empty());
}

#[test]
fn an_update_keeps_the_deadline_and_the_session() {
    let mut state = at(Level::NEWEST);
    let session = Some(open_session(&mut state, "owner"));
    let bound = put_entry("code", Entry { value: "1".into(), session });
    run(&mut state, 10, &write([(bound, 100)])).unwrap();
    let lifetime = |state: &State| {
        let key = Key::entry("code");
        (expires_at_ms(state, &key), state.get(&key).unwrap().value.session())
    };
    let update = |ttl_ms| {
        let (mut transaction, mut ttls) = (Transaction::default(), Ttls::default());
        (transaction.success, ttls.success) = (vec![put("code")], vec![ttl_ms]);
        Command::Expiry(ExpiryCommand::Update(transaction, ttls))
    };

    run(&mut state, 20, &update(0)).unwrap();
    assert_eq!(lifetime(&state), (Some(110), session));
    run(&mut state, 30, &update(200)).unwrap();
    assert_eq!(lifetime(&state), (Some(230), session));

    let etcd = |lease| {
        txn([Op::Put {
            key: "code".into(),
            value: Some("2".into()),
            lease,
            return_previous: false,
        }])
    };
    run(&mut state, 40, &etcd(None)).unwrap();
    assert_eq!(lifetime(&state), (Some(230), session));
    run(&mut state, 50, &etcd(Some(0))).unwrap();
    assert_eq!(lifetime(&state), (None, None));
}
