//! Tests of all controllers on shard sets: placement, changes of single partitions, their cost, and conversion.

mod loads;
mod needs;
mod neighbors;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Key, Level, Load, LoadId, Name, Origin, Owner, Partition, PartitionId, PartitionState,
    Record, RegisterWorker, Replicas, Reply, Request, Revision, SetCommand, ShardSetOptions, Stamp,
    State, Worker, apply_request,
    fixtures::{
        accept, chain, create_named_set, empty_state, name, open_session, partition, put,
        register_member, register_worker, resources,
    },
    internal::{
        owned_by,
        policy::PolicyCommand,
        replicas::{promotable, standbys_of},
        shard_set::{self, ShardSet},
        status::{Abilities, Report},
        unsettled,
        watch::visited,
    },
    registry::plan::Verdict,
};
use quorate_plan::{
    Strategies,
    cluster::{BalancePolicy, ClusterView, explain},
};

use super::{
    balancer::{Balancer, plan_now},
    distributor::Distributor,
    janitor::Janitor,
    partitioner::Partitioner,
    runner::{Controller, Now, Outcome},
    scaler::Scaler,
    scheduler::Scheduler,
};

/// Longer than the cooldown of moves, in seconds.
const LONG_S: u64 = 400;

/// A leader, and workers that do at once what they are asked.
struct Cluster {
    state: State,
    leader: Leader,
    /// The last revision that the workers have read.
    seen: Revision,
    /// The partitions that were granted, in order.
    granted: Vec<PartitionId>,
    /// Whether the workers release what they are asked to.
    releases: bool,
    /// The reads with which the workers have found what to release. Real ones are told.
    workers_reads: u64,
}

#[derive(Default)]
struct Leader {
    scheduler: Scheduler,
    balancer: Balancer,
    distributor: Distributor,
    partitioner: Partitioner,
    scaler: Scaler,
    janitor: Janitor,
}

