//! Customers come and go in a network, and the partitions of the others do not notice.

use std::sync::Arc;

use proptest::{collection::vec, prelude::*, sample::Index};
use quorate_core::{
    Command, Grant, Key, Kind, Level, Owner, Partition, PartitionId, PartitionState, ProcessEdge,
    Record, Stamp, State, Versioned, apply,
    dataflow::definition::{NetworkOptions, ShardCount},
    fixtures::{accept, empty_state, name, partition, register_worker, resources},
    internal::policy::{PolicyCommand, of_partition},
    store::rejection::Reason,
};

use super::*;
use crate::network::{Planned, Reshape, plan_definition, plan_reshape, plan_reshape_by_load};

const STRATEGIES: [&str; 4] = [PartitionPolicy::CHOOSE, "multilevel", "load-based", "round-robin"];

/// A chain of processes, whose ids begin with the customer's name.
#[derive(Debug, Clone, Copy)]
struct Customer {
    processes: usize,
    cpu: u64,
    /// Of its first process.
    shards: u32,
}

const SMALL: Customer = Customer { processes: 2, cpu: 100, shards: 1 };

/// The network `net` on one worker. Its file asks for one partition for each customer.
struct Cluster {
    state: State,
    owner: Owner,
    customers: BTreeMap<String, Customer>,
    strategy: &'static str,
    has_shares: bool,
    /// Replaces the number of customers in the file.
    partitions: Option<u32>,
}

impl Cluster {
    fn at(level: Level, strategy: &'static str) -> Self {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: level });
        let owner = register_worker(&mut state, "w");
        let customers = BTreeMap::new();
        Self { state, owner, customers, strategy, has_shares: false, partitions: None }
    }

    /// Adds these customers one by one, so that each has a partition of its own.
    fn with(mut self, customers: &[&str]) -> Self {
        for customer in customers {
            self.customers.insert((*customer).to_owned(), SMALL);
            self.apply();
        }
        self
    }

    fn plan(&self) -> Option<Command> {
        let count = u32::try_from(self.customers.len()).unwrap();
        let policy = PartitionPolicy {
            partitions: self.partitions.unwrap_or(count),
            strategy: name(self.strategy),
            shares: if self.has_shares { (1..=count).collect() } else { Vec::new() },
            ..PartitionPolicy::default()
        };
        let connection = Default::default();
        let mut spec = NetworkSpec { processes: vec![], connections: vec![], policy, connection };
        let mut options = NetworkOptions::default();
        for (customer, Customer { processes, cpu, shards }) in &self.customers {
            let id = |step: usize| name(&format!("{customer}.{step}"));
            for step in 0..*processes {
                let needs = resources([("cpu_millis", *cpu)]);
                spec.processes.push(Process { needs, ..Process::new(id(step), "c") });
            }
            let edge = |step: usize| ProcessEdge { from: id(step - 1), to: id(step), rate: 1 };
            spec.connections.extend((1..*processes).map(edge));
            if *shards > 1 && !self.has_shares {
                options.processes.entry(id(0)).or_default().shards = ShardCount::Fixed(*shards);
            }
        }
        let planned =
            plan_definition(&self.state, &Strategies::builtin(), &name("net"), spec, options);
        match planned.unwrap() {
            Planned::Change(command, _) => Some(command),
            Planned::Unchanged(_) => None,
        }
    }

    fn apply(&mut self) {
        if let Some(command) = self.plan() {
            self.run(&command);
        }
        assert_eq!(self.plan(), None, "applying the same file again changes nothing");
    }

    /// Applies a command, and grants every partition to the worker.
    fn run(&mut self, command: &Command) {
        accept(&mut self.state, command);
        let grant = |partition| Grant { partition, owner: self.owner.clone() };
        let grants = self.live().into_keys().map(grant).collect();
        accept(&mut self.state, &Command::AssignPartitions { grants });
        assert_eq!(self.state.check(), Ok(()));
    }

    fn release_removed(&mut self) {
        let all = self.state.all::<Partition>();
        let removed = all.filter(|(_, it)| it.state == PartitionState::Deleted);
        let releases: Vec<_> = removed
            .map(|(id, it)| Command::ReleasePartition { id, epoch: it.epoch.unwrap() })
            .collect();
        for release in releases {
            self.run(&release);
        }
    }

    /// Returns the processes of each partition that is not a tombstone.
    fn live(&self) -> BTreeMap<PartitionId, Vec<String>> {
        let live =
            self.state.all::<Partition>().filter(|(_, it)| it.state != PartitionState::Deleted);
        live.map(|(id, it)| (id, it.processes.iter().map(|it| it.id.to_string()).collect()))
            .collect()
    }

