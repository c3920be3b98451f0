//! When the values of a process expire. Pure: the caller supplies the time.
//!
//! A value is stored without a time, so that it stays plain and costs one write. Instead, time is cut into *steps* of 1% of
//! the time to live, and each commit that saves a value also overwrites the entry of its step. That entry's first and last
//! revision then enclose the revisions of all values that were saved in the step, which dates them after a restart.
//!
//! A value counts as saved at the end of its step, in memory too, so that a restart does not move its deadline.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use bytes::Bytes;

const STEPS_PER_TTL: u64 = 100;

/// The stored entry of a step.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) end_ms: u64,
    pub(super) created: u64,
    pub(super) modified: u64,
}

/// The expiry index of a process's values.
#[derive(Debug)]
pub(super) struct Expiry {
    ttl_ms: u64,
    /// The end of the step in which each key was saved.
    saved_ms: HashMap<Bytes, u64>,
    /// `saved_ms` ordered by time, without the keys whose deletion is queued.
    by_time: BTreeSet<(u64, Bytes)>,
    /// The ends of the steps that have an entry.
    steps: BTreeSet<u64>,
}

impl Expiry {
    pub(super) fn new(ttl: Duration) -> Self {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        Self { ttl_ms, saved_ms: HashMap::new(), by_time: BTreeSet::new(), steps: BTreeSet::new() }
    }

    /// Dates stored values by their revisions. Some may be newer than every step, since they were saved without a time to
    /// live or by a worker of 0.1. They count as saved now, and the result is the step that must be stored for them.
    pub(super) fn load<'a>(
        &mut self,
        steps: &[Step],
        values: impl Iterator<Item = (&'a Bytes, u64)>,
        now_ms: u64,
    ) -> Option<u64> {
        self.steps.extend(steps.iter().map(|step| step.end_ms));
        let (mut dates, mut missing, current) = (HashMap::new(), None, self.end_of_step(now_ms));
        for (key, revision) in values {
            let date = *dates.entry(revision).or_insert_with(|| date(steps, revision));
            // A later date comes from a clock that was ahead, or from a longer time to live.
            self.replace(key, Some(date.unwrap_or(current).min(current)));
            if date.is_none() {
                missing = Some(self.step_at(now_ms));
            }
        }
        missing
    }

    /// Returns the end of the current step, whose entry the caller must store.
    pub(super) fn step_at(&mut self, now_ms: u64) -> u64 {
        let end_ms = self.end_of_step(now_ms);
        self.steps.insert(end_ms);
        end_ms
    }

    /// Sets or removes the time at which a key was saved, and returns the previous one.
    pub(super) fn replace(&mut self, key: &Bytes, saved_ms: Option<u64>) -> Option<u64> {
        let previous = self.saved_ms.get(key).copied();
        if previous == saved_ms {
            return previous;
        }
        // Copy the key: it is a slice that would keep its whole frame alive.
        let known = self.saved_ms.remove_entry(key);
        let key = known.map_or_else(|| Bytes::copy_from_slice(key), |(key, _)| key);
        if let Some(previous) = previous {
            self.by_time.remove(&(previous, key.clone()));
        }
        if let Some(saved_ms) = saved_ms {
            self.saved_ms.insert(key.clone(), saved_ms);
            self.by_time.insert((saved_ms, key));
        }
        previous
    }

    pub(super) fn is_expired(&self, key: &Bytes, now_ms: u64) -> bool {
        self.saved_ms.get(key).is_some_and(|it| self.deadline(*it) <= now_ms)
    }

    /// Returns when the next value expires.
    pub(super) fn next_ms(&self) -> Option<u64> {
        self.by_time.first().map(|(saved_ms, _)| self.deadline(*saved_ms))
    }

    /// Takes an expired key to be deleted. It stays expired until it is saved again, even if the clock is set back.
    pub(super) fn take_expired(&mut self, now_ms: u64) -> Option<Bytes> {
        self.next_ms().filter(|it| *it <= now_ms)?;
        let (_, key) = self.by_time.pop_first()?;
        self.saved_ms.insert(key.clone(), 0);
        Some(key)
    }

    /// Takes the steps whose entries can be deleted. The last expired one stays: it dates all older values, of which other
    /// shards may still have some.
    pub(super) fn take_old_steps(&mut self, now_ms: u64) -> BTreeSet<u64> {
        let last = self.steps.range(..=now_ms.saturating_sub(self.ttl_ms)).next_back();
        let kept = self.steps.split_off(&last.copied().unwrap_or(0));
        std::mem::replace(&mut self.steps, kept)
    }

    fn end_of_step(&self, now_ms: u64) -> u64 {
        now_ms.next_multiple_of((self.ttl_ms / STEPS_PER_TTL).max(1))
    }

    fn deadline(&self, saved_ms: u64) -> u64 {
        saved_ms.saturating_add(self.ttl_ms)
    }
}

/// Returns the latest time at which the value with this revision can have been saved. Steps overlap
/// if instances commit concurrently.
fn date(steps: &[Step], revision: u64) -> Option<u64> {
    let enclosing = steps.iter().filter(|it| (it.created..=it.modified).contains(&revision));
    let next = || steps.iter().filter(|it| it.created > revision).min_by_key(|it| it.created);
    enclosing.max_by_key(|it| it.end_ms).or_else(next).map(|it| it.end_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(10);

    fn expired(expiry: &mut Expiry, now_ms: u64) -> Vec<Bytes> {
        std::iter::from_fn(|| expiry.take_expired(now_ms)).collect()
    }

    #[test]
    fn a_value_expires_after_its_last_save_and_a_clock_that_is_set_back_does_not_revive_it() {
        let (mut expiry, key) = (Expiry::new(TTL), Bytes::from("k"));
        for now_ms in [1_001, 5_001] {
            let step = expiry.step_at(now_ms);
            expiry.replace(&key, Some(step));
        }
        assert!(!expiry.is_expired(&key, 15_099) && expired(&mut expiry, 15_099).is_empty());
        assert!(expiry.is_expired(&key, 15_100));
        assert_eq!(expired(&mut expiry, 15_100), ["k"]);
        assert!(expiry.is_expired(&key, 12_000));
        expiry.replace(&key, Some(16_000));
        assert!(!expiry.is_expired(&key, 16_000), "its queued deletion is stale");
        assert_eq!(expiry.next_ms(), Some(26_000));
    }

    #[test]
    fn stored_values_are_dated_by_their_revisions() {
        let step = |end_ms, created, modified| Step { end_ms, created, modified };
        // The last one is a commit that was delayed.
        let steps = [step(1_000, 10, 20), step(2_000, 30, 40), step(500, 35, 35)];
        let values = [("older", 5), ("first", 20), ("between", 25), ("second", 35), ("newer", 41)];
        let (mut expiry, values) =
            (Expiry::new(TTL), values.map(|(key, at)| (Bytes::from(key), at)));
        let values = values.iter().map(|(key, at)| (key, *at));
        assert_eq!(expiry.load(&steps, values, 50_001), Some(50_100));
        assert_eq!(expired(&mut expiry, 11_000), ["first", "older"]);
        assert_eq!(expired(&mut expiry, 60_099), ["between", "second"]);
        assert_eq!(expiry.take_old_steps(60_099), [500, 1_000].into());
        assert_eq!(expired(&mut expiry, 60_100), ["newer"]);
    }
}
