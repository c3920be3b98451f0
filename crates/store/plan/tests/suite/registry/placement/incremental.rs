//! Views that follow the changes plan exactly what views of the whole state plan.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_core::{
    Command, EdgeThroughput, Key, Level, Load, LoadId, Name, Partition, PartitionId,
    PartitionState, ProcessThroughput, RegisterWorker, SetCommand, Stamp, State, Term, Throughput,
    Worker, WorkerState, apply,
    dataflow::definition::NetworkOptions,
    fixtures::{
        accept, chain, create_named_set, empty_state, name, open_session, register_member,
        resources,
    },
    internal::{define_network, owned_by},
    registry::plan::Basis,
};
use quorate_plan::{
    cluster::{BalancePolicy, Candidate, ClusterView, Wish, explain, grant, place, rebalance},
    internal::{FleetViews, Holds, Joiners, Restraints, rebalance_within, share_with},
};

const WORKERS: u8 = 7;
const NETWORKS: [&str; 3] = ["n", "n-1", "o"];
const PARTITIONS: u8 = 12;

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Registers a worker, or registers it again with other labels and capacity.
    Register(u8, u8),
    Drain(u8, bool),
    Leave(u8),
    Expire(u8),
    /// Defines a network with a number of partitions and a bit set of features.
    Define(usize, u8, u8),
    Delete(usize),
    Move(u8, u8),
    ReleaseAll,
    GrantAll,
    Load(u8, u64),
    Traffic(u8, u64),
}

fn step() -> impl Strategy<Value = Step> {
    let (worker, network, partition) = (|| 0..WORKERS, || 0..NETWORKS.len(), || 0..3 * PARTITIONS);
    prop_oneof![
        6 => (worker(), any::<u8>()).prop_map(|(it, profile)| Step::Register(it, profile)),
        1 => (worker(), any::<bool>()).prop_map(|(it, drain)| Step::Drain(it, drain)),
        2 => worker().prop_map(Step::Leave),
        2 => worker().prop_map(Step::Expire),
        2 => (network(), 1..=PARTITIONS, any::<u8>()).prop_map(|(it, count, bits)| Step::Define(it, count, bits)),
        1 => network().prop_map(Step::Delete),
        5 => (partition(), worker()).prop_map(|(it, to)| Step::Move(it, to)),
        2 => Just(Step::ReleaseAll),
        6 => Just(Step::GrantAll),
        3 => (partition(), 0..2_000_000_u64).prop_map(|(it, ppm)| Step::Load(it, ppm)),
        3 => (partition(), 0..99_000_u64).prop_map(|(it, bytes)| Step::Traffic(it, bytes)),
    ]
}

fn worker(number: u8) -> Name {
    name(&format!("w{number}"))
}

fn id(number: u8) -> PartitionId {
    PartitionId::new(name(NETWORKS[usize::from(number % 3)]), (number / 3).into())
}

fn register(state: &mut State, name: Name, profile: u8) -> Command {
    let session = state.worker(&name).and_then(|it| it.session);
    let session = session.unwrap_or_else(|| open_session(state, "worker"));
    let extra = match profile / 16 {
        13 => ("component:component", "known"),
        14 => ("quorate.serves:n", "yes"),
        15 => ("rack", "b"),
        _ => ("rack", "a"),
    };
    let labels = [("zone".into(), (profile % 2).to_string()), (extra.0.into(), extra.1.into())];
    let capacity = resources([("cpu", u64::from(profile / 2 % 4) * 10)]);
    Command::RegisterWorker(RegisterWorker {
        name,
        session,
        address: "localhost:1".into(),
        capacity,
        labels: labels.into(),
    })
}

fn define(state: &State, network: usize, count: u8, bits: u8) -> Command {
    let (mut command, mut options) =
        (chain(NETWORKS[network], count.into()), NetworkOptions::default());
    let has = |bit: u8| bits & (1 << bit) != 0;
    command.spec.processes.sort_by(|a, b| a.id.cmp(&b.id));
    command.spec.connections.sort_by(|a, b| a.from.cmp(&b.from));
    command.spec.connections.retain(|_| has(0));
    for (at, process) in (0..).zip(&mut command.spec.processes) {
        process.needs = resources([("cpu", if has(1) { at % 4 } else { 0 })]);
        process.requires.extend(has(2).then(|| ("zone".into(), (at % 2).to_string())));
        process.anti_affinity = (has(3) && has(4)).then(|| name(&format!("g{}", at / 2)));
    }
    options.ownership.restart_grace_ms = has(5).then_some(20_000);
    command.basis = state.get(&Key::network(&command.name)).map(|it| it.modified);
    define_network(command, None, options)
}

fn traffic(state: &State, id: PartitionId, bytes: u64) -> Option<Command> {
    let leaving = state.connections_of(&id).into_iter().find(|it| it.from == id.index())?;
    let edge = state.connection(&leaving)?.edges.first()?.clone();
    let sent = EdgeThroughput {
        to: edge.to,
        messages: 1,
        bytes,
        unfinished: 0,
        oldest_ms: 0,
        is_full: false,
    };
    let process = ProcessThroughput {
        process: edge.from,
        instances: 1,
        interval_ms: 1_000,
        busy_us: 0,
        handled: 1,
        arrived: 0,
        waiting: 0,
        sent: vec![sent],
    };
    Some(Command::ReportThroughput {
        seen: vec![(id, Throughput { processes: vec![process] }.into())],
    })
}

