//! Permissions against needs, and commands of accounts against a state.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{
    Applied, Filter, Grant, KeyRange, Kind, Operation, Origin, Record, Reply, Request, Serial,
    Stamp, Transaction, apply, apply_request,
    base::level::Level,
    fixtures::{accept, chain, empty_state, name, open_session, partition, put, register_worker},
    store::record::Owner,
};

fn permission(text: &str) -> Permission {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

pub(super) fn account(text: &str) -> AccountName {
    AccountName::new(text).unwrap()
}

#[test]
fn a_permission_is_read_as_it_is_written() {
    for text in [
        "read keys",
        "write keys:orders/*",
        "admin networks:clicks",
        "admin all",
        "read keys:a b:c",
    ] {
        assert_eq!(permission(text).to_string(), text);
    }
    assert_eq!(permission("read keys:*"), permission("read keys"));
    let long = format!("read keys:{}", "k".repeat(2_000));
    for (text, rule) in [
        ("", "must begin with one of read, write, admin"),
        ("own keys", "must begin with one of"),
        ("read", "read what?"),
        ("read key", "not \"key\""),
        ("read members:1", "members cannot be limited"),
        ("read networks:a/0", "neither a name nor"),
        ("read keys:a\nb", "no control characters"),
        (&long, "at most 1024 bytes"),
    ] {
        let refused = text.parse::<Permission>().expect_err(text).to_string();
        assert!(refused.contains(rule), "{text}: {refused}");
    }
}

#[test]
fn a_permission_covers_what_it_names_and_nothing_else() {
    let single = |kind, key: &str| KeyRange::Single(Key { kind, bytes: key.to_owned().into() });
    let prefix = |kind, key: &str| KeyRange::Prefix(kind, key.to_owned().into());
    let bounds = |start: &str, end: &str| {
        let (start, end) = (start.to_owned().into(), end.to_owned().into());
        KeyRange::Bounds { kind: Kind::Entry, start, end }
    };
    let covers = |text: &str, right, range: &KeyRange| {
        permission(text).covers(&Need::new(right, range.clone()))
    };
    for (text, range, expected) in [
        ("read keys:a/*", single(Kind::Entry, "a/1"), true),
        ("read keys:a/*", single(Kind::Entry, "a"), false),
        ("read keys:a/*", prefix(Kind::Entry, "a/"), true),
        ("read keys:a/*", prefix(Kind::Entry, "a"), false),
        ("read keys:a/*", bounds("a/", "a0"), true),
        ("read keys:a/*", bounds("a/1", "a/7"), true),
        ("read keys:a/*", bounds("a/1", "b"), false),
        ("read keys:a/*", bounds("a/1", ""), false),
        ("read keys:a", single(Kind::Entry, "a"), true),
        ("read keys:a", single(Kind::Entry, "a/1"), false),
        ("read keys", bounds("", ""), true),
        ("read networks:n", single(Kind::Network, "n"), true),
        ("read networks:n", single(Kind::Partition, "n/0"), true),
        ("read networks:n", single(Kind::Partition, "nn/0"), false),
        ("read networks:n", prefix(Kind::Partition, "n/"), true),
        ("read networks:n", prefix(Kind::Partition, "n"), false),
        ("read networks:n*", prefix(Kind::Connection, "nn/"), true),
        ("read networks", prefix(Kind::Connection, ""), true),
        ("read keys", single(Kind::Network, "n"), false),
        ("read all", single(Kind::Account, "n"), true),
        ("read access", prefix(Kind::Role, ""), true),
    ] {
        assert_eq!(covers(text, Right::Read, &range), expected, "{text} {range:?}");
        assert!(!covers(text, Right::Write, &range), "{text} {range:?}");
    }
    assert!(covers("admin keys", Right::Write, &single(Kind::Entry, "a")));
    assert!(!permission("read all").covers(&Need::of_area(Right::Admin, Area::Members)));
}

fn range() -> impl Strategy<Value = KeyRange> {
    let kind = || proptest::sample::select(Kind::ALL.to_vec());
    let bytes = || "[ab/]{0,3}|n/0|\\PC{0,2}".prop_map(Bytes::from);
    prop_oneof![
        (kind(), bytes()).prop_map(|(kind, bytes)| KeyRange::Single(Key { kind, bytes })),
        (kind(), bytes()).prop_map(|(kind, bytes)| KeyRange::Prefix(kind, bytes)),
        (kind(), bytes(), bytes()).prop_map(|(kind, start, end)| KeyRange::Bounds {
            kind,
            start,
            end
        }),
    ]
}

proptest! {
    /// What a refusal tells to add is enough, and can be typed.
    #[test]
    fn the_permission_that_a_need_names_covers_it(range in range()) {
        let need = Need::read(range);
        let lacked = need.permission();
        prop_assert!(lacked.covers(&need), "{lacked}");
        prop_assert_eq!(lacked.to_string().parse::<Permission>(), Ok(lacked));
    }

    /// Whoever may see a range may see each of its keys.
    #[test]
    fn what_covers_a_range_covers_its_keys(
        range in range(),
        names in "[ab/]{0,2}[*]?",
        key in "[ab/]{0,4}",
    ) {
        let area = range.kind().area();
        let permission = Permission { right: Right::Read, area, names };
        let key = Key { kind: range.kind(), bytes: key.into() };
        if permission.validate().is_ok()
            && range.contains(&key)
            && permission.covers(&Need::read(range))
        {
            prop_assert!(permission.covers(&Need::read(KeyRange::Single(key))), "{permission}");
        }
    }
}

#[test]
fn an_account_stands_before_the_label() {
    let alice = Attribution { account: account("alice@example.org"), is_limited: true };
    let free = Attribution { is_limited: false, ..alice.clone() };
    let origin = Origin::new("web", "why");
    for who in [alice, free] {
        let by = origin.by(&who);
        assert_eq!((by.attribution(), by.own_label()), (Some(who.clone()), "web"));
        assert_eq!(by.by(&who), by, "one account at most");
    }
    assert_eq!((origin.attribution(), origin.own_label()), (None, "web"));
}

/// A state with a role `some`, which allows this, and an account `alice` that has it.
pub(super) fn state(permissions: &[&str]) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    allow(&mut state, permissions);
    let roles = [name("some")].into();
    let alice = AccessChange::PutAccount { name: account("alice"), roles };
    accept(&mut state, &Command::SetAccess(alice));
    state
}

