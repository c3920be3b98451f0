//! Simulated workers that run their assigned partitions and report load and throughput.

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{
    Command, EdgeThroughput, Level, Load as SeenLoad, LoadId, NetworkSpec, Parallelism, Partition,
    PartitionId, PartitionState, Process, ProcessEdge, ProcessThroughput, RegisterWorker, Reply,
    Resources, Revision, SessionId, State, Throughput, apply,
    fixtures::{empty_state, name},
};
use quorate_plan::Strategies;
use quorate_replica::config::default_settings_command;

use super::{
    flow::{Done, Flow, Power, STAGES},
    leader::stamp,
    load::Load,
};
use crate::network::{Planned, plan_apply};

const WORKERS: [&str; 3] = ["a", "b", "c"];
const CORES: u64 = 16;
/// Time to start a process after a move, in seconds.
const START_S: u64 = 3;
/// How often workers report, in seconds.
const REPORT_S: u64 = 5;

/// A process's partition, worker and instance count.
#[derive(Debug, Clone, Default, PartialEq)]
struct Place {
    partition: Option<PartitionId>,
    worker: String,
    instances: u32,
}

pub(super) struct Cluster {
    pub(super) state: State,
    pub(super) flow: Flow,
    /// The revision at which `places` was last updated.
    followed: Option<Revision>,
    places: [Place; STAGES.len()],
    /// The second from which each process is running.
    ready: [u64; STAGES.len()],
    /// Each process's counters at the last report. `None` if its `Place` has changed since.
    reported: [Option<Done>; STAGES.len()],
}

impl Cluster {
    /// Creates a cluster of three workers, with a network in one partition.
    pub(super) fn new() -> Self {
        let mut state = empty_state();
        let settings = default_settings_command();
        let mut run = |command: Command| {
            apply(&mut state, stamp(0), &command).outcome.result.expect("it is accepted")
        };
        run(settings.expect("there are some"));
        run(Command::RaiseLevel { to: Level::NEWEST });
        for worker in WORKERS {
            let open = Command::OpenSession { ttl_ms: 10_000, label: worker.into() };
            let Reply::OpenSession { id: session, .. } = run(open) else { panic!("no session") };
            run(register(worker, session));
        }
        let planned = plan_apply(&state, &Strategies::builtin(), &name("net"), spec());
        let Ok(Planned::Change(command, _)) = planned else { panic!("{planned:?}") };
        apply(&mut state, stamp(0), &command).outcome.result.expect("it is accepted");
        let places = Default::default();
        let (ready, reported) = ([0; STAGES.len()], [None; STAGES.len()]);
        Self { state, flow: Flow::default(), followed: None, places, ready, reported }
    }

    fn run(&mut self, second: u64, command: &Command) {
        let done = apply(&mut self.state, stamp(second), command).outcome.result;
        done.expect("what workers say is accepted");
    }

    /// Simulates one second. Returns the number of running instances.
    pub(super) fn second(&mut self, load: &Load, second: u64) -> u32 {
        if self.followed != Some(self.state.revision()) {
            self.release(second);
            self.follow(second);
            self.followed = Some(self.state.revision());
        }
        let speed = |worker: &str| if worker == WORKERS[0] { load.speed } else { 1.0 };
        let powers = std::array::from_fn(|at| {
            let Place { worker, instances, .. } = &self.places[at];
            let works = *instances > 0 && self.ready[at] <= second;
            Power { instances: *instances, speed: if works { speed(worker) } else { 0.0 } }
        });
        self.flow.run(load, second, &powers);
        if second.is_multiple_of(REPORT_S) {
            self.report(second);
        }
        powers.iter().map(|power| power.instances).sum()
    }

