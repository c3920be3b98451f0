//! What the partitioner decides, look by look, on states in memory.

use std::collections::BTreeMap;

use quorate_core::{
    ApplyNetwork, ClusterId, Command, Grant, Identity, Kind, Level, Load, LoadId, NetworkSpec,
    Operation, Owner, PartitionPolicy, PartitionState, Process, ProcessThroughput, Record,
    RegisterWorker, Reply, Resources, RestoreEpoch, Stamp, Throughput, Transaction, apply,
    fixtures::name,
};

use super::*;
use crate::network::{Planned, plan_apply};

const COOLDOWN_MS: u64 = 600_000;

fn id(index: u32) -> PartitionId {
    PartitionId::new(name("net"), index)
}

struct Cluster {
    state: State,
    now_ms: u64,
    owner: Owner,
}

impl Cluster {
    /// Partitions of four processes each, all owned.
    fn new(partitions: u32) -> Self {
        let identity = Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(1) };
        let owner = Owner { worker: name("w"), session: Default::default() };
        let mut cluster = Self { state: State::new(identity), now_ms: 1_000_000, owner };
        cluster.run(&Command::RaiseLevel { to: Level::NEWEST });
        let open = Command::OpenSession { ttl_ms: 5_000, label: "".into() };
        let Reply::OpenSession { id: session, .. } = cluster.run(&open) else {
            panic!("no session")
        };
        cluster.owner.session = session;
        cluster.run(&Command::RegisterWorker(RegisterWorker {
            name: name("w"),
            session,
            address: "w:1".into(),
            capacity: Resources::default(),
            labels: BTreeMap::new(),
        }));
        let process = |at: u32| Process::new(name(&format!("p{at:03}")), "c");
        let strategy = name("round-robin");
        let spec = NetworkSpec {
            processes: (0..4 * partitions).map(process).collect(),
            connections: Vec::new(),
            policy: PartitionPolicy { partitions, strategy, ..PartitionPolicy::default() },
            connection: quorate_core::ConnectionPolicy::default(),
        };
        let assignment = (0..4 * partitions).map(|at| at / 4).collect();
        let command = ApplyNetwork { name: name("net"), spec, assignment, basis: None };
        cluster.run(&Command::ApplyNetwork(command));
        cluster.own_all();
        for (setting, value) in [("split_enabled", 1), ("split_load_ppm_above", 800_000)] {
            cluster.set(setting, value);
        }
        cluster.now_ms += COOLDOWN_MS;
        cluster
    }

    fn run(&mut self, command: &Command) -> Reply {
        let applied = apply(&mut self.state, Stamp::at(self.now_ms), command);
        assert_eq!(self.state.check(), Ok(()));
        applied.outcome.result.unwrap()
    }

    fn own_all(&mut self) {
        let grant = |(partition, _)| Grant { partition, owner: self.owner.clone() };
        let grants = self.state.all::<quorate_core::Partition>().map(grant).collect();
        self.run(&Command::AssignPartitions { grants });
    }

    fn set(&mut self, setting: &str, value: u64) {
        let record = Record::Setting(value.to_string().into());
        let key = Key::setting(&name(setting));
        let success = vec![Operation::Put { key, record, return_previous: false }];
        self.run(&Command::Transaction(Transaction { success, ..Transaction::default() }));
    }

    fn report(&mut self, index: u32, percent: u64) {
        let load = Load { load_ppm: percent * 10_000 };
        self.run(&Command::ReportLoads { loads: vec![(LoadId::Partition(id(index)), load)] });
    }

    /// A worker without partitions, which is idle.
    fn add_worker(&mut self, text: &str) {
        let open = Command::OpenSession { ttl_ms: 5_000, label: "".into() };
        let Reply::OpenSession { id: session, .. } = self.run(&open) else { panic!("no session") };
        let (name, labels) = (name(text), BTreeMap::new());
        let (address, capacity) = ("w:2".into(), Resources::default());
        self.run(&Command::RegisterWorker(RegisterWorker {
            name,
            session,
            address,
            capacity,
            labels,
        }));
    }

    /// The processes of partitions worked for so much of ten seconds, all together, and their worker is as busy.
    fn measure(&mut self, busy: &[(u32, u64)]) {
        let seen = busy.iter().map(|(index, percent)| {
            let partition = self.state.partition(&id(*index)).unwrap().clone();
            let count = partition.processes.len() as u64;
            let process = |it: &quorate_core::PlacedProcess| ProcessThroughput {
                process: it.id.clone(),
                instances: 1,
                interval_ms: 10_000,
                busy_us: percent * 100_000 / count,
                handled: 100,
                arrived: 100,
                waiting: 0,
                sent: Vec::new(),
            };
            let processes = partition.processes.iter().map(process).collect();
            (id(*index), std::sync::Arc::new(Throughput { processes }))
        });
        let seen = seen.collect();
        self.run(&Command::ReportThroughput { seen });
        let all = busy.iter().map(|(_, percent)| percent * 10_000).sum();
        let loads = vec![(LoadId::Worker(name("w")), Load { load_ppm: all })];
        self.run(&Command::ReportLoads { loads });
    }

    fn partitions(&self) -> u32 {
        let live = self.state.records_of(Kind::Partition).filter(|(_, record)| {
            matches!(&record.value, Record::Partition(it) if it.state != PartitionState::Deleted)
        });
        u32::try_from(live.count()).unwrap()
    }

    /// Looks, and does what is decided. Gives the reasons.
    fn look(&mut self) -> Vec<String> {
        let now = Now { elapsed_ms: 0, unix_ms: self.now_ms };
        let acts = Partitioner::default().plan(&self.state, &Strategies::builtin(), now).unwrap();
        let done: Vec<_> =
            acts.into_iter().map(|act| (self.run(&act.command), act.reason).1).collect();
        self.own_all();
        done
    }

    fn later(&mut self) {
        self.now_ms += COOLDOWN_MS;
    }
}

