//! The scaling rules for one process, before limits are applied.
//!
//! Invariant: products are computed in 128 bits, from factors that cannot overflow them; results
//! saturate at `u32::MAX`.

use super::{
    decision::{Fallback, Finding, MeasuredRates},
    observation::{Observation, mean_load_ppm},
    policy::{ScalePolicy, WHOLE_PPM},
    true_rate::Demand,
};

/// The result of a rule. `instances` is `None` if the rule has no recommendation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RuleResult {
    pub(super) finding: Finding,
    pub(super) fallback: Option<Fallback>,
    pub(super) instances: Option<u32>,
    pub(super) rates: Option<MeasuredRates>,
}

/// Applies the default rule, which considers only load.
pub(super) fn by_load(policy: &ScalePolicy, parallelism: u32, seen: &[Observation]) -> RuleResult {
    let Some(load_ppm) = mean_load_ppm(seen) else {
        let finding = Finding::NoObservation;
        return RuleResult { finding, fallback: None, instances: None, rates: None };
    };
    let target_ppm = policy.target_ppm;
    let (load, target) = (u128::from(load_ppm), u128::from(target_ppm));
    let (whole, tolerance) = (u128::from(WHOLE_PPM), u128::from(policy.tolerance_ppm));
    let (finding, instances) = if load * whole > target * (whole + tolerance) {
        let needed = (u128::from(parallelism) * load).div_ceil(target);
        (Finding::AboveTarget { load_ppm, target_ppm }, saturate(needed))
    } else if 2 * load * whole < target * (whole - tolerance) {
        (Finding::BelowHalf { load_ppm, target_ppm }, (parallelism / 2).max(1))
    } else if load > target || 2 * load < target {
        (Finding::WithinTolerance { load_ppm, target_ppm }, parallelism)
    } else {
        (Finding::OnTarget { load_ppm, target_ppm }, parallelism)
    };
    RuleResult { finding, fallback: None, instances: Some(instances), rates: None }
}

/// Applies the true-rate rule, or the default rule if the rates are unknown. Without observations
/// there is no recommendation.
pub(super) fn by_demand(
    policy: &ScalePolicy,
    parallelism: u32,
    seen: &[Observation],
    demand: &Demand,
) -> RuleResult {
    let (instances, load_ppm, rates) = match demand {
        Demand::Needs { instances, load_ppm, rates } => (*instances, *load_ppm, *rates),
        Demand::Unknown(fallback) => {
            let rule_result = by_load(policy, parallelism, seen);
            let fallback = rule_result.instances.map(|_| fallback.clone());
            return RuleResult { fallback, ..rule_result };
        }
    };
    let target_ppm = policy.target_ppm;
    let off = u128::from(load_ppm.abs_diff(u64::from(target_ppm))) * u128::from(WHOLE_PPM);
    let is_near = off <= u128::from(target_ppm) * u128::from(policy.tolerance_ppm);
    if is_near && instances != parallelism {
        let finding = Finding::WithinTolerance { load_ppm, target_ppm };
        return RuleResult { finding, fallback: None, instances: Some(parallelism), rates };
    }
    let finding = Finding::Rate { load_ppm, target_ppm };
    RuleResult { finding, fallback: None, instances: Some(instances), rates }
}

pub(super) fn saturate(count: u128) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
