//! Quotas, through apply.

mod shares;

use proptest::prelude::*;

use super::facts::*;
use super::*;
use crate::{
    Call, Command, Entry, Grant, Guard, Identity, Level, Operation, Origin, Reason, Request,
    RestoreEpoch, Serial, SessionId, Stamp, Transaction, apply, apply_request,
    base::codec,
    fixtures::{accept, chain, empty_state, name, open_session, partition, put, register_worker},
    store::checkpoint::Builder,
};

const MIB: u64 = 1 << 20;

fn state_with(id: QuotaId, bytes: u64) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    accept(&mut state, &set_quota(id, Some(bytes)));
    state
}

fn prefix(text: &str) -> QuotaId {
    QuotaId::Prefix(text.into())
}

fn write(key: impl ToString, bytes: usize, session: Option<SessionId>) -> Command {
    put(Key::entry(key.to_string()), Record::Entry(Entry { value: vec![0; bytes].into(), session }))
}

fn one(operation: Operation) -> Command {
    Command::Transaction(Transaction { success: vec![operation], ..Transaction::default() })
}

fn delete(prefix: &str) -> Command {
    let range = KeyRange::Prefix(Kind::Entry, prefix.to_owned().into());
    one(Operation::Delete { range, return_previous: false })
}

fn reason(state: &mut State, command: &Command) -> Option<Reason> {
    apply(state, Stamp::at(1), command).outcome.result.err().map(|it| it.reason)
}

/// Applies commands until the quota rejects one. Returns how many were accepted.
fn fill(state: &mut State, command: impl Fn(u64) -> Command) -> u64 {
    let rejected = (0..100_000).find_map(|at| Some((at, reason(state, &command(at))?)));
    let (count, reason) = rejected.expect("the quota bounds it");
    assert_eq!(reason, Reason::QuotaExceeded);
    count
}

/// The state after a checkpoint was written and read.
fn reloaded(state: &State) -> State {
    let mut builder = Builder::new(state.summary()).at_level(state.level());
    for (key, record) in state.records_from(&Key::entry("")) {
        let (key, record) = codec::decode(&codec::encode(&(key, record))).unwrap();
        builder.record(key, record).unwrap();
    }
    let mut events = state.history().from(Default::default());
    events.try_for_each(|event| builder.event(Arc::clone(event))).unwrap();
    builder.finish().unwrap()
}

#[test]
fn growth_stops_at_the_quota_and_resumes_after_a_delete() {
    for (value_bytes, count) in [(0, 250), (10_000, 6)] {
        let mut state = state_with(QuotaId::Store, 65_536);
        assert_eq!(fill(&mut state, |at| write(format!("k/{at:04}"), value_bytes, None)), count);
        assert!(store_quota(&state).used_bytes <= 65_536);
        accept(&mut state, &delete("k/0000"));
        accept(&mut state, &write("k/next", value_bytes, None));
    }
}

#[test]
fn a_store_far_above_its_quota_opens_and_keeps_coordinating() {
    let mut state = state_with(QuotaId::Store, 8 * MIB);
    accept(&mut state, &Command::ApplyNetwork(chain("net", 2)));
    fill(&mut state, |at| write(format!("k/{at}"), 1 << 20, None));
    accept(&mut state, &set_quota(QuotaId::Store, Some(1)));
    let mut state = reloaded(&state);

    let owner = register_worker(&mut state, "w");
    for growth in [
        write("new", 0, None),
        write("large", 5_000, Some(owner.session)),
        Command::ApplyNetwork(chain("other", 1)),
    ] {
        assert_eq!(reason(&mut state, &growth), Some(Reason::QuotaExceeded), "{growth:?}");
    }
    let grant = |id| Grant { partition: partition(id), owner: owner.clone() };
    accept(&mut state, &Command::AssignPartitions { grants: vec![grant("net/0"), grant("net/1")] });
    assert!(state.partition(&partition("net/1")).unwrap().owner.is_some());
    accept(&mut state, &write("lock", 100, Some(owner.session)));
    let unbound = write("lock", 100, None);
    assert_eq!(reason(&mut state, &unbound), Some(Reason::QuotaExceeded), "a lock becomes no data");
    accept(&mut state, &write("k/0", 1 << 20, None));
    accept(&mut state, &put(Key::setting(&name("maintenance")), Record::Setting("1".into())));
    accept(&mut state, &delete("k/1"));
    accept(&mut state, &Command::CloseSession { id: owner.session });
    accept(&mut state, &set_quota(QuotaId::Store, None));
    accept(&mut state, &write("new", 0, None));
    assert_eq!(state.check(), Ok(()));
}