fn waiting(state: &State) -> BTreeMap<PartitionId, Wish> {
    let unowned = state.all::<Partition>().filter(|(_, it)| it.owner.is_none());
    unowned.map(|(id, it)| (id, Wish { target: it.target.clone(), avoid: None })).collect()
}

fn candidates(state: &State) -> BTreeMap<Name, Candidate> {
    let active = state.all::<Worker>().filter(|(_, it)| it.state == WorkerState::Active);
    let candidate = |(name, worker): (Name, &Worker)| {
        let (session, owned) = (worker.session.unwrap(), owned_by(state, &name).count() as u64);
        (name, Candidate { session, owned, room: 100, bytes_left: u64::MAX })
    };
    active.map(candidate).collect()
}

fn commands(state: &mut State, step: Step) -> Vec<Command> {
    let session = |number| state.worker(&worker(number)).and_then(|it| it.session);
    let command = match step {
        Step::Register(it, profile) => register(state, worker(it), profile),
        Step::Drain(it, drain) => Command::DrainWorker { name: worker(it), drain },
        Step::Leave(it) => Command::LeaveWorker { name: worker(it), session: session(it) },
        Step::Expire(it) => {
            return Vec::from_iter(
                session(it).map(|id| Command::ExpireSession { id, term: Term(0) }),
            );
        }
        Step::Define(it, count, bits) => define(state, it, count, bits),
        Step::Delete(it) => Command::DeleteNetwork { name: name(NETWORKS[it]) },
        Step::Move(it, to) => Command::MovePartitions {
            moves: vec![(id(it), Some(worker(to)))],
            basis: Basis::default(),
        },
        Step::ReleaseAll => {
            let asked =
                state.all::<Partition>().filter(|(_, it)| it.state != PartitionState::Assigned);
            return asked
                .filter_map(|(id, it)| Some(Command::ReleasePartition { id, epoch: it.epoch? }))
                .collect();
        }
        Step::GrantAll => Command::AssignPartitions {
            grants: place(state, &waiting(state), &candidates(state)).unwrap(),
        },
        Step::Load(it, load_ppm) => {
            Command::ReportLoads { loads: vec![(LoadId::Partition(id(it)), Load { load_ppm })] }
        }
        Step::Traffic(it, bytes) => return Vec::from_iter(traffic(state, id(it), bytes)),
    };
    vec![command]
}

/// Applies the steps, some of which may be rejected, and returns the changed keys.
fn take(state: &mut State, steps: impl IntoIterator<Item = Step>) -> Vec<Key> {
    let from = state.revision().next();
    for step in steps {
        for command in commands(state, step) {
            apply(state, Stamp::at(state.time_ms() + 3_000), &command);
        }
    }
    state.history().from(from).flat_map(|it| &it.changes).map(|it| it.key.clone()).collect()
}

/// Workers in two zones that own all partitions of two networks with these features.
fn cluster(workers: u8, bits: [u8; 2]) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    take(&mut state, (0..workers).map(|it| Step::Register(it, it % 2)));
    take(
        &mut state,
        [
            Step::Define(0, PARTITIONS, bits[0]),
            Step::Define(2, PARTITIONS, bits[1]),
            Step::GrantAll,
        ],
    );
    assert_eq!(state.all::<Partition>().filter(|(_, it)| it.owner.is_some()).count(), 24);
    state
}

/// The views of the assigner, the balancer and the join balancer.
struct Views {
    owners: ClusterView,
    targets: ClusterView,
    fleets: FleetViews,
}

impl Views {
    fn of(state: &State) -> Self {
        Self {
            owners: ClusterView::of_owners(state).unwrap(),
            targets: ClusterView::of(state).unwrap(),
            fleets: FleetViews::of(state).unwrap(),
        }
    }

    /// Returns whether no view had to be rebuilt.
    fn follow(&mut self, state: &State, keys: &[Key]) -> bool {
        let fresh = Self::of(state);
        let owners = (!self.owners.follow(state, keys)).then(|| self.owners = fresh.owners);
        let targets = (!self.targets.follow(state, keys)).then(|| self.targets = fresh.targets);
        let fleets =
            (!self.fleets.follow(state, &Vec::from_iter(keys))).then(|| self.fleets = fresh.fleets);
        owners.or(targets).or(fleets).is_none()
    }

