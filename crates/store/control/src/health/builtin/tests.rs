//! What each check finds, state by state.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use quorate_core::{
    AlertContent, ApplyNetwork, Command, EdgeEnd, EdgeId, Grant, Holder, Level, Load, LoadId,
    LogIndex, MemberId, NetworkSpec, Operation, Owner, PartitionId, PartitionPolicy, PeerReport,
    Process, ProcessEdge, Record, RegisterWorker, Reply, RequestAllocation, Resources, Revision,
    SessionId, SetCommand, Severity, ShardSetOptions, Stamp, State, StateHash, Term, Transaction,
    apply,
    fixtures::{accept, create_named_set, empty_state, name, partition as id, register_member},
    internal::{
        link::{LinkCommand, broken},
        policy::PolicyCommand,
        replicas::{ReplicaStep, standbys_of},
        status::{Abilities, Report},
        watch::visited,
    },
    registry::component,
};
use quorate_replica::members::{MemberInfo, Standing};
use quorate_storage::Mark;

use super::{
    age::Ages, connection, link, machine, moves, ownership, partition, pipeline, pool, replica,
    standby, status, worker,
};
use crate::health::check::{Findings, HealthCheck as _, HealthContext};

fn run(state: &mut State, time_ms: u64, command: &Command) -> Reply {
    let applied = apply(state, Stamp { time_ms, term: Term(1) }, command);
    assert_eq!(state.check(), Ok(()));
    applied.outcome.result.unwrap()
}

/// A network of two partitions, one sending to the other, at 1 s.
fn with_network() -> State {
    let mut state = empty_state();
    let spec = NetworkSpec {
        processes: vec![Process::new(name("a"), "test"), Process::new(name("b"), "test")],
        connections: vec![ProcessEdge { from: name("a"), to: name("b"), rate: 1 }],
        policy: PartitionPolicy {
            partitions: 2,
            strategy: name("round-robin"),
            ..PartitionPolicy::default()
        },
        connection: quorate_core::ConnectionPolicy::default(),
    };
    let network = ApplyNetwork { name: name("n"), spec, assignment: vec![0, 1], basis: None };
    run(&mut state, 1_000, &Command::ApplyNetwork(network));
    state
}

fn register(state: &mut State, text: &str) -> SessionId {
    register_with(state, text, BTreeMap::new())
}

fn register_with(state: &mut State, text: &str, labels: BTreeMap<String, String>) -> SessionId {
    let open = Command::OpenSession { ttl_ms: 5_000, label: "".into() };
    let Reply::OpenSession { id: session, .. } = run(state, 1_000, &open) else { panic!("none") };
    let worker = RegisterWorker {
        name: name(text),
        session,
        address: "127.0.0.1:1".into(),
        capacity: Resources::default(),
        labels,
    };
    run(state, 1_000, &Command::RegisterWorker(worker));
    session
}

fn grant(state: &mut State, index: u32, worker: &str, session: SessionId) {
    let owner = Owner { worker: name(worker), session };
    let grant = Grant { partition: PartitionId::new(name("n"), index), owner };
    run(state, 1_000, &Command::AssignPartitions { grants: vec![grant] });
}

fn set(state: &mut State, setting: &str, value: &str) {
    let (key, record) = (quorate_core::Key::setting(&name(setting)), Record::Setting(value.into()));
    let put = Operation::Put { key, record, return_previous: false };
    let command = Transaction { success: vec![put], ..Transaction::default() };
    run(state, 1_000, &Command::Transaction(command));
}

fn seen(state: &State, now_ms: u64) -> HealthContext {
    HealthContext {
        state: state.clone(),
        now_ms,
        member: MemberId(1),
        members: Vec::new(),
        unheard: Vec::new(),
        progress: None,
        marks: Default::default(),
        read_error: None,
        rivals: Vec::new(),
        separate: Default::default(),
    }
}

fn found(findings: &Findings) -> Vec<(&str, Severity)> {
    findings.iter().map(|(subject, finding)| (subject.as_str(), finding.severity)).collect()
}