#[test]
fn locks_sessions_and_replies_are_bounded_and_do_not_starve_each_other() {
    let mut state = state_with(QuotaId::Store, MIB);
    fill(&mut state, |at| write(format!("k/{at}"), 100_000, None));
    let session = open_session(&mut state, "");
    assert!(fill(&mut state, |at| write(at, 4_000, Some(session))) > 900);
    assert!(fill(&mut state, |_| Command::OpenSession { ttl_ms: 5_000, label: "".into() }) > 1_500);

    let mut call = |command: &Command, serial, acknowledged| {
        let (serial, acknowledged) = (Serial(serial), Serial(acknowledged));
        let call = Some(Call { session, serial, acknowledged, digest: 0 });
        let request = Request { call, ..command.clone().into() };
        apply_request(&mut state, Stamp::at(1), &request).outcome.result.err().map(|it| it.reason)
    };
    let read = one(Operation::Get { range: KeyRange::Single(Key::entry("k/0")), limit: 1 });
    let mut reasons: Vec<_> = (1..=200).map(|serial| call(&read, serial, 0)).collect();
    reasons.dedup();
    assert_eq!(reasons[..2], [None, Some(Reason::QuotaExceeded)]);
    let small = delete("absent");
    let closed = (201..4_000).find(|serial| call(&small, *serial, 0).is_some()).unwrap();
    assert_eq!(call(&small, closed, 0), Some(Reason::LimitExceeded), "the window has shrunk");
    assert_eq!(call(&read, 1, 0), None, "a retry gets its kept reply");
    assert_eq!(call(&small, closed, closed - 1), None, "acknowledging reopens it");
    assert!(store_quota(&state).used_bytes <= MIB + 3 * 4 * MIB);
    assert_eq!(store_quota(&reloaded(&state)), store_quota(&state));
}

#[test]
fn an_exclusion_outlasts_its_member_but_not_a_restore() {
    use facts::{Presence, exclude, is_excluded, presence, report_presence};
    let (mut state, id) = (state_with(QuotaId::Store, MIB), MemberId(2));
    let running = |seeds, is_seed, is_new| Presence::Running { seeds, is_seed, is_new };
    let running = [running(0, false, true), running(0, true, false), running(255, true, true)];
    for report in running.into_iter().chain([Presence::Stopped]) {
        accept(&mut state, &report_presence(id, Some(report)));
        assert_eq!(presence(&reloaded(&state), id), Some(report));
    }
    accept(&mut state, &exclude(id, true));
    assert_eq!(state.revision().0, 1, "clients see the quota, but no reports");
    let identity = Identity { restore_epoch: RestoreEpoch(2), ..state.identity() };
    let restored = state.clone().restored(identity);
    assert_eq!((presence(&restored, id), is_excluded(&restored, id)), (None, false));
    accept(&mut state, &Command::RetireMember { id });
    assert_eq!((presence(&state, id), is_excluded(&reloaded(&state), id)), (None, true));
}

#[test]
fn only_a_member_that_is_too_small_for_the_data_and_smaller_than_the_voters_is_refused() {
    let mut state = state_with(QuotaId::Memory(MemberId(1)), 96 * MIB);
    let fits = |state: &State| {
        [32, 64, 90].map(|it| crate::internal::check_memory(state, it * MIB).is_ok())
    };
    assert_eq!(fits(&state), [true; 3]);
    fill(&mut state, |at| write(at, 50_000, None));
    assert_eq!(fits(&state), [false, false, true]);
    accept(&mut state, &set_quota(QuotaId::Store, Some(4 * MIB)));
    assert_eq!(fits(&state), [true; 3]);
}