impl Cluster {
    fn at(level: Level) -> Self {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: level });
        let seen = state.revision();
        let mut cluster = Self {
            state,
            leader: Leader::default(),
            seen,
            granted: Vec::new(),
            releases: true,
            workers_reads: 0,
        };
        cluster.set("balance_interval_ms", "1000");
        cluster
    }

    /// The named set `ingest`, served by the workers `ingest.w0`, `ingest.w1`, and so on.
    fn named(partitions: u32, workers: u32) -> Self {
        let mut cluster = Self::at(Level::NEWEST);
        create_named_set(&mut cluster.state, "ingest", partitions);
        for number in 0..workers {
            cluster.join("ingest", &format!("w{number}"), None);
        }
        cluster.run(5);
        cluster
    }

    /// The set `carts` of the last release, stored as a network.
    fn former(count: u32) -> Self {
        let mut cluster = Self::at(Level::SERVED_MIN);
        let set = ShardSet::new("carts", count).unwrap();
        let create = shard_set::create(&cluster.state, &set, &ShardSetOptions::default());
        accept(&mut cluster.state, &create);
        cluster
    }

    fn convert(&mut self) {
        accept(&mut self.state, &Command::RaiseLevel { to: Level::NEWEST });
        self.run(1);
        let reply = accept(&mut self.state, &Command::Set(SetCommand::Convert(name("carts"))));
        assert_eq!(reply, Reply::Changed { changed: 1 });
    }

    fn join(&mut self, set: &str, identity: &str, capacity: Option<u32>) -> Owner {
        let owner = register_member(&mut self.state, set, identity, capacity);
        self.policy(PolicyCommand::Declare(owner.session, Abilities::new(false, true)));
        owner
    }

    fn policy(&mut self, command: PolicyCommand) {
        accept(&mut self.state, &Command::Policy(command));
    }

    fn set(&mut self, setting: &str, value: &str) {
        accept(&mut self.state, &put(Key::setting(&name(setting)), Record::Setting(value.into())));
    }

    fn change(&mut self, add: &[&str], remove: &[&str]) {
        let [add, remove] =
            [add, remove].map(|all| all.iter().map(|it| (*it).to_owned()).collect());
        accept(
            &mut self.state,
            &Command::Set(SetCommand::Change { name: name("ingest"), add, remove }),
        );
    }

    fn report(&mut self, load_ppm: impl Fn(&Name) -> u64) {
        let load = |(id, partition): (PartitionId, &Partition)| {
            let load_ppm = load_ppm(&partition.owner.as_ref()?.worker);
            Some((LoadId::Partition(id), Load { load_ppm }))
        };
        let loads = self.state.all::<Partition>().filter_map(load).collect();
        accept(&mut self.state, &Command::ReportLoads { loads });
    }

    /// Lets time pass. Returns the partitions that were granted meanwhile.
    fn run(&mut self, seconds: u64) -> Vec<PartitionId> {
        let mut leader = std::mem::take(&mut self.leader);
        for _ in 0..seconds {
            let stamp = Stamp::at(self.state.time_ms() + 1_000);
            let tick = Command::Policy(PolicyCommand::Advance(Vec::new()));
            apply_request(&mut self.state, stamp, &tick.into());

            leader.balancer.tick();
            self.pass(&mut leader.balancer);
            self.pass(&mut leader.balancer);
            self.pass(&mut leader.scheduler);
            self.work();
            self.pass(&mut leader.scheduler);
            self.pass(&mut leader.distributor);
            self.pass(&mut leader.partitioner);
            self.pass(&mut leader.scaler);
            self.pass(&mut leader.janitor);
        }
        self.leader = leader;
        std::mem::take(&mut self.granted)
    }

    fn pass<C: Controller>(&mut self, controller: &mut C) {
        let now_ms = self.state.time_ms();
        let now = Now { elapsed_ms: now_ms, unix_ms: now_ms };
        if !controller.follow(&self.state, now) || C::held(self.state.settings()).is_some() {
            return;
        }
        for act in controller.plan(&self.state, &Strategies::builtin(), now).unwrap_or_default() {
            let origin = Origin::new(C::label(), &act.reason);
            let request = Request { origin, ..act.command.clone().into() };
            let result = apply_request(&mut self.state, Stamp::at(now_ms), &request).outcome.result;
            let changed = match result {
                Ok(Reply::Changed { changed }) => changed,
                Ok(Reply::Evict { .. }) => 1,
                _ => panic!("{}: {result:?}", act.reason),
            };
            if let Command::AssignPartitions { grants } = &act.command {
                assert_eq!(changed as usize, grants.len(), "every grant is valid");
                self.granted.extend(grants.iter().map(|grant| grant.partition.clone()));
            }
            controller.learn(&self.state, &act.command, &Outcome::Done(changed));
        }
    }

    /// Releases what is asked for, and lets new standbys catch up.
    fn work(&mut self) {
        let mut commands = Vec::new();
        let before = visited();
        for (key, _, partition) in unsettled::<Partition>(&self.state) {
            if self.releases
                && matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted)
            {
                let id = key.as_partition().unwrap();
                commands.push(Command::ReleasePartition { id, epoch: partition.epoch.unwrap() });
            }
        }
        self.workers_reads += visited() - before;

        let changes = self.state.history().from(self.seen.next()).flat_map(|it| it.changes.iter());
        for id in changes.filter_map(|change| change.key.id::<Replicas>()) {
            let standbys = standbys_of(&self.state, &id);
            for standby in standbys.iter().filter(|standby| !standby.is_ready) {
                let report = vec![(id.clone(), Report::Standby(standby.since, true))];
                commands.push(Command::Policy(PolicyCommand::Report(standby.session, report)));
            }
        }

        self.seen = self.state.revision();
        for command in commands {
            let stamp = Stamp::at(self.state.time_ms());
            apply_request(&mut self.state, stamp, &command.into()).outcome.result.unwrap();
        }
    }

    fn counts(&self) -> Vec<usize> {
        let workers = self.state.all::<Worker>();
        workers.map(|(worker, _)| owned_by(&self.state, &worker).count()).collect()
    }

    fn names_on(&self, worker: &str) -> Vec<String> {
        let worker = name(worker);
        let ids = owned_by(&self.state, &worker).filter_map(|(key, ..)| key.as_partition());
        ids.map(|id| id.name().into_owned()).collect()
    }
}

#[test]
fn partitions_go_only_to_the_workers_of_their_set_and_a_joiner_gets_its_share() {
    let mut cluster = Cluster::named(12, 2);
    create_named_set(&mut cluster.state, "other", 4);
    register_worker(&mut cluster.state, "stranger");
    assert_eq!(cluster.run(5), []);

    cluster.join("other", "w0", None);
    cluster.join("ingest", "w2", None);
    cluster.run(10);
    assert_eq!(cluster.counts(), [4, 4, 4, 4, 0]);
}

#[test]
fn a_new_partition_goes_to_the_emptiest_worker_and_no_change_moves_another() {
    let mut cluster = Cluster::named(6, 3);
    cluster.run(LONG_S);
    let gone = cluster.names_on("ingest.w1");
    cluster.change(&[], &[&gone[0]]);
    assert_eq!(cluster.run(LONG_S), []);

    for new in ["eu/größe", "42", "a b", "7"] {
        cluster.change(&[new], &[]);
        assert_eq!(cluster.run(LONG_S), [partition(&format!("ingest/{new}"))]);
    }
    assert!(cluster.names_on("ingest.w1").contains(&"eu/größe".to_owned()));
    assert_eq!(cluster.counts(), [3, 3, 3]);
}

