//! Decides how much of the log before the checkpoint is kept for members that lag. Does no IO.
//!
//! - For a member that is away, the log is kept up to a limit in entries and one in bytes.
//! - For a member that is receiving entries, only the limit in bytes applies.
//! - For one that receives a checkpoint, that limit grows by the bytes that it has been sent. If its link carries the
//!   writes, the log grows by less, so it finds every entry after its checkpoint. If not, it soon exceeds the limit.
//!
//! Invariant: no member costs more log than the limit in bytes plus one checkpoint.

use std::collections::VecDeque;

/// What the other members need, and what this one can afford. Positions are log indexes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand<'a> {
    /// The last entry in the checkpoint.
    pub(super) covered: u64,
    /// The last entry that is purged, or about to be.
    pub(super) purged: u64,
    /// The last entry that all other members have confirmed.
    pub(super) confirmed: u64,
    pub(super) receivers: &'a [Receiver],
    pub(super) kept_entries: u64,
    pub(super) kept_bytes: u64,
    /// The smallest purge that is worthwhile while the limit in bytes holds.
    pub(super) batch_entries: u64,
}

/// A member to which this leader is replicating.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receiver {
    /// It needs the entries after this one.
    pub(super) position: u64,
    /// How far it may exceed the limit in bytes.
    pub(super) credit_bytes: u64,
}

/// Relates log indexes to bytes.
#[derive(Debug, Default)]
pub(super) struct Retention {
    /// Oldest first, from the last purge on.
    marks: VecDeque<Mark>,
}

#[derive(Debug, Clone, Copy)]
struct Mark {
    index: u64,
    applied_bytes: u64,
}

impl Retention {
    /// Records that this process had applied `applied_bytes` after the entry at `index`.
    pub(super) fn mark(&mut self, index: u64, applied_bytes: u64) {
        if self.marks.back().is_none_or(|last| last.index < index) {
            self.marks.push_back(Mark { index, applied_bytes });
        }
    }

    /// Returns the entry up to which to purge the log now, if any.
    pub(super) fn purge(&mut self, demand: Demand<'_>) -> Option<u64> {
        let Demand { covered, purged, kept_bytes, .. } = demand;
        self.marks.drain(..self.marks.partition_point(|mark| mark.index <= purged));

        let expired = self.expired(kept_bytes);
        let beyond_kept = covered.saturating_sub(demand.kept_entries);
        let unneeded = demand.confirmed.max(beyond_kept).max(expired).min(covered);

        let can_catch_up = |it: &&Receiver| {
            it.position >= purged.max(self.expired(kept_bytes.saturating_add(it.credit_bytes)))
        };
        let held = demand.receivers.iter().filter(can_catch_up).map(|it| it.position);
        let upto = held.fold(unneeded, u64::min);

        let is_batch = upto.saturating_sub(purged) >= demand.batch_entries;
        (upto > purged && (is_batch || upto == covered || expired > purged)).then_some(upto)
    }

    /// Returns the last entry that is known to be followed by more than `bytes`, or 0.
    fn expired(&self, bytes: u64) -> u64 {
        let end = self.marks.back().map_or(0, |last| last.applied_bytes);
        let count = self.marks.partition_point(|mark| end - mark.applied_bytes > bytes);
        count.checked_sub(1).map_or(0, |last| self.marks[last].index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The purge of a log of 100 entries of 10 bytes.
    fn purge(position: u64, credit_bytes: u64) -> Option<u64> {
        let mut retention = Retention::default();
        (1..=100).for_each(|index| retention.mark(index, 10 * index));
        retention.purge(Demand {
            covered: 95,
            purged: 10,
            confirmed: 0,
            receivers: &[Receiver { position, credit_bytes }],
            kept_entries: 5,
            kept_bytes: 300,
            batch_entries: 1,
        })
    }

    #[test]
    fn a_receiver_holds_the_log_within_the_bytes_and_its_credit() {
        assert_eq!(purge(70, 0), Some(70));
        assert_eq!(purge(50, 0), Some(90));
        assert_eq!(purge(50, 200), Some(50));
        assert_eq!(purge(10, 1_000), None);
        assert_eq!(purge(9, 1_000), Some(90), "it needs a checkpoint anyway");
    }
}
