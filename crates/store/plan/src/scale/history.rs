//! The scaler's state between rounds, as a value that the caller keeps.
//!
//! Invariants: only entries that can still matter are kept, in monotonic queues. Recommendations
//! are in time order and strictly decreasing, because a later one that is as high supersedes an
//! earlier one; the first is the maximum. Past parallelisms are strictly increasing, so the first
//! is the minimum. A process's history therefore has at most one entry of each kind per distinct
//! number of instances.

use std::collections::BTreeMap;

use quorate_core::Name;

/// Recent recommendations and parallelisms of all processes of a network. Starts empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScaleHistory {
    /// The time of the last round.
    pub(super) time_ms: u64,
    pub(super) of_process: BTreeMap<Name, ProcessHistory>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ProcessHistory {
    /// Sliding maximum of the recommendations in the scale-down stabilization window.
    pub(super) recommended: Vec<PastParallelism>,
    /// Sliding minimum of the parallelism in the period of the scale-up limit.
    pub(super) ran: Vec<PastParallelism>,
}

/// A number of instances at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PastParallelism {
    pub(super) time_ms: u64,
    pub(super) parallelism: u32,
}

impl ScaleHistory {
    /// Returns a process's history. For a new process, its current parallelism counts as a
    /// recommendation.
    pub(super) fn of(&self, process: &Name, now: PastParallelism) -> ProcessHistory {
        let first = || ProcessHistory { recommended: vec![now], ran: Vec::new() };
        self.of_process.get(process).cloned().unwrap_or_else(first)
    }
}

/// Pushes onto a monotonic queue whose first entry is the maximum.
pub(super) fn add_high(past: &mut Vec<PastParallelism>, now: PastParallelism) {
    let stays = past.partition_point(|one| one.parallelism > now.parallelism);
    past.truncate(stays);
    past.push(now);
}

/// Pushes onto a monotonic queue whose first entry is the minimum.
pub(super) fn add_low(past: &mut Vec<PastParallelism>, now: PastParallelism) {
    let stays = past.partition_point(|one| one.parallelism < now.parallelism);
    past.truncate(stays);
    past.push(now);
}

/// Drops the entries that are at least `span_ms` old.
pub(super) fn forget(past: &mut Vec<PastParallelism>, now_ms: u64, span_ms: u64) {
    let old = past.partition_point(|one| now_ms.saturating_sub(one.time_ms) >= span_ms);
    past.drain(..old);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_can_still_matter_is_kept() {
        let (mut high, mut low) = (Vec::new(), Vec::new());
        for time_ms in 0..1_000 {
            // 1, 2, 3, 1, 2, 3, ...
            let parallelism = u32::try_from(time_ms % 3 + 1).unwrap();
            add_high(&mut high, PastParallelism { time_ms, parallelism });
            add_low(&mut low, PastParallelism { time_ms, parallelism });
        }
        let entries = |past: &[PastParallelism]| -> Vec<_> {
            past.iter().map(|one| (one.time_ms, one.parallelism)).collect()
        };
        assert_eq!(entries(&high), [(998, 3), (999, 1)]);
        assert_eq!(entries(&low), [(999, 1)]);
        forget(&mut high, 1_000, 2);
        assert_eq!(entries(&high), [(999, 1)]);
        forget(&mut high, 1_000, 0);
        assert_eq!(entries(&high), []);
        for time_ms in 0..9 {
            add_high(&mut high, PastParallelism { time_ms, parallelism: 5 });
        }
        assert_eq!(entries(&high), [(8, 5)], "as high, and later");
    }
}