#[test]
fn one_removal_from_the_emptiest_worker_moves_nothing_and_a_wider_gap_is_closed() {
    let mut cluster = Cluster::named(7, 2);
    assert_eq!(cluster.counts(), [4, 3]);
    let gone = cluster.names_on("ingest.w1");
    cluster.change(&[], &[&gone[0]]);
    assert_eq!(cluster.run(LONG_S), []);

    cluster.change(&[], &[&gone[1]]);
    assert_eq!(cluster.run(5).len(), 1);
    assert_eq!(cluster.counts(), [3, 2]);
}

#[test]
fn replacing_the_partitions_of_one_worker_moves_no_others() {
    let mut cluster = Cluster::named(4, 2);
    cluster.run(LONG_S);
    let gone = cluster.names_on("ingest.w0");

    cluster.releases = false;
    cluster.change(&["x", "y"], &[&gone[0], &gone[1]]);
    assert_eq!(cluster.run(2).len(), 2);
    cluster.releases = true;
    assert_eq!(cluster.run(LONG_S), []);
    assert_eq!(cluster.names_on("ingest.w0"), ["x", "y"]);
}

#[test]
fn a_name_that_returns_before_its_release_moves_no_others() {
    let mut cluster = Cluster::named(4, 2);
    cluster.run(LONG_S);
    cluster.change(&[], &["t0"]);
    cluster.change(&["t0"], &[]);
    assert_eq!(cluster.run(LONG_S), [partition("ingest/t0")]);
    assert_eq!(cluster.counts(), [2, 2]);
}

#[test]
fn a_new_partition_among_nearly_idle_ones_moves_no_others() {
    let mut cluster = Cluster::named(30, 3);
    cluster.report(|_| 20_000);
    assert_eq!(cluster.run(LONG_S), []);
    cluster.change(&["new"], &[]);
    assert_eq!(cluster.run(LONG_S), [partition("ingest/new")]);
}

#[test]
fn reported_loads_are_balanced_although_only_the_workers_of_a_network_have_limits() {
    let mut cluster = Cluster::named(20, 2);
    let mut network = chain("n", 1);
    network.spec.processes[0].needs = resources([("cpu_millis", 100)]);
    accept(&mut cluster.state, &Command::ApplyNetwork(network));
    let worker = RegisterWorker {
        name: name("runner"),
        session: open_session(&mut cluster.state, "runner"),
        address: "127.0.0.1:1".into(),
        capacity: resources([("cpu_millis", 1_000)]),
        labels: BTreeMap::new(),
    };
    accept(&mut cluster.state, &Command::RegisterWorker(worker));

    cluster.report(|worker| if worker.as_str() == "ingest.w0" { 600_000 } else { 200_000 });
    cluster.run(LONG_S);
    assert!(cluster.counts()[0] < 10, "{:?}", cluster.counts());
}

#[test]
fn full_workers_make_no_grant_fail_and_a_removal_makes_room() {
    let mut cluster = Cluster::named(0, 0);
    cluster.set("session_records_max", "4");
    cluster.join("ingest", "large", None);
    cluster.join("ingest", "small", Some(2));
    cluster.change(&["a", "b", "c", "d", "e", "f"], &[]);
    assert_eq!(cluster.run(5).len(), 5);
    assert_eq!(plan_now(&cluster.state).unwrap().rejected[0].partition, partition("ingest/f"));

    cluster.change(&[], &["a"]);
    assert_eq!(cluster.run(5), [partition("ingest/f")]);
}

#[test]
fn a_plan_is_stale_once_the_record_of_its_set_has_changed() {
    let mut cluster = Cluster::named(4, 1);
    cluster.join("ingest", "w1", None);
    let plan = plan_now(&cluster.state).unwrap();
    let basis = plan.basis.of_moves(plan.moves());
    assert_eq!(basis.changed(&cluster.state), None);

    let mut options = ShardSetOptions::default();
    options.warm_up_ms = Some(1_000);
    cluster.policy(PolicyCommand::Configure(name("ingest"), options));
    assert_eq!(basis.changed(&cluster.state), Some(Key::set(&name("ingest"))));
}

#[test]
fn a_resize_of_a_converted_set_ends_with_even_shares() {
    let mut cluster = Cluster::former(4);
    cluster.join("carts", "a", None);
    cluster.join("carts", "b", None);
    cluster.run(5);
    cluster.convert();
    cluster.policy(PolicyCommand::Resize(name("carts"), 16));
    cluster.run(60);
    assert_eq!(cluster.counts(), [8, 8]);
}

