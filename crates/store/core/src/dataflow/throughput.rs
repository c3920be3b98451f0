//! The throughput of a partition's processes, as measured by its owner.
//!
//! Invariants: counts cover one interval, in which the number of instances did not change; sums and
//! rates saturate. Must not know which decisions are based on them.

use serde::{Deserialize, Serialize};

use crate::{
    base::name::Name,
    store::record::{NetworkSpec, Partition, ProcessEdge},
};

/// The recent throughput of a partition's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throughput {
    /// The throughput of each process, sorted by id.
    pub processes: Vec<ProcessThroughput>,
}

/// The throughput of one process in one interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessThroughput {
    /// The process.
    pub process: Name,
    /// How many instances ran.
    pub instances: u32,
    /// The length of the interval in milliseconds.
    pub interval_ms: u64,
    /// The total busy time of all instances, in microseconds. Excludes time spent waiting.
    pub busy_us: u64,
    /// The number of messages handled, or submitted if the process is a source.
    pub handled: u64,
    /// The number of messages that arrived from outside the network, including those held back by
    /// backpressure.
    pub arrived: u64,
    /// The number of messages queued for the process.
    pub waiting: u64,
    /// The messages sent, sorted by receiver.
    pub sent: Vec<EdgeThroughput>,
}

/// The traffic from one process to another in the same interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeThroughput {
    /// The receiver.
    pub to: Name,
    /// The number of messages sent.
    pub messages: u64,
    /// The total size of those messages, in bytes.
    pub bytes: u64,
    /// The number of messages in flight.
    pub unfinished: u64,
    /// The age of the oldest message in flight, in milliseconds.
    pub oldest_ms: u64,
    /// Whether messages are blocked by backpressure.
    pub is_full: bool,
}

/// A count has changed significantly if it differs by more than 1/`SIGNIFICANT_DIVISOR` (20%) and by more than
/// `IGNORED_DIFFERENCE`.
const SIGNIFICANT_DIVISOR: u64 = 5;
/// The largest absolute difference of a count that is ignored.
const IGNORED_DIFFERENCE: u64 = 10;
/// The age in milliseconds below which the oldest message in flight is not worth reporting.
const OLD_MS: u64 = 1_000;
/// The smallest significant change in busy time, in parts per million.
const LOAD_MIN_PPM: u64 = 50_000;

impl Throughput {
    /// Returns whether this differs significantly from the `known` throughput.
    #[must_use]
    pub fn differs_from(&self, known: &Self) -> bool {
        self.processes.len() != known.processes.len()
            || self.processes.iter().zip(&known.processes).any(|(now, known)| now.differs(known))
    }

    /// Returns whether the report is valid for a partition: it names only the partition's processes
    /// and their outgoing edges, each once.
    #[must_use]
    pub fn fits(&self, partition: &Partition, spec: &NetworkSpec) -> bool {
        let has = |from: &Name, to: &Name| {
            let order = |edge: &ProcessEdge| (&edge.from, &edge.to).cmp(&(from, to));
            spec.connections.binary_search_by(order).is_ok()
        };
        let is_there = |it: &ProcessThroughput| {
            partition.processes.iter().any(|placed| placed.id == it.process)
                && it.sent.is_sorted_by(|a, b| a.to < b.to)
                && it.sent.iter().all(|sent| has(&it.process, &sent.to))
        };
        self.processes.is_sorted_by(|a, b| a.process < b.process)
            && self.processes.iter().all(is_there)
    }

    /// Returns the throughput of one process, if it is reported.
    #[must_use]
    pub fn process(&self, process: &Name) -> Option<&ProcessThroughput> {
        let at = self.processes.binary_search_by(|it| it.process.cmp(process)).ok()?;
        Some(&self.processes[at])
    }
}

impl ProcessThroughput {
    /// Returns the fraction of time that the instances were busy, in parts per million.
    #[must_use]
    pub fn load_ppm(&self) -> u64 {
        let time_us = u128::from(self.interval_ms) * 1_000 * u128::from(self.instances.max(1));
        saturate((u128::from(self.busy_us) * 1_000_000).checked_div(time_us).unwrap_or(0))
    }

    /// Converts a count in this interval to a rate, in thousandths per second.
    #[must_use]
    pub fn rate_milli(&self, count: u64) -> u64 {
        let interval = u128::from(self.interval_ms);
        saturate((u128::from(count) * 1_000_000).checked_div(interval).unwrap_or(0))
    }

    fn differs(&self, known: &Self) -> bool {
        let rates = |it: &Self| [it.handled, it.arrived].map(|count| it.rate_milli(count) / 100);
        let (load, known_load) = (self.load_ppm(), known.load_ppm());
        (&self.process, self.instances) != (&known.process, known.instances)
            || load.abs_diff(known_load) >= (known_load / SIGNIFICANT_DIVISOR).max(LOAD_MIN_PPM)
            || rates(self)
                .into_iter()
                .zip(rates(known))
                .any(|(now, known)| differs_significantly(now, known))
            || differs_significantly(self.waiting, known.waiting)
            || self.sent.len() != known.sent.len()
            || self.sent.iter().zip(&known.sent).any(|(now, before)| {
                let kilobytes = |it: &Self, count| it.rate_milli(count) / 1_000_000;
                now.differs(before)
                    || differs_significantly(
                        kilobytes(self, now.bytes),
                        kilobytes(known, before.bytes),
                    )
            })
    }
}

impl EdgeThroughput {
    fn differs(&self, known: &Self) -> bool {
        let old = |it: &Self| if it.oldest_ms < OLD_MS { 0 } else { it.oldest_ms };
        (&self.to, self.is_full) != (&known.to, known.is_full)
            || differs_significantly(old(self), old(known))
            || differs_significantly(self.unfinished, known.unfinished)
    }
}

fn differs_significantly(now: u64, known: u64) -> bool {
    now.abs_diff(known) > (known / SIGNIFICANT_DIVISOR).max(IGNORED_DIFFERENCE)
}

fn saturate(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::name;

    fn seen(handled: u64, busy_us: u64) -> Throughput {
        let sent = EdgeThroughput {
            to: name("b"),
            messages: handled,
            bytes: 0,
            unfinished: 0,
            oldest_ms: 0,
            is_full: false,
        };
        let process = ProcessThroughput {
            process: name("a"),
            instances: 2,
            interval_ms: 10_000,
            busy_us,
            handled,
            arrived: 0,
            waiting: 0,
            sent: vec![sent],
        };
        Throughput { processes: vec![process] }
    }

    #[test]
    fn only_what_changed_much_differs() {
        let known = seen(1_000, 4_000_000);
        assert_eq!(known.processes[0].load_ppm(), 200_000);
        assert_eq!(known.processes[0].rate_milli(1_000), 100_000);
        assert!(!seen(1_000, 4_000_000).differs_from(&known));
        assert!(!seen(1_199, 4_900_000).differs_from(&known));
        assert!(seen(1_210, 4_000_000).differs_from(&known));
        assert!(seen(1_000, 5_000_000).differs_from(&known));
        let mut full = known.clone();
        full.processes[0].sent[0].is_full = true;
        assert!(full.differs_from(&known));
        let mut old = known.clone();
        old.processes[0].sent[0].oldest_ms = OLD_MS - 1;
        assert!(!old.differs_from(&known));
        old.processes[0].sent[0].oldest_ms = OLD_MS;
        assert!(old.differs_from(&known));
    }
}