pub(super) fn allow(state: &mut State, permissions: &[&str]) {
    let permissions = permissions.iter().map(|text| permission(text)).collect();
    let role = AccessChange::PutRole { name: name("some"), role: Role { permissions } };
    accept(state, &Command::SetAccess(role));
}

pub(super) fn ask(state: &mut State, who: &str, command: Command, call: Option<Call>) -> Applied {
    let who = Attribution { account: account(who), is_limited: true };
    let origin = Origin::default().by(&who);
    apply_request(state, Stamp::at(1), &Request { command, call, origin })
}

fn refusal(applied: Applied) -> Option<(Reason, String)> {
    applied.outcome.result.err().map(|rejection| (rejection.reason, rejection.message))
}

#[test]
fn an_account_does_what_its_roles_allow() {
    let mut state = state(&["write keys:orders/*"]);
    let write = |key: &'static str| put(Key::entry(key), Record::Entry("v".into()));
    assert_eq!(refusal(ask(&mut state, "alice", write("orders/1"), None)), None);
    let (reason, message) = refusal(ask(&mut state, "alice", write("other"), None)).unwrap();
    assert_eq!(reason, Reason::PermissionDenied);
    assert_eq!(
        message,
        "account alice, whose roles are some, lacks the permission \"write keys:other\""
    );
    let (reason, _) = refusal(ask(&mut state, "bob", write("orders/1"), None)).unwrap();
    assert_eq!(reason, Reason::PermissionDenied, "there is no bob");
    // Reading within a transaction needs as much as reading alone.
    let get = Operation::Get { range: KeyRange::all(Kind::Entry), limit: 0 };
    let read = Transaction { success: vec![get], ..Transaction::default() };
    assert!(refusal(ask(&mut state, "alice", Command::Transaction(read), None)).is_some());
    let open = Command::OpenSession { ttl_ms: 5_000, label: "l".into() };
    assert_eq!(refusal(ask(&mut state, "alice", open, None)), None);
}