    /// Releases the partitions that workers were asked to release.
    fn release(&mut self, second: u64) {
        let asked = self.state.all::<Partition>().filter_map(|(id, partition)| {
            let is_asked =
                matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted);
            Some((id, partition.epoch.filter(|_| is_asked && partition.owner.is_some())?))
        });
        for (id, epoch) in asked.collect::<Vec<_>>() {
            self.run(second, &Command::ReleasePartition { id, epoch });
        }
    }

    /// Updates `places` from the current assignment.
    fn follow(&mut self, second: u64) {
        let mut places: BTreeMap<String, Place> = BTreeMap::new();
        for (id, partition) in self.state.all::<Partition>() {
            let Some(owner) = partition.owner.as_ref() else { continue };
            for process in &partition.processes {
                let (partition, worker) = (Some(id.clone()), owner.worker.to_string());
                let place = Place { partition, worker, instances: process.parallelism };
                places.insert(process.id.to_string(), place);
            }
        }
        for (at, (stage, _)) in STAGES.iter().enumerate() {
            let place = places.remove(*stage).unwrap_or_default();
            let before = &self.places[at];
            if (&before.partition, &before.worker) != (&place.partition, &place.worker) {
                self.ready[at] = second + START_S;
            }
            if *before != place {
                self.reported[at] = None;
                self.places[at] = place;
            }
        }
    }

    fn report(&mut self, second: u64) {
        let mut partitions: BTreeMap<PartitionId, Throughput> = BTreeMap::new();
        for at in 0..STAGES.len() {
            let now = self.flow.done[at];
            let Some(before) = self.reported[at].replace(now) else { continue };
            let Some(partition) = self.places[at].partition.clone() else { continue };
            let seen = self.seen(at, before, now);
            partitions.entry(partition).or_default().processes.push(seen);
        }
        let mut loads = Vec::new();
        let mut busy: BTreeMap<&str, u64> = WORKERS.map(|worker| (worker, 0)).into();
        let mut seen = Vec::new();
        for (id, mut throughput) in partitions {
            throughput.processes.sort_by(|a, b| a.process.cmp(&b.process));
            let load_ppm = throughput.processes.iter().map(ProcessThroughput::load_ppm).max();
            loads.push((LoadId::Partition(id.clone()), load_ppm.unwrap_or(0)));
            let owner = self.state.partition(&id).and_then(|it| it.owner.as_ref());
            let worker = owner.and_then(|it| busy.get_mut(it.worker.as_str()));
            let all: u64 = throughput.processes.iter().map(|it| it.busy_us).sum();
            worker.into_iter().for_each(|it| *it += all);
            let known = self.state.all_in::<Throughput>(&id.network).find(|(of, _)| *of == id);
            if known.is_none_or(|(_, known)| throughput.differs_from(known)) {
                seen.push((id, Arc::new(throughput)));
            }
        }
        let worker = |(worker, busy_us): (&str, u64)| {
            (LoadId::Worker(name(worker)), busy_us / (REPORT_S * CORES))
        };
        loads.extend(busy.into_iter().map(worker));
        let loads = loads.into_iter().map(|(of, load_ppm)| (of, SeenLoad { load_ppm }));
        self.run(second, &Command::ReportLoads { loads: loads.collect() });
        self.run(second, &Command::ReportThroughput { seen });
    }

    /// Builds a worker's throughput report for one process.
    fn seen(&self, at: usize, before: Done, now: Done) -> ProcessThroughput {
        let handled = (now.handled - before.handled) as u64;
        let interval_us = (REPORT_S * 1_000_000) as f64;
        // A source under backpressure reports an offered rate of up to twice what it handled.
        let free_us = (interval_us - (now.held_us - before.held_us)).max(interval_us / 2.0);
        let offered = (handled as f64 * interval_us / free_us) as u64;
        let sent = STAGES.get(at + 1).map(|(next, _)| EdgeThroughput {
            to: name(next),
            messages: handled,
            bytes: 100 * handled,
            unfinished: 0,
            oldest_ms: 0,
            is_full: false,
        });
        ProcessThroughput {
            process: name(STAGES[at].0),
            instances: self.places[at].instances,
            interval_ms: REPORT_S * 1_000,
            busy_us: (now.busy_us - before.busy_us) as u64,
            handled,
            arrived: if at == 0 { offered } else { 0 },
            waiting: self.flow.waiting[at] as u64,
            sent: sent.into_iter().collect(),
        }
    }
}

fn cpus(count: u64) -> Resources {
    [(name(Resources::CPU_MILLIS), 1_000 * count)].into_iter().collect()
}

fn register(worker: &str, session: SessionId) -> Command {
    Command::RegisterWorker(RegisterWorker {
        name: name(worker),
        session,
        address: format!("{worker}:1"),
        capacity: cpus(CORES),
        labels: BTreeMap::new(),
    })
}

fn spec() -> NetworkSpec {
    let process = |(id, _): &(&str, f64)| Process {
        needs: cpus(1),
        parallelism: Parallelism { min: 1, max: 16 },
        ..Process::new(name(id), "c")
    };
    let edge =
        |pair: &[(&str, f64)]| ProcessEdge { from: name(pair[0].0), to: name(pair[1].0), rate: 1 };
    NetworkSpec {
        processes: STAGES.iter().map(process).collect(),
        connections: STAGES.windows(2).map(edge).collect(),
        policy: quorate_core::PartitionPolicy { partitions: 1, ..Default::default() },
        connection: Default::default(),
    }
}
