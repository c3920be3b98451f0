//! Sharded networks on a state in memory: applying, placing and scaling them.

use quorate_core::{
    Command, Level, PartitionId, PartitionState, ProcessThroughput, RegisterWorker, Rejection,
    Stamp, Throughput, apply,
    fixtures::{accept, chain, empty_state, name, open_session},
    internal::{logical_spec, parse_options},
    registry::plan::Basis,
};
use quorate_plan::{
    Strategies,
    internal::{Joiners, share_with},
};

use super::*;
use crate::{
    controller::{
        runner::{Controller, Now},
        scaler::Scaler,
        scheduler::Scheduler,
    },
    network::{Planned, Reshape, plan_apply, plan_definition, plan_reshape},
};

/// The network `n`, a chain of `p0`, `p1` and `p2`, with workers that release immediately.
struct Cluster {
    state: State,
    scaler: Scaler,
    now_ms: u64,
}

fn spec() -> NetworkSpec {
    NetworkSpec { policy: Default::default(), ..chain("n", 3).spec }
}

impl Cluster {
    fn with_workers(count: u32) -> Self {
        let mut cluster = Self { state: empty_state(), scaler: Scaler::default(), now_ms: 0 };
        accept(&mut cluster.state, &Command::RaiseLevel { to: Level::NEWEST });
        (0..count).for_each(|number| cluster.register(&format!("w{number}")));
        cluster
    }

    fn register(&mut self, worker: &str) {
        let component = (component_label(&spec().processes[0].component), "known".to_owned());
        let register = RegisterWorker {
            name: name(worker),
            session: open_session(&mut self.state, worker),
            address: format!("{worker}:1"),
            capacity: Default::default(),
            labels: [component].into(),
        };
        self.run(&Command::RegisterWorker(register));
    }

    fn run(&mut self, command: &Command) {
        accept(&mut self.state, command);
        let releasing = self.state.all::<Partition>().filter_map(|(id, it)| {
            let is_asked = matches!(it.state, PartitionState::Releasing | PartitionState::Deleted);
            Some(Command::ReleasePartition { id, epoch: it.epoch.filter(|_| is_asked)? })
        });
        for release in releasing.collect::<Vec<_>>() {
            accept(&mut self.state, &release);
        }
        let (mut scheduler, now) = (Scheduler::default(), Now { elapsed_ms: 0, unix_ms: 0 });
        scheduler.follow(&self.state, now);
        for act in scheduler.plan(&self.state, &Strategies::builtin(), now).unwrap() {
            accept(&mut self.state, &act.command);
        }
        assert_eq!(self.state.check(), Ok(()));
    }