/// What a check finds that sees the state for the first time.
fn find(check: fn(&HealthContext, &mut Ages) -> Findings, state: &State, now_ms: u64) -> Findings {
    check(&seen(state, now_ms), &mut Ages::default())
}

#[test]
fn a_partition_is_missed_after_a_while_and_it_is_said_why() {
    let mut state = with_network();
    let max = state.settings().health_unowned_ms_max;
    assert!(find(partition::unowned, &state, 1_000 + max).is_empty());
    let missed = find(partition::unowned, &state, 1_001 + max);
    assert_eq!(found(&missed), [("n/0", Severity::Critical), ("n/1", Severity::Critical)]);
    assert_eq!(missed["n/0"].message, "it has no owner: no worker runs for its network");
    let session = register(&mut state, "w");
    grant(&mut state, 0, "w", session);
    let missed = find(partition::unowned, &state, 1_001 + max);
    assert_eq!(found(&missed), [("n/1", Severity::Critical)]);
    assert!(missed["n/1"].message.contains("a worker has room for it"), "{missed:?}");
}

#[test]
fn what_is_older_than_the_history_is_as_old_as_it_was_seen() {
    let mut state = with_network();
    set(&mut state, "history_bytes_max", "0");
    assert_eq!(state.history().len(), 1);
    let max = state.settings().health_unowned_ms_max;
    let mut ages = Ages::default();
    let mut at = |now_ms| {
        let missed = partition::unowned(&seen(&state, now_ms), &mut ages);
        ages.end_of_run();
        missed.len()
    };
    // The newest event is of 1 s, and what is older is at least as old.
    assert_eq!([at(5_000), at(1_000 + max), at(1_001 + max)], [0, 0, 2]);
}

#[test]
fn a_connection_needs_owners_at_both_ends() {
    let mut state = with_network();
    let session = register(&mut state, "w");
    grant(&mut state, 0, "w", session);
    let late = 1_001 + state.settings().health_unowned_ms_max;
    let missed = find(connection::unusable, &state, late);
    assert_eq!(found(&missed), [("n/0->n/1", Severity::Warning)]);
    assert_eq!(missed["n/0->n/1"].message, "partition n/1 has no owner");
    grant(&mut state, 1, "w", session);
    assert!(find(connection::unusable, &state, late).is_empty());
}

#[test]
fn a_worker_is_lost_overloaded_or_has_too_much() {
    let mut state = with_network();
    let session = register(&mut state, "w");
    (0..2).for_each(|index| grant(&mut state, index, "w", session));
    let max = state.settings().health_load_ppm_max;
    let mut report = |load_ppm| {
        let loads = vec![(LoadId::Worker(name("w")), Load { load_ppm })];
        run(&mut state, 1_000, &Command::ReportLoads { loads });
        find(worker::load, &state, 1_000).len()
    };
    assert_eq!([report(max), report(max + 1)], [0, 1]);
    assert!(find(worker::partitions, &state, 1_000).is_empty());
    set(&mut state, "worker_partitions_max", "1");
    assert_eq!(found(&find(worker::partitions, &state, 1_000)), [("w", Severity::Warning)]);

    run(&mut state, 2_000, &Command::CloseSession { id: session });
    let max = state.settings().health_down_ms_max;
    assert!(find(worker::down, &state, 2_000 + max).is_empty());
    assert_eq!(found(&find(worker::down, &state, 2_001 + max)), [("w", Severity::Warning)]);
    assert!(find(worker::load, &state, 2_000).is_empty(), "one that is down has no load");
}

