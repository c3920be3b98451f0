//! Computes the recent throughput of a worker's processes from monotonic counters.
//!
//! Invariant: a process's report covers an interval in which it ran here with a constant number of
//! instances.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use quorate_core::{EdgeThroughput, Name, PartitionId, ProcessThroughput, Throughput};
use tokio::time::Instant;

use crate::flow::{ProcessName, ProcessStats};

/// The length of the sliding window, in sampling intervals. Shorter until a process has run that
/// long.
const WINDOW_SAMPLES: u32 = 5;
/// An unchanged throughput is reported again after this time: a lost coordinator may not have
/// written it.
const AGAIN_AFTER: Duration = Duration::from_secs(30);
/// Caps estimated demand at this multiple of the accepted messages: a source under backpressure
/// cannot know the real demand.
const DEMAND_FACTOR_MAX: u64 = 2;

/// The recent samples of each process, and the last report of each partition.
#[derive(Debug)]
pub(super) struct ThroughputTracker {
    span: Duration,
    samples: BTreeMap<ProcessName, VecDeque<(Instant, Sample)>>,
    reported: BTreeMap<PartitionId, LastReport>,
}

/// The last report of a partition.
#[derive(Debug)]
struct LastReport {
    seen: Arc<Throughput>,
    at: Instant,
    /// Whether it was sent twice: a coordinator drops reports that arrive before it knows the
    /// partition's current state.
    is_repeated: bool,
}

/// A snapshot of a process's counters.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) partition: PartitionId,
    pub(super) instances: u32,
    /// The total busy time of the instances.
    pub(super) busy_us: u64,
    /// The total time blocked by backpressure. `None` unless the process is a source.
    pub(super) held_us: Option<u64>,
    pub(super) stats: ProcessStats,
}

impl Sample {
    fn done(&self) -> u64 {
        self.stats.handled + self.stats.failed
    }
}

impl ThroughputTracker {
    /// Creates a tracker for processes that are sampled at the interval `every`.
    pub(super) fn new(every: Duration) -> Self {
        Self { span: every * WINDOW_SAMPLES, samples: BTreeMap::new(), reported: BTreeMap::new() }
    }

    /// Records a sample of every running process. Returns the partitions that are due to be
    /// reported.
    pub(super) fn take(
        &mut self,
        now: Instant,
        running: BTreeMap<ProcessName, Sample>,
    ) -> Vec<(PartitionId, Arc<Throughput>)> {
        self.samples.retain(|name, _| running.contains_key(name));
        let mut partitions: BTreeMap<PartitionId, Throughput> = BTreeMap::new();
        for (name, sample) in running {
            let partition = sample.partition.clone();
            let samples = self.samples.entry(name.clone()).or_default();
            if let Some(seen) = add(samples, self.span, (now, sample), &name.process) {
                partitions.entry(partition).or_default().processes.push(seen);
            }
        }
        self.reported.retain(|id, _| partitions.contains_key(id));
        let mut news = Vec::new();
        for (id, seen) in partitions {
            let same = self.reported.get(&id).filter(|reported| !seen.differs_from(&reported.seen));
            let is_known =
                same.is_some_and(|it| it.is_repeated && now.duration_since(it.at) < AGAIN_AFTER);
            if !is_known {
                let (seen, is_repeated) = (Arc::new(seen), same.is_some());
                self.reported
                    .insert(id.clone(), LastReport { seen: seen.clone(), at: now, is_repeated });
                news.push((id, seen));
            }
        }
        news
    }
}

/// Adds a sample, and drops those that are too old or from another run or configuration. Returns
/// the throughput since the oldest remaining one.
fn add(
    samples: &mut VecDeque<(Instant, Sample)>,
    span: Duration,
    (now, sample): (Instant, Sample),
    process: &Name,
) -> Option<ProcessThroughput> {
    let continues = |(_, before): &(Instant, Sample)| {
        let is_same =
            (&before.partition, before.instances) == (&sample.partition, sample.instances);
        is_same
            && before.done() <= sample.done()
            && before.busy_us <= sample.busy_us
            && before.stats.arrived <= sample.stats.arrived
    };
    if !samples.back().is_some_and(continues) {
        samples.clear();
    }
    while samples.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= span) {
        samples.pop_front();
    }
    samples.push_back((now, sample));
    let ((began, first), (_, last)) = (samples.front()?, samples.back()?);
    let interval = now.duration_since(*began);
    let interval_us = u64::try_from(interval.as_micros()).unwrap_or(u64::MAX);
    if interval_us < 1_000 {
        return None;
    }
    let handled = last.done() - first.done();
    let sent = last.stats.sent.iter().map(|edge| {
        let before = first.stats.sent.iter().find(|it| it.to == edge.to);
        let since = |now: u64, before: Option<u64>| now.saturating_sub(before.unwrap_or(0));
        EdgeThroughput {
            messages: since(edge.messages, before.map(|it| it.messages)),
            bytes: since(edge.bytes, before.map(|it| it.bytes)),
            ..edge.clone()
        }
    });
    Some(ProcessThroughput {
        process: process.clone(),
        instances: last.instances,
        interval_ms: interval_us / 1_000,
        busy_us: last.busy_us - first.busy_us,
        handled,
        arrived: match (first.held_us, last.held_us) {
            (Some(before), Some(now)) => offered(handled, now.saturating_sub(before), interval_us),
            // The backlog counts as additional demand.
            _ => {
                let arrived = last.stats.arrived - first.stats.arrived;
                arrived.saturating_add(last.stats.waiting.min(arrived * (DEMAND_FACTOR_MAX - 1)))
            }
        },
        waiting: last.stats.waiting,
        sent: sent.collect(),
    })
}