    fn numbers(&self) -> Vec<u32> {
        self.live().keys().map(PartitionId::index).collect()
    }

    fn stored(&self, id: &str) -> Arc<Partition> {
        self.state.partition(&partition(id)).unwrap().clone()
    }

    fn is_pinned(&self, id: &PartitionId) -> bool {
        of_partition(&self.state, id).is_some_and(|facts| facts.pinned.is_some())
    }

    fn connections(&self) -> BTreeMap<Key, Arc<Versioned<Record>>> {
        let all = self.state.records_of(Kind::Connection);
        all.map(|(key, record)| (key.clone(), record.clone())).collect()
    }
}

fn customer_of(process: &str) -> &str {
    process.split_once('.').unwrap().0
}

fn customer() -> impl Strategy<Value = (char, Customer)> {
    let size = (1..4_usize, 1..1_000_u64, prop_oneof![3 => Just(1), 1 => 2..4_u32]);
    let customer = size.prop_map(|(processes, cpu, shards)| Customer { processes, cpu, shards });
    (proptest::char::range('a', 'z'), customer)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn adding_and_removing_partitions_never_changes_another(
        strategy in proptest::sample::select(STRATEGIES.to_vec()),
        has_shares in any::<bool>(),
        steps in vec((vec(customer(), 0..4), vec(any::<Index>(), 0..3), any::<bool>()), 1..10),
    ) {
        let mut cluster = Cluster { has_shares, ..Cluster::at(Level::NEWEST, strategy) }.with(&["m"]);
        let mut used: BTreeSet<PartitionId> = cluster.live().into_keys().collect();
        // Customers who came together may share partitions, and so they leave together.
        let mut groups = vec![vec!["m".to_owned()]];

        for (step, (added, removed, releases)) in steps.into_iter().enumerate() {
            let ids = cluster.live().into_keys().collect();
            cluster.run(&Command::Policy(PolicyCommand::Pin(ids, None)));
            let before = cluster.state.clone();
            let partitions_before = cluster.live();
            let connections_before = cluster.connections();

            for index in removed {
                if groups.len() > 1 || (groups.len() == 1 && !added.is_empty()) {
                    for customer in groups.remove(index.index(groups.len())) {
                        cluster.customers.remove(&customer);
                    }
                }
            }
            let added: BTreeMap<String, Customer> =
                added.into_iter().map(|(letter, it)| (format!("{letter}{step}"), it)).collect();
            if !added.is_empty() {
                groups.push(added.keys().cloned().collect());
            }
            cluster.customers.extend(added);
            cluster.apply();

            let partitions = cluster.live();
            let mut staying = BTreeSet::new();
            for (id, processes) in &partitions_before {
                let was = before.partition(id).unwrap();
                let is = cluster.state.partition(id).unwrap();
                prop_assert_eq!((&is.owner, is.epoch), (&was.owner, was.epoch), "{}", id);
                prop_assert_eq!(&is.processes, &was.processes);
                if cluster.customers.contains_key(customer_of(&processes[0])) {
                    prop_assert_eq!(is.state, PartitionState::Assigned);
                    prop_assert!(cluster.is_pinned(id));
                    staying.insert(id.index());
                } else {
                    prop_assert_eq!(is.state, PartitionState::Deleted);
                }
            }
            for id in partitions.keys().filter(|id| !partitions_before.contains_key(*id)) {
                prop_assert!(used.insert(id.clone()), "{} was used before", id);
                prop_assert!(!cluster.is_pinned(id));
            }
            let connections = cluster.connections();
            for (key, record) in &connections_before {
                if staying.contains(&key.as_connection().unwrap().from) {
                    prop_assert_eq!(connections.get(key), Some(record));
                }
            }
            if releases {
                cluster.release_removed();
            }
        }
    }
}

#[test]
fn a_process_that_joins_or_leaves_a_partition_moves_no_other() {
    for strategy in STRATEGIES {
        let mut cluster = Cluster::at(Level::NEWEST, strategy).with(&["x", "y", "z"]);
        cluster.partitions = Some(3);
        cluster.customers.insert("y".to_owned(), Customer { processes: 1, ..SMALL });
        cluster.apply();
        cluster.customers.insert("a".to_owned(), Customer { processes: 1, ..SMALL });
        cluster.apply();

        let partitions: Vec<_> = cluster.live().into_values().collect();
        assert_eq!(partitions, [["x.0", "x.1"], ["a.0", "y.0"], ["z.0", "z.1"]], "{strategy}");
    }
}