#[test]
fn a_pool_is_waited_for_in_vain() {
    let mut state = with_network();
    let session = register(&mut state, "w");
    let capacity: Resources = [(name("cpu"), 10)].into_iter().collect();
    for pool in ["p", "q"] {
        let tenants = [(name("t"), quorate_core::Tenant::default())].into();
        let policy = quorate_core::PoolPolicy::default();
        let pool_of = quorate_core::Pool { capacity: capacity.clone(), tenants, policy };
        run(&mut state, 1_000, &Command::PutPool { name: name(pool), pool: pool_of });
    }
    // What has no owner waits for one, and not for the pool.
    let request = RequestAllocation {
        pool: name("q"),
        tenant: name("t"),
        amount: capacity.clone(),
        priority: 0,
        holder: Holder::Partition(PartitionId::parse("n/0").unwrap()),
        epoch: None,
    };
    run(&mut state, 1_000, &Command::RequestAllocation(request));
    let mut ask = |pool: &str, time_ms| {
        let request = RequestAllocation {
            pool: name(pool),
            tenant: name("t"),
            amount: capacity.clone(),
            priority: 0,
            holder: Holder::Session(session),
            epoch: None,
        };
        let reply = run(&mut state, time_ms, &Command::RequestAllocation(request));
        let Reply::RequestAllocation { id } = reply else { panic!("{reply:?}") };
        id
    };
    let first = ask("p", 2_000);
    ask("p", 1_000 + 2_000);
    ask("q", 9_000);
    let max = state.settings().health_waiting_ms_max;
    assert!(find(pool::waiting, &state, 2_000 + max).is_empty());
    let missed = find(pool::waiting, &state, 3_001 + max);
    assert_eq!(found(&missed), [("p", Severity::Warning)]);
    let expected = format!("allocations that have waited too long: 2; the longest is {first}");
    assert_eq!((missed["p"].value, &missed["p"].message), (1_001 + max, &expected));
    let grant = Command::GrantAllocations { ids: vec![first] };
    run(&mut state, 400_000, &grant);
    let missed = find(pool::waiting, &state, 3_001 + max);
    assert_eq!(missed["p"].value, 1 + max, "what is granted waits no more");
}

#[test]
fn members_are_missed_while_they_are_members() {
    let member = |id, standing| MemberInfo {
        id: MemberId(id),
        peer: "p:1".into(),
        client: "c:1".into(),
        standing,
    };
    let members = vec![
        member(1, Standing::Voter),
        member(2, Standing::Voter),
        member(3, Standing::Learner),
        member(4, Standing::Joining),
    ];
    let unheard = [2, 3, 4, 5].map(MemberId).to_vec();
    let context = HealthContext { members, unheard, ..seen(&empty_state(), 0) };
    let missed = super::members::unheard(&context, &mut Ages::default());
    assert_eq!(found(&missed), [("2", Severity::Critical), ("3", Severity::Warning)]);
}

#[tokio::test]
async fn a_voter_that_stands_still_is_found_while_the_others_go_on() {
    use crate::health::HealthCheck as _;

    let check = machine::StalledVoter::default();
    let seen = |committed, confirmed: [u64; 3], unheard: &[u64]| {
        let confirmed = (1..).map(MemberId).zip(confirmed.map(LogIndex)).collect();
        let unheard = unheard.iter().copied().map(MemberId).collect();
        let progress = Some((LogIndex(committed), confirmed));
        HealthContext { progress, unheard, ..seen(&empty_state(), 0) }
    };
    let rounds = [
        (seen(9, [9, 9, 4], &[]), vec![]),
        (seen(9, [9, 9, 4], &[]), vec![("3", Severity::Critical)]),
        (seen(20, [20, 18, 6], &[]), vec![]),
        (seen(30, [30, 30, 6], &[3]), vec![]),
        (seen(30, [30, 30, 30], &[]), vec![]),
        (seen(30, [30, 30, 30], &[]), vec![]),
        (seen(31, [31, 30, 31], &[]), vec![]),
    ];
    for (at, (context, expected)) in rounds.into_iter().enumerate() {
        assert_eq!(found(&check.check(&context).await.unwrap()), expected, "round {at}");
    }
}

/// What a member says of its state: index, revision, hash.
type MarkRows<'a> = &'a [(u64, u64, u64)];