#[test]
fn the_default_follows_the_smallest_member() {
    let mut state = state_with(QuotaId::Memory(MemberId(1)), 1_056 * MIB);
    let quota = |state: &State| (store_quota(state).bytes_max, store_quota(state).derived_from);
    let small = set_quota(QuotaId::Memory(MemberId(2)), Some(320 * MIB));
    accept(&mut state, &small);
    assert_eq!(quota(&state), (Some(10 * MIB), Some(MemberId(2))));
    assert_eq!(state.revision().0, 0, "clients do not see reports");
    accept(&mut state, &Command::RetireMember { id: MemberId(2) });
    assert_eq!(reason(&mut state, &small), Some(Reason::InvalidField));
    assert_eq!(quota(&state), (Some(100 * MIB), Some(MemberId(1))));

    let identity = Identity { restore_epoch: RestoreEpoch(2), ..state.identity() };
    assert_eq!(quota(&state.clone().restored(identity)), (None, None));
    accept(&mut state, &set_quota(QuotaId::Store, Some(500 * MIB)));
    assert_eq!(quota(&state), (Some(500 * MIB), None));
    assert_eq!(quota(&state.restored(identity)), (Some(500 * MIB), None));
}

#[test]
fn the_history_fits_the_memory_unless_its_size_is_set() {
    let mut state = state_with(QuotaId::Memory(MemberId(1)), 32 * MIB);
    let churn = |state: &mut State| {
        (0..20).for_each(|_| _ = accept(state, &write("k", 100_000, None)));
        state.history().bytes()
    };
    assert!((MIB / 2..=MIB).contains(&churn(&mut state)));
    let setting = Key::setting(&name("history_bytes_max"));
    accept(&mut state, &put(setting, Record::Setting((64 * MIB).to_string().into())));
    assert!(churn(&mut state) > 3 * MIB);
}

#[test]
fn a_prefix_quota_binds_only_its_keys() {
    let mut state = state_with(prefix("a/"), 10_000);
    assert_eq!(fill(&mut state, |at| write(format!("a/{at}"), 1_000, None)), 7);
    accept(&mut state, &write("a", 50_000, None));
    accept(&mut state, &set_quota(prefix("a/b/"), Some(MIB)));
    let inner = apply(&mut state, Stamp::at(1), &write("a/b/c", 2_000, None));
    assert_eq!(inner.outcome.result.unwrap_err().rule, "quota of prefix a/ = 10000");
    let session = open_session(&mut state, "");
    assert!(fill(&mut state, |at| write(format!("a/lock/{at}"), 0, Some(session))) > 100);
}

#[test]
fn a_source_can_spill_into_a_full_network_and_a_full_store() {
    let mut state = state_with(prefix("networks/net/"), 1);
    accept(&mut state, &set_quota(QuotaId::Store, Some(1)));
    assert_eq!(
        fill(&mut state, |at| write(format!("networks/net/state/spilled/{at}"), 0, None)),
        0
    );
    let worker = register_worker(&mut state, "w").session;
    assert_eq!(fill(&mut state, |at| guarded(worker, format!("networks/net/spilled/{at}"))), 4);
    accept(&mut state, &write("networks/net/suspend/journal", 200, None));
}

/// Writes 1 MB under the guard of a session.
fn guarded(session: SessionId, key: String) -> Command {
    let mut command = write(key, 1_000_000, None);
    if let Command::Transaction(transaction) = &mut command {
        transaction.guards.push(Guard::Session(session));
    }
    command
}

#[test]
fn no_key_name_is_exempt_from_a_quota() {
    for id in [prefix("networks/"), QuotaId::Store] {
        for key in ["n/spilled/#", "n/suspend/#", "n#/suspend/journal"] {
            let key = |at: u64| format!("networks/{}", key.replace('#', &at.to_string()));
            let mut state = state_with(id.clone(), MIB);
            let session = open_session(&mut state, "");
            assert_eq!(fill(&mut state, |at| guarded(session, key(at))), 1);
            assert_eq!(fill(&mut state, |at| write(key(at + 1), 100_000, None)), 0);
        }
    }
    let mut state = state_with(prefix("networks/"), 1);
    let worker = register_worker(&mut state, "w").session;
    assert_eq!(fill(&mut state, |at| guarded(worker, format!("networks/n/suspend/{at}"))), 0);
    assert_eq!(fill(&mut state, |at| guarded(worker, format!("networks/n/spilled/{at}"))), 4);
    let journal = |at| write(format!("networks/n{at}/suspend/journal"), 4_000, None);
    assert_eq!(fill(&mut state, journal), 15);
}