#[test]
fn a_session_belongs_to_who_opened_it() {
    let mut state = state(&["write keys"]);
    let bob = AccessChange::PutAccount { name: account("bob"), roles: [name("some")].into() };
    accept(&mut state, &Command::SetAccess(bob));
    let open = Command::OpenSession { ttl_ms: 5_000, label: "web".into() };
    let opened = ask(&mut state, "alice", open, None).outcome.result;
    let Ok(Reply::OpenSession { id, .. }) = opened else { panic!("{opened:?}") };
    let session = state.session(id).unwrap();
    assert_eq!(session.attribution().unwrap().account, account("alice"));
    assert_eq!(session.own_label(), "web");

    let call = |serial| Call {
        session: id,
        serial: Serial(serial),
        acknowledged: Serial(serial - 1),
        digest: 7,
    };
    let write = || put(Key::entry("k"), Record::Entry("v".into()));
    let refused = refusal(ask(&mut state, "bob", write(), Some(call(1)))).unwrap().1;
    assert_eq!(refused, format!("session {id} belongs to another account"));
    assert!(state.kept_reply(&call(1)).is_none(), "it took no serial of hers");
    for command in [Command::CloseSession { id }, bound(id)] {
        assert!(refusal(ask(&mut state, "bob", command, None)).is_some());
    }
    assert_eq!(refusal(ask(&mut state, "alice", bound(id), Some(call(1)))), None);
    let kept = state.kept_reply(&call(1)).cloned().unwrap();

    // What was done stays done, whatever she may do now.
    allow(&mut state, &[]);
    assert_eq!(ask(&mut state, "alice", bound(id), Some(call(1))).outcome, kept);
    assert!(refusal(ask(&mut state, "alice", write(), Some(call(2)))).is_some());
    let anybody = state.permits(None, &Command::CloseSession { id }, None);
    assert!(anybody.is_err(), "who shows no account has no session of hers");
}

/// An entry that ends with a session.
pub(super) fn bound(session: SessionId) -> Command {
    let entry = crate::store::record::Entry { value: "v".into(), session: Some(session) };
    put(Key::entry("bound"), Record::Entry(entry))
}

#[test]
fn a_worker_gets_only_partitions_that_its_account_may_run() {
    let mut state = state(&["write workers:w*", "write networks:allowed"]);
    let open = Command::OpenSession { ttl_ms: 5_000, label: String::new() };
    let opened = ask(&mut state, "alice", open, None).outcome.result;
    let Ok(Reply::OpenSession { id: session, .. }) = opened else { panic!("{opened:?}") };
    let register = |worker: &str| {
        Command::RegisterWorker(crate::RegisterWorker {
            name: name(worker),
            session,
            address: "127.0.0.1:1".into(),
            capacity: crate::Resources::default(),
            labels: BTreeMap::new(),
        })
    };
    assert!(refusal(ask(&mut state, "alice", register("other"), None)).is_some());
    assert_eq!(refusal(ask(&mut state, "alice", register("w1"), None)), None);
    let owner = Owner { worker: name("w1"), session };
    let anybody = register_worker(&mut state, "plain");
    for network in ["allowed", "denied"] {
        accept(&mut state, &Command::ApplyNetwork(chain(network, 2)));
        let grants = [(&owner, 0), (&anybody, 1)].map(|(owner, index)| Grant {
            partition: crate::PartitionId::new(name(network), index),
            owner: owner.clone(),
        });
        accept(&mut state, &Command::AssignPartitions { grants: grants.into() });
    }
    let owned = |id: &str| state.partition(&partition(id)).unwrap().owner.is_some();
    let owned = ["allowed/0", "allowed/1", "denied/0", "denied/1"].map(owned);
    assert_eq!(owned, [true, true, false, true]);
    let moves = vec![(partition("denied/0"), Some(name("w1")))];
    let moved = Command::MovePartitions { moves, basis: crate::registry::plan::Basis::default() };
    let refused = apply(&mut state, Stamp::at(1), &moved).outcome.result.unwrap_err();
    assert!(refused.message.contains("\"write networks:denied\""), "{refused}");
}

#[test]
fn roles_and_accounts_hang_together() {
    let mut state = state(&["admin all"]);
    let mut set = |change| refusal(apply(&mut state, Stamp::at(9), &Command::SetAccess(change)));
    let token = |ends_ms| Token { sha256: [7; 32], ends_ms };
    let add = |id: &str, ends_ms| AccessChange::AddToken {
        account: account("alice"),
        id: name(id),
        token: token(ends_ms),
    };
    let (reason, message) = set(AccessChange::DeleteRole { name: name("some") }).unwrap();
    assert_eq!((reason, &*message), (Reason::PreconditionFailed, "account alice has role some"));
    let unknown = [name("none")].into();
    let change = AccessChange::PutAccount { name: account("alice"), roles: unknown };
    assert_eq!(set(change).unwrap().0, Reason::NotFound);
    assert_eq!(set(add("t", 5)).unwrap().0, Reason::InvalidField, "it has ended");
    for _ in 0..2 {
        assert_eq!(set(add("t", 50)), None, "a repeat does no harm");
    }
    assert_eq!(set(add("t", 60)).unwrap().0, Reason::AlreadyExists);
    assert!((0..16).any(|at| set(add(&format!("t{at}"), 50)).is_some()), "they are bounded");
    let gone = AccessChange::RemoveToken { account: account("alice"), id: name("t") };
    assert_eq!((set(gone.clone()), set(gone).unwrap().0), (None, Reason::NotFound));
    let roles = BTreeSet::new();
    assert_eq!(set(AccessChange::PutAccount { name: account("alice"), roles }), None);
    assert_eq!(set(AccessChange::DeleteRole { name: name("some") }), None);
    assert_eq!(state.account(&account("alice")).unwrap().tokens.len(), 15);
    assert_eq!(state.check(), Ok(()));
}