#[test]
fn the_most_loaded_is_split_one_at_a_look_and_after_a_rest() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.look().len(), 0, "nothing was observed");
    cluster.report(0, 81);
    cluster.report(1, 95);
    assert_eq!(cluster.look(), ["net/1 has a load of 950000 ppm, above 800000"]);
    assert_eq!(cluster.partitions(), 4);
    assert_eq!(cluster.look().len(), 0, "it rests");
    cluster.later();
    assert_eq!(cluster.look(), ["net/0 has a load of 810000 ppm, above 800000"]);
    cluster.later();
    assert_eq!(
        (cluster.look().len(), cluster.partitions()),
        (0, 5),
        "what was split has no load yet"
    );
}

#[test]
fn the_cooldown_outlasts_the_history() {
    let mut cluster = Cluster::new(3);
    cluster.set("history_bytes_max", 0);
    cluster.report(0, 81);
    cluster.report(1, 95);
    cluster.later();
    assert_eq!(cluster.look().len(), 1);
    let follower = Partitioner::default().reset(&cluster.state);
    let in_cooldown = |cluster: &Cluster| {
        in_cooldown(&cluster.state, &follower.timeline, &name("net"), cluster.now_ms)
    };
    cluster.now_ms += COOLDOWN_MS - 1;
    cluster.report(0, 82);
    assert!(in_cooldown(&cluster));
    assert_eq!(cluster.look().len(), 0, "also after a restart");
    cluster.now_ms += 1;
    assert!(!in_cooldown(&cluster));
}

#[test]
fn many_processes_are_split_until_they_are_few() {
    let mut cluster = Cluster::new(2);
    cluster.set("split_processes_above", 1);
    for partitions in 3..=8 {
        cluster.later();
        assert_eq!(cluster.look().len(), 1);
        assert_eq!(cluster.partitions(), partitions);
    }
    cluster.later();
    assert_eq!(cluster.look().len(), 0, "one process is never split");
}

#[test]
fn what_was_split_is_not_merged_by_the_same_load() {
    let mut cluster = Cluster::new(2);
    cluster.set("merge_load_ppm_below", 500_000);
    cluster.report(0, 82);
    cluster.report(1, 60);
    cluster.look();
    assert_eq!(cluster.partitions(), 3);
    // Half of it each: both are below what is merged, but not together.
    for index in [0, 2] {
        cluster.report(index, 41);
    }
    for _ in 0..5 {
        cluster.later();
        assert_eq!(cluster.look().len(), 0);
    }
    for index in [0, 2] {
        cluster.report(index, 20);
    }
    cluster.later();
    assert_eq!(
        cluster.look(),
        ["net/0 and net/2 have loads of 200000 and 200000 ppm, below 500000"]
    );
    assert_eq!(cluster.partitions(), 2);
    // Together they have what they had, which is not split again.
    cluster.report(0, 40);
    for _ in 0..5 {
        cluster.later();
        assert_eq!(cluster.look().len(), 0);
    }
}

