//! Maps revisions to times, including revisions that key-value traffic has pushed out of the
//! history. Pure.
//!
//! Every member samples the revision and the time of the state. A compacted revision gets the time
//! of the first sample at or after it. Invariant: that is never too early, so a cooldown may grow
//! but never shrinks. A member that has just started uses the time of its oldest event for such
//! revisions.

use std::collections::VecDeque;

use quorate_core::{Revision, State};

/// The number of samples that are kept per cooldown.
const SAMPLES: u64 = 100;

/// Samples of (revision, time), used to date compacted revisions.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// Revisions with a time at which they existed, in the order of the revisions.
    samples: VecDeque<(Revision, u64)>,
}

impl Timeline {
    /// Takes a sample, and drops those that a cooldown of this length does not need.
    pub(super) fn sample(&mut self, state: &State, cooldown_ms: u64) {
        let (samples, now_ms) = (&mut self.samples, state.time_ms());
        if samples.is_empty() {
            samples.push_back(oldest(state));
        }
        if samples.back().is_some_and(|(revision, _)| *revision >= state.revision()) {
            return;
        }
        // Absolute, because the clock may have been set back.
        let age_ms = |sample: &(Revision, u64)| now_ms.abs_diff(sample.1);
        if samples.iter().nth_back(1).is_some_and(|it| age_ms(it) < cooldown_ms / SAMPLES) {
            samples.pop_back();
        }
        samples.push_back((state.revision(), now_ms));
        while samples.get(1).is_some_and(|it| age_ms(it) >= cooldown_ms) {
            samples.pop_front();
        }
    }

    /// Returns an upper bound on the time of a revision, in Unix milliseconds.
    pub(super) fn time_ms(&self, state: &State, revision: Revision) -> u64 {
        if let Some(event) = state.history().get(revision) {
            return event.time_ms;
        }
        let next = self.samples.partition_point(|(sampled, _)| *sampled < revision);
        self.samples.get(next).copied().unwrap_or_else(|| oldest(state)).1
    }
}

/// Returns the earliest revision whose time is in the state, with that time.
fn oldest(state: &State) -> (Revision, u64) {
    let event = state.history().get(state.history().oldest());
    event.map_or((state.revision(), state.time_ms()), |event| (event.revision, event.time_ms))
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Key, Record, Stamp, apply,
        fixtures::{empty_state, name, put},
    };

    use super::*;

    #[test]
    fn a_lost_revision_is_dated_closely_and_never_too_early() {
        const COOLDOWN_MS: u64 = 100_000;
        let (mut state, mut timeline) = (empty_state(), Timeline::default());
        let no_history = put(Key::setting(&name("history_bytes_max")), Record::Setting("0".into()));
        apply(&mut state, Stamp::at(100), &no_history);
        for revision in 2..=3_000_u64 {
            let write = put(Key::entry(revision.to_string()), Record::Entry("v".into()));
            apply(&mut state, Stamp::at(revision * 100), &write);
            timeline.sample(&state, COOLDOWN_MS);
        }
        assert_eq!(state.history().oldest(), Revision(3_000));
        assert!(timeline.samples.len() as u64 <= 2 * SAMPLES);
        let ended_ms = state.time_ms() - COOLDOWN_MS;
        for revision in 1..=3_000 {
            let (made_ms, dated_ms) =
                (revision * 100, timeline.time_ms(&state, Revision(revision)));
            let latest_ms = ended_ms.max(made_ms + COOLDOWN_MS / SAMPLES);
            assert!((made_ms..=latest_ms).contains(&dated_ms), "{revision}: {dated_ms}");
        }
    }
}
