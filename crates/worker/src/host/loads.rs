//! Reports the load and throughput of a worker's processes to the cluster.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::Client;
use quorate_core::{ConnectionId, LoadId, PartitionId};
use tokio::time::Instant;

use super::{cpu_time::CpuTime, running::Running, throughput::ThroughputTracker};
use crate::{
    flow::{ConnectionStats, PeerId, ProcessName, ProcessStats, WindowName},
    shared_flow::SharedFlow,
};

/// Maximum number of loads in one report, and of processes in a throughput report unless a single partition has more.
const REPORTED_MAX: usize = 1_000;

/// The periodic reporter of loads and throughput.
pub(super) struct Loads {
    client: Client,
    own: PeerId,
    flow: SharedFlow,
    loads_at: Instant,
    cpu: CpuTime,
    measured: ThroughputTracker,
}

impl Loads {
    pub(super) fn new(client: Client, own: PeerId, flow: SharedFlow, interval: Duration) -> Self {
        let (cpu, measured) = (CpuTime::default(), ThroughputTracker::new(interval));
        Self { client, own, flow, loads_at: Instant::now(), cpu, measured }
    }

    /// Reports the utilization of the worker, its partitions and its connections. A partition is as
    /// busy as its busiest process.
    pub(super) fn report(&mut self, running: &mut BTreeMap<ProcessName, Running>) {
        let took = std::mem::replace(&mut self.loads_at, Instant::now()).elapsed();
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        let mut partitions: BTreeMap<PartitionId, u64> = BTreeMap::new();
        let (mut own_us, mut commands_us) = (0, 0);
        for running in running.values_mut() {
            let (busy_us, instances) = (running.take_busy_us(), running.instances() as u64);
            let load = ppm(busy_us, took_us.saturating_mul(instances.max(1)));
            let known = partitions.entry(running.partition()).or_default();
            *known = load.max(*known);
            *(if running.is_command { &mut commands_us } else { &mut own_us }) += busy_us;
        }
        // A handler that awaits counts as busy but uses no CPU, so cap the sum at the CPU time.
        let all_us = own_us.min(self.cpu.take()) + commands_us;
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        let mut loads: Vec<_> =
            partitions.into_iter().map(|(id, load)| (LoadId::Partition(id), load)).collect();
        let own = LoadId::Worker(self.own.worker.clone());
        loads.push((own, ppm(all_us, took_us.saturating_mul(cores))));
        loads.extend(self.connection_loads());
        for loads in loads.chunks(REPORTED_MAX) {
            let report = self.client.report_loads(self.own.session, loads.to_vec());
            tokio::spawn(async move {
                if let Err(error) = report.await {
                    tracing::debug!(%error, "cannot report loads");
                }
            });
        }
        self.report_throughput(running);
    }

    fn report_throughput(&mut self, running: &BTreeMap<ProcessName, Running>) {
        let stats = self.flow.with(|flow| flow.process_stats().collect::<Vec<_>>());
        let sample = |stats: ProcessStats| {
            let running = running.get(&stats.name)?;
            Some((stats.name.clone(), running.sample(stats)))
        };
        let samples = stats.into_iter().filter_map(sample).collect();
        let mut news = self.measured.take(Instant::now(), samples).into_iter().peekable();
        while news.peek().is_some() {
            let mut processes = 0;
            let next = std::iter::from_fn(|| {
                news.next_if(|(_, seen)| {
                    let is_first = processes == 0;
                    processes += seen.processes.len();
                    is_first || processes <= REPORTED_MAX
                })
            });
            let report = self.client.report_throughput(self.own.session, next.collect());
            tokio::spawn(async move {
                if let Err(error) = report.await {
                    tracing::debug!(%error, "cannot report the throughput of processes");
                }
            });
        }
    }

    /// Returns the window utilization of the connections between different partitions, in ppm.
    fn connection_loads(&self) -> Vec<(LoadId, u64)> {
        let connections = self.flow.with(|flow| flow.connection_stats());
        let across = connections.into_iter().filter(|(name, _)| name.from != name.to);
        let load = |(name, stats): (WindowName, ConnectionStats)| {
            let WindowName { network, from, to } = name;
            let taken = ppm(stats.unfinished, stats.messages_max.max(1));
            (LoadId::Connection(ConnectionId { network, from, to }), taken)
        };
        across.map(load).collect()
    }
}

fn ppm(part: u64, whole: u64) -> u64 {
    let ppm = u128::from(part) * 1_000_000 / u128::from(whole.max(1));
    u64::try_from(ppm).unwrap_or(u64::MAX).min(1_000_000)
}