#[test]
fn what_takes_a_whole_worker_is_split_when_others_are_free_and_merged_again_when_it_is_calm() {
    let mut cluster = Cluster::new(2);
    let mut partitioner = Partitioner::default();
    let mut look = |cluster: &mut Cluster, after_ms: u64| -> Vec<String> {
        cluster.now_ms += after_ms;
        let now = Now { elapsed_ms: cluster.now_ms, unix_ms: cluster.now_ms };
        let acts = partitioner.plan(&cluster.state, &Strategies::builtin(), now).unwrap();
        let said = acts.into_iter().map(|act| (cluster.run(&act.command), act.reason).1).collect();
        cluster.own_all();
        said
    };
    let nothing = Vec::<String>::new();
    cluster.measure(&[(0, 85), (1, 5)]);
    assert_eq!(look(&mut cluster, 0), nothing, "nobody has room for a part of it");
    cluster.add_worker("free");
    assert_eq!(look(&mut cluster, 30_000), ["net/0 takes 85% of the time of worker w, above 80%"]);
    assert_eq!(cluster.partitions(), 3);
    // What the author applies again changes nothing, and neither does a number that he leaves open.
    let stored = |cluster: &Cluster| {
        let record = cluster.state.get(&Key::network(&name("net"))).unwrap().clone();
        let Record::Network(network) = &record.value else { panic!("no network") };
        network.spec.clone()
    };
    for partitions in [0, 2] {
        let mut spec = stored(&cluster);
        spec.policy.partitions = partitions;
        let planned = plan_apply(&cluster.state, &Strategies::builtin(), &name("net"), spec);
        assert!(matches!(planned, Ok(Planned::Unchanged(_))), "{planned:?}");
    }
    // It is merged when it has been calm for six times the cooldown.
    cluster.measure(&[(0, 10), (1, 5), (2, 5)]);
    assert_eq!(look(&mut cluster, COOLDOWN_MS), nothing);
    assert_eq!(look(&mut cluster, 6 * COOLDOWN_MS - 1), nothing);
    let said = look(&mut cluster, 1);
    assert_eq!(said.len(), 1, "{said:?}");
    assert_eq!(cluster.partitions(), 2);
    assert!(cluster.state.all_in::<DescribedPartitions>(&name("net")).next().is_none());
    cluster.measure(&[(0, 1), (1, 1)]);
    for _ in 0..3 {
        assert_eq!(look(&mut cluster, COOLDOWN_MS), nothing, "never fewer than asked for");
    }
}

#[test]
fn a_number_that_somebody_asks_for_replaces_that_of_the_leader() {
    let mut cluster = Cluster::new(2);
    cluster.report(0, 95);
    assert_eq!(cluster.look().len(), 1);
    let Some(Record::Network(network)) =
        cluster.state.get(&Key::network(&name("net"))).map(|it| it.value.clone())
    else {
        panic!("no network")
    };
    // Three are there, and now they are asked for.
    let planned =
        plan_apply(&cluster.state, &Strategies::builtin(), &name("net"), network.spec.clone());
    let Ok(Planned::Change(command, _)) = planned else { panic!("{planned:?}") };
    cluster.run(&command);
    assert_eq!(cluster.partitions(), 3);
    assert!(cluster.state.all_in::<DescribedPartitions>(&name("net")).next().is_none());
}

#[test]
fn settings_hold_it_back() {
    let disabled = Settings { split_enabled: 0, ..Settings::default() };
    assert_eq!(Partitioner::held(&disabled), Some(HoldReason::Disabled));
    let enabled = Settings::default();
    assert_eq!(Partitioner::held(&enabled), None);
    let maintained = Settings { maintenance: 1, ..enabled };
    assert_eq!(Partitioner::held(&maintained), Some(HoldReason::Maintenance));
}