    fn plan(&self, shards: &str) -> Result<Planned, Rejection> {
        let options = parse_options(&format!(r#"{{"processes":{{"p1":{{"shards":{shards}}}}}}}"#))?;
        plan_definition(&self.state, &Strategies::builtin(), &name("n"), spec(), options)
    }

    fn define(&mut self, shards: &str) {
        let Ok(Planned::Change(command, _)) = self.plan(shards) else { panic!("no change") };
        self.run(&command);
    }

    fn stored(&self) -> NetworkSpec {
        self.state.all::<quorate_core::Network>().next().unwrap().1.spec.clone()
    }

    /// The shards of `p1`, with their partitions and workers.
    fn shards(&self) -> Vec<(Name, PartitionId, Name)> {
        let shards = self.state.all::<Partition>().filter_map(|(id, it)| {
            let shard = it.processes.iter().find(|it| logical_id(&it.id) == "p1")?;
            Some((shard.id.clone(), id, it.owner.clone()?.worker))
        });
        shards.collect()
    }

    fn hosts(&self) -> usize {
        self.shards().iter().map(|(.., worker)| worker).collect::<BTreeSet<_>>().len()
    }

    /// Reports this load for each shard, and runs the scaler for some minutes. Returns the number of shards.
    fn scale(&mut self, percent: u64, minutes: u64) -> usize {
        for _ in 0..minutes * 4 {
            let seen = self.shards().into_iter().map(|(process, id, _)| {
                let process = ProcessThroughput {
                    process,
                    instances: 1,
                    interval_ms: 10_000,
                    busy_us: percent * 100_000,
                    handled: self.now_ms,
                    arrived: 0,
                    waiting: 0,
                    sent: Vec::new(),
                };
                (id, Throughput { processes: vec![process] }.into())
            });
            self.run(&Command::ReportThroughput { seen: seen.collect() });
            self.now_ms += 15_000;
            let now = Now { elapsed_ms: self.now_ms, unix_ms: 0 };
            for act in self.scaler.plan(&self.state, &Strategies::builtin(), now).unwrap() {
                self.run(&act.command);
            }
        }
        self.shards().len()
    }
}

#[test]
fn auto_follows_the_load_and_survives_applying_again() {
    let mut cluster = Cluster::with_workers(4);
    cluster.define(r#""auto""#);
    let logical = cluster.stored();
    assert_eq!(cluster.scale(60, 2), 1);
    assert_eq!((cluster.scale(100, 3), cluster.hosts()), (4, 4), "one for each worker");
    assert!(matches!(cluster.plan(r#""auto""#), Ok(Planned::Unchanged(_))));
    for spec in [spec(), cluster.stored()] {
        let planned = plan_apply(&cluster.state, &Strategies::builtin(), &name("n"), spec);
        assert!(matches!(planned, Ok(Planned::Unchanged(_))), "a spec alone keeps the shards");
    }
    assert_eq!(logical_spec(&cluster.stored()), logical);
    assert_eq!(cluster.scale(30, 5), 4);
    assert_eq!((cluster.scale(30, 1), cluster.hosts()), (2, 2));
    assert_eq!((cluster.scale(0, 6), cluster.stored()), (1, logical));
}

#[test]
fn shards_spread_over_workers_that_join_one_by_one() {
    let mut cluster = Cluster::with_workers(1);
    cluster.define("4");
    for count in 2..=4 {
        let worker = format!("w{count}");
        cluster.register(&worker);
        let mut joiners = Joiners::default();
        joiners.due.insert(name(&worker));
        let mut rounds = 0..5;
        while let moves @ [_, ..] = &share_with(&cluster.state, &joiners).unwrap().moves[..] {
            let moves =
                moves.iter().map(|it| (it.partition.clone(), Some(it.to.clone()))).collect();
            cluster.run(&Command::MovePartitions { moves, basis: Basis::default() });
            rounds.next().expect("the moves end");
        }
        assert_eq!(cluster.hosts(), count);
    }
    let ids = cluster.shards().into_iter().map(|(_, id, _)| id).collect();
    let merged = plan_reshape(&cluster.state, &Strategies::builtin(), &Reshape::Merge { ids });
    assert!(merged.unwrap_err().message.contains("reduce shards instead"));
}

#[test]
fn a_reshard_ends_the_epochs_of_all_former_shards_and_lists_them_until_they_stop() {
    let mut cluster = Cluster::with_workers(2);
    cluster.define("1");
    for shards in ["4", "2", "3", "1"] {
        let Ok(Planned::Change(command, _)) = cluster.plan(shards) else { panic!("no change") };
        let mut then = cluster.state.clone();
        apply(&mut then, Stamp::at(1), &command).outcome.result.unwrap();
        for (shard, id, worker) in cluster.shards() {
            let epoch = |state: &State| state.partition(&id).unwrap().epoch;
            assert_ne!(epoch(&then), epoch(&cluster.state), "{shard}");
            assert!(then.all::<Partition>().any(|(_, it)| {
                it.state == PartitionState::Deleted
                    && it.processes.iter().any(|it| it.id == shard)
                    && it.owner.as_ref().is_some_and(|it| it.worker == worker)
            }));
        }
        cluster.run(&command);
    }
}