#[test]
fn a_file_without_a_count_drops_the_partitions_that_it_empties() {
    let mut cluster = Cluster::at(Level::NEWEST, "multilevel").with(&["a", "b", "c"]);
    cluster.partitions = Some(0);
    cluster.customers.remove("b");
    cluster.apply();
    assert_eq!(cluster.numbers(), [0, 2]);
}

#[test]
fn another_strategy_renumbers_no_partition_that_keeps_its_processes() {
    let mut cluster = Cluster::at(Level::NEWEST, "round-robin");
    for (customer, cpu) in [("a", 1), ("b", 2), ("c", 3)] {
        cluster.customers.insert(customer.to_owned(), Customer { processes: 1, cpu, shards: 1 });
    }
    cluster.apply();
    let before = cluster.live();

    cluster.strategy = "load-based";
    cluster.apply();
    assert_eq!(cluster.live(), before);
}

#[test]
fn a_split_by_the_leader_outlasts_customers_who_come_and_go() {
    let mut cluster = Cluster::at(Level::NEWEST, "multilevel").with(&["a", "b", "c"]);
    let split = Reshape::Split { id: partition("net/0"), into: 2 };
    let planned = plan_reshape_by_load(&cluster.state, &Strategies::builtin(), &split);
    cluster.run(&planned.unwrap().command);
    let mut expected = cluster.live();

    cluster.customers.remove("b");
    cluster.apply();
    expected.remove(&partition("net/1"));
    assert_eq!(cluster.live(), expected);

    // The split's tombstone had the number 4.
    cluster.release_removed();
    let cluster = cluster.with(&["d"]);
    expected.insert(partition("net/5"), vec!["d.0".to_owned(), "d.1".to_owned()]);
    assert_eq!(cluster.live(), expected);
}

#[test]
fn a_merge_fences_the_partition_that_it_ends_and_renumbers_no_other() {
    let mut cluster = Cluster::at(Level::NEWEST, "multilevel").with(&["a", "b", "c"]);
    let merged = cluster.stored("net/1");
    let last = cluster.stored("net/2");
    let merge = Reshape::Merge { ids: vec![partition("net/0"), partition("net/1")] };
    cluster.run(&plan_reshape(&cluster.state, &Strategies::builtin(), &merge).unwrap().command);

    assert_eq!((cluster.numbers(), cluster.stored("net/2")), (vec![0, 2], last));
    assert!(cluster.stored("net/1").epoch > merged.epoch);
}

#[test]
fn a_removed_partition_is_fenced_once_its_processes_return() {
    let mut cluster = Cluster::at(Level::NEWEST, "multilevel").with(&["a", "b"]);
    let epoch = cluster.stored("net/1").epoch;
    cluster.customers.remove("b");
    cluster.apply();

    let cluster = cluster.with(&["c"]);
    assert_eq!(cluster.stored("net/1").epoch, epoch, "its owner can still save");
    assert!(of_partition(&cluster.state, &partition("net/1")).unwrap().must_release);

    let cluster = cluster.with(&["b"]);
    assert_eq!(cluster.numbers(), [0, 2, 3]);
    assert!(cluster.stored("net/1").epoch > epoch);
}

#[test]
fn a_network_that_is_deleted_and_applied_again_is_numbered_from_0() {
    let mut cluster = Cluster::at(Level::NEWEST, "multilevel").with(&["a", "b", "c", "d"]);
    cluster.customers.retain(|customer, _| customer == "b" || customer == "c");
    cluster.apply();
    cluster.run(&Command::DeleteNetwork { name: name("net") });
    cluster.release_removed();

    cluster.apply();
    assert_eq!(cluster.with(&["e"]).numbers(), [0, 1, 2]);
}

#[test]
fn level_12_closes_gaps_and_its_plans_cannot_reuse_a_number_later() {
    let mut cluster = Cluster::at(Level::new(12), "multilevel").with(&["a", "b", "c"]);
    cluster.customers.remove("a");
    cluster.apply();
    let partitions: Vec<_> = cluster.live().into_values().collect();
    assert_eq!(partitions, [["c.0", "c.1"], ["b.0", "b.1"]]);

    cluster.customers.insert("d".to_owned(), SMALL);
    let planned = cluster.plan().unwrap();
    cluster.run(&Command::RaiseLevel { to: Level::NEWEST });
    let at = Stamp::at(cluster.state.time_ms());
    let rejection = apply(&mut cluster.state, at, &planned).outcome.result.unwrap_err();
    assert_eq!(rejection.reason, Reason::StalePlan);
    cluster.apply();
    assert_eq!(cluster.numbers(), [0, 1, 3], "the tombstone has the number 2");
}
