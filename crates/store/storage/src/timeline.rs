//! When this coordinator applied which revisions, on its monotonic clock. No IO, and not stored.
//!
//! A client asks for it to learn which revision the cluster had at a past moment, such as the call that opened a watch.
//!
//! Invariants: a revision was applied no later than its recorded time. A revision is left out only if the next one that
//! is kept follows its predecessor closely, compared with its age.

use std::time::Duration;

use quorate_core::{Identity, Revision};
use tokio::time::Instant;

/// The number of revisions at which some are left out. That leaves about 700 at most, even after centuries.
const REVISIONS_MAX: usize = 1_024;
/// A gap that omits revisions is at most its age divided by this.
const AGE_PER_GAP: u32 = 8;

/// The revisions of one cluster, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    identity: Option<Identity>,
    applied: Vec<(Revision, Instant)>,
}

impl Timeline {
    /// Notes that the state has reached `revision`.
    pub(crate) fn record(&mut self, identity: Identity, revision: Revision, now: Instant) {
        if self.identity.replace(identity) != Some(identity) {
            self.applied.clear();
        }
        if self.applied.last().is_some_and(|(last, _)| *last == revision) {
            return;
        }

        if self.applied.len() >= REVISIONS_MAX {
            self.thin_out(now);
        }
        self.applied.push((revision, now));
    }

    /// Returns the revisions with their ages.
    pub(crate) fn ages(&self, now: Instant) -> Vec<(Revision, Duration)> {
        self.applied.iter().map(|(revision, at)| (*revision, now - *at)).collect()
    }

    fn thin_out(&mut self, now: Instant) {
        let mut kept: Vec<(Revision, Instant)> = Vec::with_capacity(REVISIONS_MAX);
        for &(revision, at) in &self.applied {
            if let [.., (_, before), _] = kept[..]
                && at - before <= (now - at) / AGE_PER_GAP
            {
                kept.pop();
            }
            kept.push((revision, at));
        }
        self.applied = kept;
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ClusterId, RestoreEpoch};

    use super::*;

    const IDENTITY: Identity =
        Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) };

    #[test]
    fn it_is_bounded_and_its_error_is_a_fraction_of_the_age() {
        const LAST: u64 = 100_000;
        for step_us in [0, 1, 1_000, 60_000_000] {
            let start = Instant::now();
            let time_of = |revision| start + Duration::from_micros(step_us * revision);
            let mut timeline = Timeline::default();
            for revision in 1..=LAST {
                timeline.record(IDENTITY, Revision(revision), time_of(revision));
                assert!(timeline.applied.len() <= REVISIONS_MAX);
            }

            let ages = timeline.ages(time_of(LAST));
            assert_eq!(ages[0].0, Revision(1));
            assert_eq!(ages.last(), Some(&(Revision(LAST), Duration::ZERO)));
            for pair in ages.windows(2) {
                let [(older, older_age), (newer, age)] = *pair else { unreachable!() };
                assert_eq!(age, time_of(LAST) - time_of(newer.get()));
                assert!(older.next() == newer || older_age - age <= age / AGE_PER_GAP);
            }
        }
    }

    #[test]
    fn a_revision_keeps_its_first_time_until_the_cluster_is_replaced() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut timeline = Timeline::default();
        timeline.record(IDENTITY, Revision(7), start);
        timeline.record(IDENTITY, Revision(7), start + second);
        assert_eq!(timeline.ages(start + second), [(Revision(7), second)]);

        let restored = Identity { restore_epoch: RestoreEpoch(1), ..IDENTITY };
        timeline.record(restored, Revision(3), start + second);
        assert_eq!(timeline.ages(start + second), [(Revision(3), Duration::ZERO)]);
    }
}