#[test]
fn pending_definitions_have_a_reserve_and_take_no_space_from_data() {
    for id in [prefix("networks/"), QuotaId::Store] {
        let mut state = state_with(id, MIB);
        let data = |at| write(format!("networks/n/state/{at}"), 100_000, None);
        let pending = |at| write(format!("networks/n{at}/deploy/pending"), 1_000_000, None);
        accept(&mut state, &pending(9));
        assert_eq!(fill(&mut state, data), 10);
        assert_eq!(fill(&mut state, pending), 3);
    }
}

#[test]
fn a_fenced_write_of_a_worker_may_use_the_reserve_for_the_data_of_networks() {
    let mut state = state_with(QuotaId::Store, MIB);
    let owner = register_worker(&mut state, "w");
    accept(&mut state, &Command::ApplyNetwork(chain("n", 1)));
    let grants = vec![Grant { partition: partition("n/0"), owner: owner.clone() }];
    accept(&mut state, &Command::AssignPartitions { grants });
    let epoch = state.partition(&partition("n/0")).unwrap().epoch.unwrap();
    let fenced = |key: String| {
        let Command::Transaction(mut transaction) = guarded(owner.session, key) else {
            unreachable!()
        };
        transaction.guards.push(Guard::Partition { id: partition("n/0"), epoch });
        Command::Transaction(transaction)
    };
    assert_eq!(fill(&mut state, |at| fenced(format!("other/{at}"))), 1);
    assert_eq!(fill(&mut state, |at| guarded(owner.session, format!("networks/n/timers/{at}"))), 0);
    assert_eq!(fill(&mut state, |at| fenced(format!("networks/n/timers/{at}"))), 4);
}

#[test]
fn level_8_keeps_its_exemptions() {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(8) });
    accept(&mut state, &set_quota(prefix("networks/"), Some(1)));
    accept(&mut state, &set_quota(QuotaId::Store, Some(1)));
    assert_eq!(fill(&mut state, |at| write(format!("networks/n/suspend/{at}"), 1 << 20, None)), 3);
    let journal = |at| write(format!("networks/n{at:03}/suspend/journal"), 4_000, None);
    assert_eq!(fill(&mut state, journal), 244);
    assert_eq!(fill(&mut state, |at| write(format!("networks/n{at}/deploy/pending"), 1, None)), 0);
    assert_eq!(reason(&mut state, &disk(1, 1)), Some(Reason::LevelTooLow));
}

fn disk(member: u64, bytes: u64) -> Command {
    set_quota(QuotaId::Disk(MemberId(member)), Some(bytes))
}

#[test]
fn the_disks_of_a_majority_limit_store_and_history() {
    let mut state = state_with(QuotaId::Store, 500 * MIB);
    for (member, mib) in [(1, 33), (2, 64), (3, 1_000)] {
        accept(&mut state, &disk(member, mib * MIB));
    }
    assert_eq!(fill(&mut state, |at| write(format!("k/{at}"), 1_000_000, None)), 8);
    assert!(state.history().bytes() <= 4 * MIB);
    assert_eq!(disk::store_capacity(&reloaded(&state)), Some((8 * MIB, "disk of member 2".into())));
    let mut larger = state.clone();
    accept(&mut larger, &disk(2, 1_000 * MIB));
    assert_eq!(disk::disk_history_bytes_max(&larger), Some(16 * MIB));
    accept(&mut state, &Command::RetireMember { id: MemberId(3) });
    accept(&mut state, &delete("k/0"));
    let refused = apply(&mut state, Stamp::at(1), &write("k/0", 0, None)).outcome.result;
    assert_eq!(refused.unwrap_err().rule, "disk of member 1 = 262144");
    let owner = register_worker(&mut state, "w");
    accept(&mut state, &write("lock", 100, Some(owner.session)));
    let identity = Identity { restore_epoch: RestoreEpoch(2), ..state.identity() };
    assert_eq!(disk::disk_budget(&state.restored(identity)), None);
}

