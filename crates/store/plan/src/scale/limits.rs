//! Applies limits to a rule's recommendation: bounds, scale-down stabilization and the scale-up
//! limit.
//!
//! Invariants: the process's bounds override everything else. Stabilization only raises the result,
//! and never above the current parallelism; the scale-up limit only lowers it, and never below the
//! current parallelism.

use quorate_core::Parallelism;

use super::{
    decision::Limit,
    history::{PastParallelism, ProcessHistory, add_high, add_low, forget},
    policy::ScalePolicy,
};

/// A recommended parallelism, and the limits that have changed it so far.
#[derive(Debug)]
pub(super) struct Recommendation {
    pub(super) wanted: u32,
    pub(super) limits: Vec<Limit>,
}

impl Recommendation {
    pub(super) fn new(wanted: u32) -> Self {
        Self { wanted, limits: Vec::new() }
    }

    /// Clamps to the process's bounds.
    pub(super) fn bound(&mut self, bounds: Parallelism) {
        if self.wanted < bounds.min {
            self.set(bounds.min, Limit::Least { min: bounds.min });
        } else if self.wanted > bounds.max {
            self.set(bounds.max, Limit::Most { max: bounds.max });
        }
    }

    /// Records the current recommendation, and prevents scaling down below the highest one in the
    /// window.
    pub(super) fn stabilise(
        &mut self,
        policy: &ScalePolicy,
        history: &mut ProcessHistory,
        now: PastParallelism,
    ) {
        let past = &mut history.recommended;
        forget(past, now.time_ms, policy.down_stabilisation_ms);
        if policy.down_stabilisation_ms == 0 {
            return;
        }
        add_high(past, PastParallelism { parallelism: self.wanted, ..now });
        let highest = past.first().map_or(self.wanted, |one| one.parallelism);
        let at = highest.min(now.parallelism);
        if self.wanted < at {
            let holds = past.iter().rfind(|one| one.parallelism >= at);
            let since_ms = holds.map_or(now.time_ms, |one| one.time_ms);
            let until_ms = since_ms.saturating_add(policy.down_stabilisation_ms);
            self.set(at, Limit::HeldByStabilisation { at, until_ms });
        }
    }

    /// Records the current parallelism, and applies the scale-up limit.
    pub(super) fn apply_up_limit(
        &mut self,
        policy: &ScalePolicy,
        history: &mut ProcessHistory,
        now: PastParallelism,
    ) {
        let past = &mut history.ran;
        let Some(up) = policy.up_limit else {
            past.clear();
            return;
        };
        forget(past, now.time_ms, up.period_ms);
        add_low(past, now);
        let lowest = past.first().map_or(now.parallelism, |one| one.parallelism);
        let to = up.most(lowest).max(now.parallelism);
        if self.wanted > to {
            self.set(to, Limit::UpLimit { to });
        }
    }

    fn set(&mut self, wanted: u32, limit: Limit) {
        self.wanted = wanted;
        if self.limits.last() != Some(&limit) {
            self.limits.push(limit);
        }
    }
}