/// Estimates how many messages a source would have submitted without backpressure.
fn offered(handled: u64, held_us: u64, interval_us: u64) -> u64 {
    let free_us = interval_us.saturating_sub(held_us).max(interval_us / DEMAND_FACTOR_MAX).max(1);
    let offered = u128::from(handled) * u128::from(interval_us) / u128::from(free_us);
    let offered = u64::try_from(offered).unwrap_or(u64::MAX);
    // A mostly blocked source has demand even if it submitted nothing.
    offered.max(u64::from(held_us > interval_us / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    /// A process that has handled so many messages, each in a millisecond, and sent as many.
    fn sample(handled: u64, instances: u32, held_us: Option<u64>) -> BTreeMap<ProcessName, Sample> {
        let full = ProcessName { network: name("net"), process: name("a") };
        let edge = EdgeThroughput {
            to: name("b"),
            messages: handled,
            bytes: 10 * handled,
            unfinished: 0,
            oldest_ms: 0,
            is_full: false,
        };
        let stats = ProcessStats {
            name: full.clone(),
            handled,
            failed: 0,
            waiting: 0,
            arrived: 0,
            sent: vec![edge],
        };
        let partition = PartitionId::new(name("net"), 0);
        let busy_us = 1_000 * handled;
        [(full, Sample { partition, instances, busy_us, held_us, stats })].into()
    }

    #[test]
    fn what_is_told_is_of_one_interval() {
        let (mut measured, began) =
            (ThroughputTracker::new(Duration::from_secs(2)), Instant::now());
        let mut at =
            |second: u64, running| measured.take(began + Duration::from_secs(second), running);
        assert_eq!(at(0, sample(1_000, 1, None)), [], "one look shows no rate");
        let seen = at(2, sample(1_200, 1, None)).remove(0).1;
        let process = &seen.processes[0];
        assert_eq!(
            (process.interval_ms, process.handled, process.load_ppm()),
            (2_000, 200, 100_000)
        );
        assert_eq!((process.sent[0].messages, process.sent[0].bytes), (200, 2_000));
        assert_eq!(at(4, sample(1_400, 1, None)).len(), 1, "told twice");
        assert_eq!(at(6, sample(1_600, 1, None)), [], "as before");
        assert_eq!(at(40, sample(5_000, 1, None)).len(), 1, "told again");
        assert_eq!(at(42, sample(5_200, 2, None)), [], "another number of instances begins anew");
        let seen = at(44, sample(9_200, 2, None)).remove(0).1;
        assert_eq!((seen.processes[0].instances, seen.processes[0].handled), (2, 4_000));
        assert_eq!(at(46, BTreeMap::new()), []);
        assert_eq!(at(48, sample(9_400, 2, None)), [], "it was gone meanwhile");
    }

    #[test]
    fn a_restart_before_any_message_was_handled_begins_a_new_interval() {
        let (mut tracker, began) = (ThroughputTracker::new(Duration::from_secs(2)), Instant::now());
        let mut waiting = sample(0, 1, None);
        waiting.values_mut().for_each(|it| it.stats.arrived = 3);
        assert_eq!(tracker.take(began, waiting), []);
        assert_eq!(tracker.take(began + Duration::from_secs(2), sample(0, 1, None)), []);
    }

    #[test]
    fn a_source_that_waits_has_more() {
        assert_eq!(offered(100, 0, 1_000_000), 100);
        assert_eq!(offered(100, 200_000, 1_000_000), 125);
        assert_eq!(offered(100, 999_999, 1_000_000), 200);
        assert_eq!(offered(0, 1_000_000, 1_000_000), 1);
        assert_eq!(offered(0, 0, 1_000_000), 0);
    }
}
