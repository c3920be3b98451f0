//! Correctness checks for benchmarks: the revisions of writes, and the events that watchers
//! received.
//!
//! Pure functions. Each check returns the number of violations, so 0 means correct.

use quorate_core::Revision;

/// Counts the revisions that are 0 or duplicate another. Sorts `revisions` in place.
pub(crate) fn count_duplicates(revisions: &mut [Revision]) -> u64 {
    revisions.sort_unstable();
    let zeros = revisions.iter().take_while(|revision| revision.get() == 0).count();
    let repeats = revisions[zeros..].windows(2).filter(|pair| pair[0] == pair[1]).count();
    (zeros + repeats) as u64
}

/// The history that one watcher received, as a fingerprint of the ordered (revision, sequence)
/// pairs, so that a million deliveries to a thousand watchers need not be stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DeliveryHistory {
    /// The number of deliveries.
    pub(crate) count: u64,
    /// Deliveries whose revision did not increase, or whose value differed from the one written.
    pub(crate) wrong: u64,
    last: Revision,
    fingerprint: u64,
}

impl DeliveryHistory {
    /// Records a delivery. `sequence` is `None` if the value is not one that was written.
    pub(crate) fn record(&mut self, revision: Revision, sequence: Option<u64>) {
        if revision <= self.last || sequence.is_none() {
            self.wrong += 1;
        }
        self.last = revision;
        self.count += 1;
        for word in [revision.get(), sequence.unwrap_or(u64::MAX)] {
            // FNV-1a over words, with a rotation so that high bits count too.
            self.fingerprint =
                (self.fingerprint ^ word).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
        }
    }

    /// Builds the expected history from the `(revision, sequence)` pairs of acknowledged writes.
    pub(crate) fn of(mut writes: Vec<(Revision, u64)>) -> Self {
        writes.sort_unstable();
        let mut history = Self::default();
        writes
            .into_iter()
            .for_each(|(revision, sequence)| history.record(revision, Some(sequence)));
        history
    }

    /// Counts how `received` deviates from this history: missing, extra and invalid deliveries, or
    /// 1 if only the fingerprints differ.
    pub(crate) fn violations(&self, received: &Self) -> u64 {
        let counted = self.count.abs_diff(received.count) + received.wrong;
        if counted == 0 && self.fingerprint != received.fingerprint { 1 } else { counted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revisions(numbers: &[u64]) -> Vec<Revision> {
        numbers.iter().copied().map(Revision).collect()
    }

    fn received(deliveries: &[(u64, Option<u64>)]) -> DeliveryHistory {
        let mut history = DeliveryHistory::default();
        deliveries.iter().for_each(|&(revision, seq)| history.record(Revision(revision), seq));
        history
    }

    #[test]
    fn repeated_revisions_are_counted() {
        assert_eq!(count_duplicates(&mut revisions(&[])), 0);
        assert_eq!(count_duplicates(&mut revisions(&[3, 1, 2])), 0);
        assert_eq!(count_duplicates(&mut revisions(&[3, 1, 3, 2, 3])), 2);
        assert_eq!(count_duplicates(&mut revisions(&[0, 1, 0])), 2);
    }

    #[test]
    fn a_true_story_has_no_violations() {
        let truth = DeliveryHistory::of(vec![(Revision(5), 0), (Revision(2), 1), (Revision(9), 2)]);
        assert_eq!(truth.violations(&received(&[(2, Some(1)), (5, Some(0)), (9, Some(2))])), 0);
    }

    #[test]
    fn every_lie_is_noticed() {
        let truth = DeliveryHistory::of(vec![(Revision(2), 1), (Revision(5), 0), (Revision(9), 2)]);
        let lies: [&[(u64, Option<u64>)]; 6] = [
            &[(2, Some(1)), (5, Some(0))], // a gap at the end
            &[(2, Some(1)), (9, Some(2))], // a gap in the middle
            &[(2, Some(1)), (2, Some(1)), (5, Some(0)), (9, Some(2))], // a repeat
            &[(2, Some(1)), (9, Some(2)), (5, Some(0))], // out of order
            &[(2, Some(0)), (5, Some(1)), (9, Some(2))], // values swapped
            &[(2, Some(1)), (5, None), (9, Some(2))], // a damaged value
        ];
        for lie in lies {
            assert!(truth.violations(&received(lie)) > 0, "{lie:?}");
        }
    }
}