#[test]
fn a_stream_needs_what_it_can_see() {
    let state = state(&["read keys:a/*", "read workers:w1"]);
    let alice = account("alice");
    let sees = |filter: Filter| state.allows(&alice, &filter.needs()).is_ok();
    let keys = |prefix: &'static str| Filter {
        kinds: vec![Kind::Entry],
        key_prefix: prefix.into(),
        ..Filter::default()
    };
    assert!(sees(keys("a/")));
    assert!(sees(Filter { worker: Some(name("w1")), ..Filter::default() }));
    for wider in [keys("a"), keys(""), Filter::default()] {
        assert!(!sees(wider));
    }
    let end: Bytes = "b".into();
    let nothing = KeyRange::Bounds { kind: Kind::Network, start: end.clone(), end };
    assert_eq!(state.allows(&alice, [&Need::read(nothing)]), Ok(()));
    assert!(!sees(Filter { network: Some(name("n")), ..Filter::default() }));
}

#[test]
fn a_session_without_an_account_is_everybodys() {
    let mut state = state(&["write keys"]);
    let session = open_session(&mut state, "old");
    assert_eq!(refusal(ask(&mut state, "alice", bound(session), None)), None);
}

#[test]
fn who_may_use_a_network_may_use_what_its_processes_keep() {
    let may = |permission: &str, key: &'static str| {
        let permission: Permission = permission.parse().unwrap();
        permission.covers(&Need::new(Right::Write, KeyRange::Single(Key::entry(key))))
    };
    assert!(may("write networks:a", "networks/a/state/count/x"));
    assert!(may("write networks:a*", "networks/ab/failed/count"));
    assert!(may("write networks", "networks/ab/options"));
    assert!(!may("write networks:a", "networks/ab/options"));
    assert!(!may("read networks:a", "networks/a/options"));
    assert!(!may("write networks", "orders/1"));
}

#[test]
fn a_permission_that_is_not_whole_is_refused() {
    for (text, why) in [("write keys:", "names are missing"), ("read keys:a*b", "a star is only")] {
        let refused = text.parse::<Permission>().unwrap_err().to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn changing_options_needs_what_applying_needs() {
    let key = || Key::entry("networks/n/options");
    let write = |session| Operation::Put {
        key: key(),
        record: Record::Entry(crate::Entry { value: "{}".into(), session }),
        return_previous: false,
    };
    let delete = |range| Operation::Delete { range, return_previous: false };
    let prefix = |prefix: &'static str| delete(KeyRange::Prefix(Kind::Entry, prefix.into()));
    let attempt = |state: &State, operation| {
        let transaction = Transaction { success: vec![operation], ..Transaction::default() };
        let applied = ask(&mut state.clone(), "alice", Command::Transaction(transaction), None);
        applied.outcome.result.err().map(|rejection| rejection.rule)
    };
    let mut state = state(&[]);
    let session = open_session(&mut state, "shared");
    accept(&mut state, &put(key(), Record::Entry("{}".into())));
    accept(&mut state, &put(Key::entry("networks/n/state/p/options"), Record::Entry("1".into())));
    let (start, end) = ("networks/n/a".into(), "networks/n/z".into());
    let bounds = delete(KeyRange::Bounds { kind: Kind::Entry, start, end });
    let single = delete(KeyRange::Single(key()));
    for operation in [write(None), write(Some(session)), single, prefix("networks/n/"), bounds] {
        for weak in ["write networks:n", "write all", "admin keys"] {
            allow(&mut state, &[weak, "admin networks:other"]);
            assert_eq!(attempt(&state, operation.clone()).as_deref(), Some("admin networks:n"));
            assert_eq!(attempt(&state, prefix("networks/n/state/")), None);
            let mut older = state.clone();
            older.level = Level::new(7);
            assert_eq!(attempt(&older, operation.clone()), None, "old members apply the old rule");
        }
        allow(&mut state, &["admin networks:n"]);
        assert_eq!(attempt(&state, operation), None);
    }
}