fn marks(members: &[MarkRows<'_>]) -> BTreeMap<MemberId, Vec<Mark>> {
    let mark = |&(index, revision, hash): &(u64, u64, u64)| Mark {
        index: LogIndex(index),
        revision: Revision(revision),
        hash: StateHash(hash),
    };
    let ids = (1..).map(MemberId);
    ids.zip(members).map(|(id, marks)| (id, marks.iter().map(mark).collect())).collect()
}

fn compare(members: &[MarkRows<'_>], count: usize) -> Findings {
    replica::compare(&marks(members), count).findings(&BTreeSet::new(), BTreeMap::new())
}

#[test]
fn equal_states_and_states_after_other_entries_are_no_finding() {
    let none: [&[MarkRows<'_>]; 4] = [
        &[],
        &[&[(1_024, 7, 0xa), (2_000, 9, 0xb)]],
        // The newest is one that is kept, too; the last one is behind and has nothing in common.
        &[
            &[(1_024, 7, 0xa), (2_048, 8, 0xb), (2_048, 8, 0xb)],
            &[(1_024, 7, 0xa)],
            &[(900, 6, 0xc)],
        ],
        // One that has applied nothing yet.
        &[&[(0, 0, 0xa), (5, 1, 0xb)], &[(0, 0, 0xc)]],
    ];
    for members in none {
        assert_eq!(compare(members, 3), Findings::new());
    }
}

const GOOD: MarkRows<'_> = &[(1_024, 7, 0xa), (2_048, 8, 0xb), (3_072, 9, 0xc)];
const BAD: MarkRows<'_> = &[(1_024, 7, 0xa), (2_048, 8, 0xbad), (3_072, 9, 0xdad)];

#[test]
fn a_member_whose_state_differs_is_found_at_the_oldest_entry_that_shows_it() {
    let differing = compare(&[GOOD, BAD, GOOD], 3);
    assert_eq!(found(&differing), [("2", Severity::Critical)]);
    let message = "after log entry 2048 member 2 has state 0000000000000bad at revision 8, members 1, 3 have \
                   state 000000000000000b at revision 8";
    assert_eq!((&*differing["2"].message, differing["2"].value), (message, 8));
    // The first one, and while another lags: what that one can say is enough.
    let behind: MarkRows<'_> = &[(1_024, 7, 0xa), (2_048, 8, 0xb)];
    assert_eq!(found(&compare(&[BAD, GOOD, behind], 3)), [("1", Severity::Critical)]);
    // At equal hashes another revision would be a difference as well.
    let differing = compare(&[&[(1, 1, 0xa)], &[(1, 2, 0xa)], &[(1, 2, 0xa)]], 3);
    assert_eq!(found(&differing), [("1", Severity::Critical)]);
}

#[test]
fn without_a_majority_nobody_is_accused() {
    for (members, count) in [
        (&[BAD, GOOD][..], 3),
        (&[GOOD, BAD][..], 2),
        (&[GOOD, GOOD, BAD][..], 5),
        (&[BAD, BAD, GOOD, GOOD][..], 4),
    ] {
        let differing = compare(members, count);
        assert_eq!(found(&differing), [("members", Severity::Critical)], "{members:?}");
    }
    let message = "after log entry 2048 member 2 has state 000000000000000b at revision 8, member 1 has state \
                   0000000000000bad at revision 8: there is no majority for any of these states";
    assert_eq!(compare(&[BAD, GOOD], 3)["members"].message, message);
    // A later entry tells.
    let late: MarkRows<'_> = &[(3_072, 9, 0xc)];
    assert_eq!(found(&compare(&[BAD, GOOD, late], 3)), [("1", Severity::Critical)]);
}

#[test]
fn what_differed_is_not_forgotten_before_it_is_seen_to_agree() {
    let raised =
        |severity, message: &str| AlertContent { severity, message: message.into(), value: 8 };
    let standing = |subject: &str| {
        BTreeMap::from([(subject.to_owned(), raised(Severity::Critical, "it differed"))])
    };
    let all: BTreeSet<MemberId> = [1, 2, 3].map(MemberId).into();
    let judged = |members: &[MarkRows<'_>], subject: &str| {
        let compared = replica::compare(&marks(members), 3);
        compared.findings(&all, standing(subject)).len()
    };
    assert_eq!(judged(&[GOOD, GOOD], "3"), 1, "it is silent");
    assert_eq!(judged(&[GOOD, GOOD, &[(3_100, 9, 0xc)]], "3"), 1, "it has nothing in common yet");
    assert_eq!(judged(&[GOOD, GOOD, GOOD], "3"), 0, "it agrees");
    assert_eq!(judged(&[GOOD, GOOD, GOOD], "4"), 0, "it is no member any more");
    assert_eq!(judged(&[GOOD], "members"), 1, "nobody can say yet");
    assert_eq!(judged(&[GOOD, GOOD], "members"), 0, "most agree");
    assert_eq!(judged(&[GOOD, BAD, GOOD], "2"), 1, "it still differs");
}

#[test]
fn space_runs_low_before_it_runs_out() {
    assert_eq!(machine::low(100, 100), None);
    assert_eq!(machine::low(99, 100).unwrap().severity, Severity::Warning);
    assert_eq!(machine::low(24, 100).unwrap().severity, Severity::Critical);
    assert_eq!(machine::low(0, 0), None, "0 turns it off");
}

#[test]
fn a_silent_owner_is_found_if_other_workers_declare_the_components() {
    let (mut state, mut ages) = (with_network(), Ages::default());
    let stranger = register(&mut state, "stranger");
    grant(&mut state, 0, "stranger", stranger);
    let mut found = |state: &State, now_ms| ownership::not_run(&seen(state, now_ms), &mut ages);
    assert!(found(&state, 60_000).is_empty(), "workers need not declare anything");

    let label = (component::component_label("test"), component::COMPONENT_VALUE.to_owned());
    let own = register_with(&mut state, "own", BTreeMap::from([label]));
    grant(&mut state, 1, "own", own);
    assert!(found(&state, 2_000).is_empty());
    let findings = found(&state, 60_000);
    assert_eq!(findings.keys().collect::<Vec<_>>(), ["n/0"]);
    assert!(findings["n/0"].message.contains("its owner stranger"));
}

#[test]
fn a_new_shard_that_waits_for_its_parent_is_not_reported_as_unowned() {
    let mut state = empty_state();
    run(&mut state, 1_000, &Command::RaiseLevel { to: Level::NEWEST });
    let create =
        SetCommand::Create { name: name("n"), count: Some(1), options: Default::default() };
    run(&mut state, 1_000, &Command::Set(create));
    let owner = register_member(&mut state, "n", "w", None);
    grant(&mut state, 0, "n.w", owner.session);

    run(&mut state, 1_000, &Command::Policy(PolicyCommand::Resize(name("n"), 2)));
    assert!(state.partition(&PartitionId::new(name("n"), 1)).unwrap().owner.is_none());
    assert!(find(partition::unowned, &state, 1_000_000).is_empty());
}

#[test]
fn a_gate_that_is_blocked_for_long_or_closed_names_the_partition_to_resume() {
    let mut state = with_network();
    run(&mut state, 1_000, &Command::RaiseLevel { to: Level::NEWEST });
    let policy = |state: &mut State, it| run(state, 1_000, &Command::Policy(it));
    let [old, new] = ["old", "new"].map(|it| register(&mut state, it));
    (0..2).for_each(|index| grant(&mut state, index, "old", old));
    for session in [old, new] {
        policy(&mut state, PolicyCommand::Declare(session, Abilities::new(true, false)));
    }
    let id = PartitionId::new(name("n"), 0);
    let epoch = |state: &State| state.partition(&id).unwrap().epoch.unwrap();

    run(&mut state, 1_000, &Command::DrainWorker { name: name("old"), drain: true });
    policy(&mut state, PolicyCommand::Admit(vec![(id.clone(), None)]));
    let release = Command::ReleasePartition { id: id.clone(), epoch: epoch(&state) };
    run(&mut state, 1_000, &release);
    grant(&mut state, 0, "new", new);
    assert!(find(moves::stalled, &state, 300_000).is_empty());
    assert!(find(moves::stalled, &state, 301_000)["n"].message.contains("partition resume n/0"));

    let failed = Report::Failed(epoch(&state), "no database".into());
    policy(&mut state, PolicyCommand::Report(new, vec![(id.clone(), failed)]));
    let message = &find(moves::stalled, &state, 2_000)["n"].message;
    assert!(message.contains("resume n/0") && message.contains("no database"), "{message}");
    policy(&mut state, PolicyCommand::Resume(vec![id.clone()]));
    assert!(find(moves::stalled, &state, 301_000).is_empty());
}

fn with_set(partitions: u32) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    create_named_set(&mut state, "s", partitions);
    state
}

fn change(state: &mut State, add: &[&str], remove: &[&str]) {
    let [add, remove] = [add, remove].map(|all| all.iter().map(|it| (*it).to_owned()).collect());
    accept(state, &Command::Set(SetCommand::Change { name: name("s"), add, remove }));
}

#[test]
fn alerts_about_a_named_partition_use_its_name_and_quote_it_in_commands() {
    let mut state = with_set(0);
    change(&mut state, &["eu/a b"], &[]);
    register(&mut state, "stranger");
    let message =
        |state: &State| find(partition::unowned, state, 900_000)["s/eu/a b"].message.clone();
    assert_eq!(message(&state), "it has no owner: no worker runs for its shard set");
    let owner = register_member(&mut state, "s", "w", None);
    assert!(message(&state).contains("`quorate partition explain 's/eu/a b'`"));

    let grants = vec![Grant { partition: id("s/eu/a b"), owner }];
    accept(&mut state, &Command::AssignPartitions { grants });
    change(&mut state, &[], &["eu/a b"]);
    assert_eq!(
        find(pipeline::releasing, &state, 900_000)["s/eu/a b"].message,
        "partition s/eu/a b is stuck in releasing: worker s.w has not saved and released it"
    );
}

#[test]
fn a_set_whose_partitions_all_load_for_over_a_minute_raises_a_warning() {
    let mut state = with_set(2);
    let owner = register_member(&mut state, "s", "w", None);
    let declare = PolicyCommand::Declare(owner.session, Abilities::new(true, false));
    accept(&mut state, &Command::Policy(declare));
    let grant = |text| Grant { partition: id(text), owner: owner.clone() };
    accept(&mut state, &Command::AssignPartitions { grants: vec![grant("s/t0"), grant("s/t1")] });

    assert!(find(status::partitions, &state, 50_000).is_empty());
    let findings = find(status::partitions, &state, 70_000);
    assert_eq!(found(&findings), [("s", Severity::Warning)]);
    assert_eq!(
        findings["s"].message,
        "s/t0 has been loading on worker s.w for over a minute, and no partition of s is served; also s/t1"
    );

    // One slow load among served partitions has five minutes.
    let epoch = state.partition(&id("s/t0")).unwrap().epoch.unwrap();
    let report = PolicyCommand::Report(owner.session, vec![(id("s/t0"), Report::Serving(epoch))]);
    accept(&mut state, &Command::Policy(report));
    assert!(find(status::partitions, &state, 70_000).is_empty());
    assert_eq!(found(&find(status::partitions, &state, 310_000)), [("s", Severity::Warning)]);
}

#[test]
fn a_large_set_without_workers_raises_one_alert() {
    let findings = find(partition::unowned, &with_set(5_000), 900_000);
    assert_eq!(found(&findings), [("s", Severity::Critical)]);
    assert!(
        findings["s"].message.starts_with("over 4096 partitions are like s/t0: it has no owner")
    );
}

#[test]
fn the_check_of_unowned_partitions_reads_only_a_part_of_a_large_set() {
    let costs = |partitions: u32| {
        let state = with_set(partitions);
        [(2_000, 0), (900_000, 1)].map(|(now_ms, alerts)| {
            let before = visited();
            assert_eq!(find(partition::unowned, &state, now_ms).len(), alerts);
            visited() - before
        })
    };
    let (small, large) = (costs(5_000), costs(10_000));
    assert!(large[0] < small[0] * 11 / 10 && large[1] < small[1] * 11 / 10, "{small:?} {large:?}");
}

#[test]
fn checks_find_a_missing_standby_and_read_no_healthy_partition_of_a_set() {
    let cost = |partitions: u32| {
        let mut state = with_set(partitions);
        let policy = |state: &mut State, command| accept(state, &Command::Policy(command));
        let mut options = ShardSetOptions::default();
        options.standbys = Some(1);
        policy(&mut state, PolicyCommand::Configure(name("s"), options));
        let [owner, other] = ["a", "b"].map(|it| register_member(&mut state, "s", it, None));
        for session in [owner.session, other.session] {
            policy(&mut state, PolicyCommand::Declare(session, Abilities::new(true, true)));
        }

        let grant = |id: &PartitionId| Grant { partition: id.clone(), owner: owner.clone() };
        let ids: Vec<_> = (0..partitions).map(|number| id(&format!("s/t{number}"))).collect();
        accept(&mut state, &Command::AssignPartitions { grants: ids.iter().map(grant).collect() });
        for id in ids {
            let serving = Report::Serving(state.partition(&id).unwrap().epoch.unwrap());
            policy(&mut state, PolicyCommand::Report(owner.session, vec![(id.clone(), serving)]));
            let add = ReplicaStep::Add(other.worker.clone());
            policy(&mut state, PolicyCommand::Replicate(vec![(id.clone(), add)]));
            let ready = Report::Standby(standbys_of(&state, &id)[0].since, true);
            policy(&mut state, PolicyCommand::Report(other.session, vec![(id, ready)]));
        }

        let check = standby::StandbyMissing::default();
        let missing =
            |state: &State| check.check(&seen(state, 900_000)).now_or_never().unwrap().unwrap();
        assert!(missing(&state).is_empty());
        change(&mut state, &["new"], &[]);
        accept(&mut state, &Command::AssignPartitions { grants: vec![grant(&id("s/new"))] });

        let before = visited();
        assert!(missing(&state)["s"].message.starts_with("s/new has 0 of 1 standbys ready"));
        assert!(
            find(status::partitions, &state, 900_000)["s"].message.starts_with("s/new has been")
        );
        for check in [
            partition::unowned,
            pipeline::releasing,
            ownership::not_run,
            ownership::crash_loops,
            connection::unusable,
            moves::stalled,
            worker::partitions,
        ] {
            assert!(find(check, &state, 900_000).is_empty());
        }
        visited() - before
    };
    assert_eq!(cost(1_000), cost(10));
}

#[test]
fn a_dead_link_of_sets_is_reported_until_it_is_tried_again_and_a_silent_sender_never() {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    let [sender, _] = ["a", "b"].map(|set| {
        create_named_set(&mut state, set, 1);
        let owner = register_member(&mut state, set, "w", None);
        let grants = vec![Grant { partition: id(&format!("{set}/t0")), owner: owner.clone() }];
        accept(&mut state, &Command::AssignPartitions { grants });
        owner
    });
    let edge = EdgeId::new(EdgeEnd::Set(name("a")), EdgeEnd::Set(name("b")));
    accept(&mut state, &Command::Link(LinkCommand::Connect(edge)));
    let start_ms = state.time_ms();
    assert!(link::unreported(&seen(&state, start_ms + 60_000)).is_empty());

    let epoch = state.partition(&id("b/t0")).unwrap().epoch.unwrap();
    let reports = vec![PeerReport::new(id("b/t0"), epoch.token(), broken("refused"))];
    accept(&mut state, &Command::Link(LinkCommand::ReportPeers(sender.session, reports)));
    let message = |state: &State, after_ms: u64| {
        let findings = link::failing(&seen(state, start_ms + after_ms));
        findings.get("b.w").map(|finding| finding.message.clone())
    };
    assert_eq!(message(&state, 14_000), None);
    assert!(message(&state, 16_000).unwrap().ends_with("is down: refused"));

    run(&mut state, start_ms + 20_000, &Command::ReleasePartition { id: id("b/t0"), epoch });
    assert!(message(&state, 3_600_000).unwrap().contains("when its last connection left it"));
    assert_eq!(message(&state, 3_620_000), None);
}