#[test]
fn a_refusal_stands_in_for_a_large_write_exactly_once() {
    let mut state = state_with(QuotaId::Disk(MemberId(1)), 36 * MIB);
    let session = open_session(&mut state, "");
    let call = |state: &mut State, command: &Command, serial| {
        let call = Call { session, serial: Serial(serial), acknowledged: Serial(0), digest: 0 };
        let request = Request { call: Some(call), ..command.clone().into() };
        apply_request(state, Stamp::at(1), &request).outcome.result.map(drop)
    };
    let refusal = |state: &State, it: &Command| disk::disk_refusal(state, it, &Origin::default());
    let (first, second) = (write("a", 600_000, None), write("b", 600_000, None));
    assert_eq!((refusal(&state, &first), call(&mut state, &first, 1)), (None, Ok(())));
    assert_eq!(refusal(&state, &first), None, "an overwrite fits");
    let stand_in = refusal(&state, &second).unwrap();
    assert_eq!(call(&mut state, &stand_in, 1), Ok(()), "a retry of what was applied");
    let rejection = call(&mut state, &stand_in, 2).unwrap_err();
    assert!(rejection.message.starts_with("the disk of member 1 is full"), "{rejection}");
    accept(&mut state, &disk(1, 1_000 * MIB));
    assert_eq!(call(&mut state, &second, 2), Err(rejection), "an attempt that was delayed");

    accept(&mut state, &disk(1, DiskBudget::EXHAUSTED));
    assert!(refusal(&state, &first).is_some() && refusal(&state, &delete("a")).is_none());
}

#[test]
fn the_time_of_the_last_backup_is_kept_until_a_restore() {
    let state = state_with(QuotaId::Backup, 20);
    assert_eq!(last_backup_ms(&reloaded(&state)), Some(20));
    let identity = Identity { restore_epoch: RestoreEpoch(2), ..state.identity() };
    assert_eq!(last_backup_ms(&state.restored(identity)), None);
}

#[test]
fn invalid_limits_are_rejected() {
    let mut state = empty_state();
    assert_eq!(reason(&mut state, &set_quota(QuotaId::Store, Some(1))), Some(Reason::LevelTooLow));
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    let prefixes = ["", "a\n", &"a".repeat(257)].map(|text| (prefix(text), 1));
    for (id, bytes) in prefixes.into_iter().chain([0, u64::MAX].map(|it| (QuotaId::Store, it))) {
        assert_eq!(reason(&mut state, &set_quota(id, Some(bytes))), Some(Reason::InvalidField));
    }
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        3 => ("[ab]{1,4}", 0..600_usize).prop_map(|(key, bytes)| write(key, bytes, None)),
        1 => "[ab]{1,4}".prop_map(|prefix| delete(&prefix)),
        2 => ("[ab]{1,3}", proptest::option::of(1..3_000_u64))
            .prop_map(|(text, bytes)| set_quota(prefix(&text), bytes)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_replica_from_a_checkpoint_decides_alike(commands in prop::collection::vec(command(), 40)) {
        let mut state = state_with(QuotaId::Store, 5_000);
        for command in &commands {
            let mut replica = reloaded(&state);
            prop_assert_eq!(reason(&mut state, command), reason(&mut replica, command));
            prop_assert_eq!(state.hash(), replica.hash());
            prop_assert!(store_quota(&state).used_bytes <= 5_000);
        }
    }
}

#[test]
fn a_network_is_refused_early_only_if_it_could_replace_nothing_as_large() {
    let mut state = state_with(QuotaId::Store, 8 * MIB);
    let reasons = |state: &State| {
        [1, 2, 3, 65].map(|it| check_process_bytes(state, it * MIB).err().map(|it| it.reason))
    };
    let full = Some(Reason::QuotaExceeded);
    assert_eq!(reasons(&state), [None, None, full, Some(Reason::LimitExceeded)]);
    fill(&mut state, |at| write(at, 1 << 20, None));
    accept(&mut state, &set_quota(QuotaId::Store, Some(1)));
    assert_eq!(reasons(&state)[..2], [None, full]);
}