    /// Compares each plan with the full one. `roles` has two bits for each worker, which say how it has joined.
    fn check(&mut self, state: &State, roles: u16) {
        let (waiting, candidates) = (waiting(state), candidates(state));
        let grants = grant(&mut self.owners, state, &waiting, &candidates);
        assert_eq!(grants, place(state, &waiting, &candidates).unwrap());

        let (mut fresh, nobody) = (ClusterView::of(state).unwrap(), BTreeSet::new());
        let restraints = Restraints::new(&nobody, &[], state.time_ms());
        let [followed, full] = [&mut self.targets, &mut fresh]
            .map(|view| rebalance_within(view, state, &BalancePolicy::default(), restraints).plan);
        assert_eq!(followed, full);
        assert_eq!(full.basis.changed(state), None, "apply finds the same occupancies");
        assert_eq!(format!("{:?}", self.targets), format!("{fresh:?}"));

        let with =
            |role| (0..WORKERS).filter(|it| (roles >> (2 * it)) & 3 == role).map(worker).collect();
        let mut joiners = Joiners::default();
        (joiners.due, joiners.expected, joiners.unstable) = (with(0), with(1), with(2));
        joiners.pinned.insert(id(roles.to_le_bytes()[0] % PARTITIONS));
        assert_eq!(self.fleets.share_with(state, &joiners), share_with(state, &joiners).unwrap());
    }
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn incremental_plans_equal_full_plans(
        bits in any::<[u8; 2]>(),
        passes in prop::collection::vec((prop::collection::vec(step(), 1..4), any::<u16>()), 1..20),
    ) {
        let mut state = cluster(3, bits);
        let mut views = Views::of(&state);
        for (steps, roles) in passes {
            let keys = take(&mut state, steps);
            views.follow(&state, &keys);
            views.check(&state, roles);
        }
        prop_assert_eq!(state.check(), Ok(()));
    }
}

#[test]
fn changes_of_workers_and_new_networks_need_no_rebuild() {
    use Step::{Define, Drain, Expire, GrantAll, Leave, Move, Register, ReleaseAll};
    let mut state = cluster(3, [3, 0]);
    let mut views = Views::of(&state);
    for steps in [
        // The target of a move leaves, and returns in another zone.
        &[Register(5, 0), Move(0, 5)][..],
        &[Leave(5)],
        &[Register(5, 1)],
        // A name is reused between two passes.
        &[Leave(0), Register(0, 3)],
        &[GrantAll, Expire(1)],
        &[Leave(1), Register(6, 0), GrantAll],
        &[Drain(2, true), ReleaseAll],
        &[Define(1, 5, 7)],
    ] {
        let keys = take(&mut state, steps.iter().copied());
        assert!(views.follow(&state, &keys), "{steps:?}");
        views.check(&state, 0);
    }
}

#[test]
fn a_mass_loss_is_judged_within_its_fleet() {
    // Each zone is a fleet of 12 workers.
    let mut state = cluster(24, [4, 4]);
    for lost in 1..=12 {
        take(&mut state, [Step::Expire(2 * (lost - 1))]);
        assert_eq!(Holds::of(&state, 0).mass_losses.len(), usize::from(lost > 6), "{lost} lost");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Only the order of a set's partitions may differ, which explanations and loads do not show.
    #[test]
    fn a_view_that_follows_partitions_of_sets_needs_no_rebuild_and_equals_a_new_one(
        steps in prop::collection::vec((0..5_u8, any::<bool>(), 1..6_u8, 0..2_000_000_u64), 1..40),
    ) {
        let mut state = cluster(3, [1, 3]);
        for set in ["a", "p"] {
            create_named_set(&mut state, set, 3);
            register_member(&mut state, set, "x", Some(5));
            register_member(&mut state, set, "y", None);
        }
        take(&mut state, [Step::GrantAll, Step::Load(0, 1)]);
        let mut views = Views::of(&state);

        for (kind, is_first, number, load_ppm) in steps {
            let set = name(if is_first { "a" } else { "p" });
            let own = vec![format!("t{number}")];
            let load = (LoadId::Partition(PartitionId::named(set.clone(), &own[0]).unwrap()), Load { load_ppm });
            let command = match kind {
                0 | 1 => Command::Set(SetCommand::Change { name: set, add: own, remove: Vec::new() }),
                2 => Command::Set(SetCommand::Change { name: set, add: Vec::new(), remove: own }),
                _ => Command::ReportLoads { loads: vec![load] },
            };
            let from = state.revision().next();
            let stamp = Stamp::at(state.time_ms());
            apply(&mut state, stamp, &command);
            take(&mut state, [Step::ReleaseAll, Step::GrantAll].into_iter().filter(|_| load_ppm % 2 == 0));
            let changes = state.history().from(from).flat_map(|event| event.changes.iter());
            let keys: Vec<Key> = changes.map(|change| change.key.clone()).collect();
            prop_assert!(views.follow(&state, &keys));

            let policy = BalancePolicy::default();
            let fresh = Views::of(&state);
            for (followed, new) in [(&views.owners, &fresh.owners), (&views.targets, &fresh.targets)] {
                prop_assert_eq!(followed.partitions().len(), new.partitions().len());
                prop_assert_eq!(rebalance(followed, &policy).before, rebalance(new, &policy).before);
                for spec in new.partitions() {
                    prop_assert_eq!(explain(followed, &policy, &spec.id), explain(new, &policy, &spec.id));
                }
            }
        }
    }
}
