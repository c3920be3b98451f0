//! The scaling policy, with its defaults and validation.
//!
//! Invariant: a policy that [`ScalePolicy::check`] accepts causes no division by zero, and lets
//! every process eventually grow to what it needs.

/// 100%, in parts per million.
pub(super) const WHOLE_PPM: u32 = 1_000_000;

/// How the processes of a network are scaled. The default is the default rule with every option
/// at its default; [`ScalePolicy::rule_only`] has no options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScalePolicy {
    /// The target load, in parts per million of capacity: 1 to 1,000,000. Default 700,000.
    pub target_ppm: u32,
    /// The observation window, in milliseconds: at least 1. Default 30,000.
    pub window_ms: u64,
    /// The rule that computes parallelism. Default [`ScaleRule::Load`].
    pub rule: ScaleRule,
    /// How far the load may pass a threshold before anything changes, in parts per million of the
    /// threshold: less than 1,000,000; 0 disables it. Default 100,000.
    pub tolerance_ppm: u32,
    /// The scale-down stabilization window: how long a recommendation keeps parallelism from
    /// dropping below it, in milliseconds; 0 disables it. Default 300,000.
    pub down_stabilisation_ms: u64,
    /// The scale-up rate limit; unlimited if absent. Default [`UpLimit::default`].
    pub up_limit: Option<UpLimit>,
}

/// The rule that computes parallelism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScaleRule {
    /// The default rule: scales up in proportion to the load when it is above the target, and
    /// halves below half of the target. The load of a saturated process hides its true demand, so
    /// this may take several rounds.
    Load,
    /// Computes parallelism in one round from the true processing rate of an instance and the
    /// network's offered load. A process with unknown rates is scaled by [`ScaleRule::Load`].
    TrueRate {
        /// How processes on cycles are handled.
        cycles: Cycles,
    },
}

/// How [`ScaleRule::TrueRate`] handles cycles, which have no topological order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cycles {
    /// A strongly connected component is treated as one process, whose members keep their
    /// proportions.
    Condense,
    /// A cycle's members are scaled by [`ScaleRule::Load`], and downstream processes for what the
    /// cycle sends now.
    FallBack,
}

/// The scale-up rate limit. Parallelism can reach at most the larger of `lowest * times` and
/// `lowest + plus`, where `lowest` is its minimum over the last period. The default allows doubling
/// or 4 more instances per 15 seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpLimit {
    /// The growth factor: at least 1, and at least 2 when `plus` is 0.
    pub times: u32,
    /// The growth in instances.
    pub plus: u32,
    /// The period, in milliseconds: at least 1.
    pub period_ms: u64,
}

/// A validation error of a scaling policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{field} must be {rule}")]
pub struct InvalidScalePolicy {
    /// The path of the invalid field, such as `up_limit.times`.
    pub field: &'static str,
    /// The requirement that the field violates.
    pub rule: &'static str,
}

impl Default for ScalePolicy {
    fn default() -> Self {
        Self {
            tolerance_ppm: 100_000,
            down_stabilisation_ms: 300_000,
            up_limit: Some(UpLimit::default()),
            ..Self::rule_only()
        }
    }
}

impl Default for UpLimit {
    fn default() -> Self {
        Self { times: 2, plus: 4, period_ms: 15_000 }
    }
}

impl ScalePolicy {
    /// Returns the default rule at the default target, without tolerance, scale-down stabilization
    /// or scale-up limit.
    #[must_use]
    pub fn rule_only() -> Self {
        Self {
            target_ppm: 700_000,
            window_ms: 30_000,
            rule: ScaleRule::Load,
            tolerance_ppm: 0,
            down_stabilisation_ms: 0,
            up_limit: None,
        }
    }

    /// Checks all fields.
    ///
    /// # Errors
    /// [`InvalidScalePolicy`] with the first field that breaks its rule.
    pub fn check(&self) -> Result<(), InvalidScalePolicy> {
        let rule = |holds: bool, field, rule| {
            if holds { Ok(()) } else { Err(InvalidScalePolicy { field, rule }) }
        };
        let target = (1..=WHOLE_PPM).contains(&self.target_ppm);
        rule(target, "target_ppm", "from 1 to 1000000")?;
        rule(self.window_ms > 0, "window_ms", "at least 1")?;
        rule(self.tolerance_ppm < WHOLE_PPM, "tolerance_ppm", "less than 1000000")?;
        let Some(up) = self.up_limit else { return Ok(()) };
        rule(up.times > 0, "up_limit.times", "at least 1")?;
        rule(up.times > 1 || up.plus > 0, "up_limit.times", "at least 2 when up_limit.plus is 0")?;
        rule(up.period_ms > 0, "up_limit.period_ms", "at least 1")
    }
}

impl UpLimit {
    /// Returns the highest allowed parallelism, given the `lowest` one in the period.
    pub(super) fn most(self, lowest: u32) -> u32 {
        lowest.saturating_mul(self.times).max(lowest.saturating_add(self.plus))
    }
}