#[test]
fn a_conversion_moves_nothing_and_keeps_the_cooldown() {
    let mut cluster = Cluster::former(20);
    cluster.join("carts", "a", Some(40));
    cluster.join("carts", "b", Some(40));
    cluster.run(5);
    cluster.report(|worker| if worker.as_str() == "carts.a" { 600_000 } else { 200_000 });
    assert_eq!(cluster.run(200), []);

    cluster.convert();
    assert_eq!(cluster.run(80), []);
    assert_ne!(cluster.run(40), [], "the cooldown ends five minutes after the grants");
}

#[test]
fn the_partitioner_merges_no_set_in_either_form() {
    let mut cluster = Cluster::former(4);
    cluster.set("split_enabled", "1");
    cluster.set("merge_load_ppm_below", "100000");
    cluster.join("carts", "a", None);
    cluster.run(5);
    cluster.report(|_| 1_000);
    assert_eq!(cluster.run(2 * LONG_S), []);
    assert_eq!(cluster.state.partitions_in(&name("carts")), 4);

    cluster.convert();
    cluster.report(|_| 1_000);
    assert_eq!(cluster.run(2 * LONG_S), []);
    assert_eq!(cluster.counts(), [4]);
}

#[test]
fn explanations_are_in_shards_and_the_same_in_either_form() {
    let mut cluster = Cluster::former(3);
    cluster.join("carts", "a", Some(2));
    register_worker(&mut cluster.state, "stranger");
    register_worker(&mut cluster.state, "visitor");
    cluster.run(5);

    let obstacles = |state: &State| {
        let view = ClusterView::of(state).unwrap();
        let explained = explain(&view, &BalancePolicy::default(), &partition("carts/2")).unwrap();
        let blocked = explained.others.into_iter().filter_map(|other| match other.verdict {
            Verdict::Blocked(obstacle) => Some(obstacle),
            _ => None,
        });
        let rejected = plan_now(state).unwrap().rejected.into_iter().map(|it| it.blocked);
        blocked.chain(rejected).map(|obstacle| obstacle.to_string()).collect::<Vec<_>>()
    };
    let full = "the worker is short of 1 shards";
    let foreign = "the worker lacks membership in the shard set carts";
    assert_eq!(obstacles(&cluster.state), [full, foreign, foreign, full]);
    cluster.convert();
    assert_eq!(obstacles(&cluster.state), [full, foreign, foreign, full]);
}

/// Counts the records and events that the leader and apply read, for some changes of one partition each and for idle time.
fn costs(partitions: u32, standbys: u32) -> [u64; 3] {
    let mut cluster = Cluster::named(partitions - 2, 12);
    let mut options = ShardSetOptions::default();
    options.standbys = Some(standbys);
    cluster.policy(PolicyCommand::Configure(name("ingest"), options));
    cluster.report(|_| 500_000);
    // A view is built when it is first needed, and each batch of grants is checked until its cooldown ends.
    cluster.change(&["first"], &[]);
    cluster.run(LONG_S);
    let counts = BTreeSet::from_iter(cluster.counts());
    assert!(counts.last().unwrap() - counts.first().unwrap() <= 1, "{counts:?}");
    assert_eq!(unsettled::<Partition>(&cluster.state).count(), 0);

    let mut measure = |add: &[&str], remove: &[&str]| {
        let before = visited();
        cluster.change(add, remove);
        assert_eq!(cluster.run(4).len(), add.len());
        for new in add {
            let id = partition(&format!("ingest/{new}"));
            assert_eq!(promotable(&cluster.state, &id).len(), standbys as usize);
        }
        visited() - before
    };
    [measure(&["new"], &[]), measure(&[], &["first"]), measure(&[], &[])]
}

#[track_caller]
fn assert_no_dearer(large: [u64; 3], small: [u64; 3]) {
    assert!(
        large.iter().zip(small).all(|(large, small)| *large <= small * 3 / 2),
        "{large:?}, {small:?}"
    );
}

#[test]
#[ignore = "slow"]
fn one_more_or_one_fewer_partition_costs_as_much_in_a_large_set_as_in_a_small_one() {
    let large = if std::env::var_os("QUORATE_LONG").is_some() { 100_000 } else { 10_000 };
    assert_no_dearer(costs(large, 0), costs(100, 0));
}

#[test]
#[ignore = "slow"]
fn one_more_or_one_fewer_partition_with_a_standby_reads_no_other() {
    assert_no_dearer(costs(3_000, 1), costs(100, 1));
}
