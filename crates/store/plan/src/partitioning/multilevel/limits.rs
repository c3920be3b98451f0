//! The balance constraints: lower and upper load limits of each part.
//!
//! Invariant: `min <= target <= max`, for every part. All resources have the same scale, so one
//! limit applies to all: none may exceed `max`, and the largest should not be below `min`.
//! Within both limits, the standard deviation of the parts' loads, relative to their mean, is at
//! most the square root of the product of the two tolerances.

use crate::partitioning::{facts::COARSE_PPM, loads::targets};

/// 100%, in parts per million.
pub(super) const PPM: i64 = 1_000_000;

/// How far loads may deviate from their targets, in parts per million of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tolerance {
    /// The allowed deviation above the target.
    pub above_ppm: u32,
    /// The allowed deviation below the target.
    pub below_ppm: u32,
}

impl Default for Tolerance {
    /// Allows 5% above and 10% below, which bounds the standard deviation at 7.1%.
    fn default() -> Self {
        Self { above_ppm: 50_000, below_ppm: 100_000 }
    }
}

impl Tolerance {
    /// Widens the tolerance by 20% (hysteresis), so that a small change does not move what was just
    /// balanced. For the default, this bounds the standard deviation at 8.5%.
    pub(super) fn widened(self) -> Self {
        let widened = |ppm: u32| ppm.saturating_add(ppm / 5);
        Self { above_ppm: widened(self.above_ppm), below_ppm: widened(self.below_ppm) }
    }

    /// Relaxes the tolerance for coarse-grained loads. The arguments are the smallest and largest
    /// achieved loads, in parts per million of their targets. A bound that was violated is applied
    /// relative to that load instead of the target, the upper one with at least [`COARSE_PPM`]. The
    /// result is never tighter than this tolerance.
    pub(super) fn relaxed(self, smallest: i64, largest: i64) -> Self {
        let above = i64::from(self.above_ppm.max(COARSE_PPM));
        let to_ppm = |share: i64| u32::try_from(share.max(0)).unwrap_or(u32::MAX);
        let (mut relaxed, below) = (self, (PPM - i64::from(self.below_ppm)).max(0));
        if largest > PPM + i64::from(self.above_ppm) {
            relaxed.above_ppm = to_ppm(mul_ppm(largest, PPM + above) - PPM);
        }
        if smallest < below {
            relaxed.below_ppm = to_ppm(PPM - mul_ppm(smallest, below));
        }
        relaxed
    }
}

/// The target, minimum and maximum load of each part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) target: Vec<i64>,
    pub(super) min: Vec<i64>,
    pub(super) max: Vec<i64>,
}

impl Limits {
    /// Returns the limits of `count` parts with relative sizes `shares`. Empty shares mean equal
    /// sizes.
    pub(super) fn of(count: u32, shares: &[u32], tolerance: Tolerance) -> Self {
        let target = targets(count, shares);
        let part = |target: i64, ppm: u32| mul_ppm(target, i64::from(ppm));
        let below = |target: &i64| target - part(*target, tolerance.below_ppm.min(1_000_000));
        let above = |target: &i64| target + part(*target, tolerance.above_ppm);
        let min = target.iter().map(below).collect();
        let max = target.iter().map(above).collect();
        Self { target, min, max }
    }

    /// Appends a part with all limits 0, the limbo that holds unassigned vertices.
    pub(super) fn with_limbo(&self) -> Self {
        let with = |of: &[i64]| of.iter().copied().chain([0]).collect();
        Self { target: with(&self.target), min: with(&self.min), max: with(&self.max) }
    }

    /// Returns the limits of a bisection, which has no lower bounds.
    pub(super) fn sides(target: [i64; 2], max: [i64; 2]) -> Self {
        Self { target: target.to_vec(), min: vec![0; 2], max: max.to_vec() }
    }
}

/// Returns `ppm` parts per million of `load`.
pub(super) fn mul_ppm(load: i64, ppm: i64) -> i64 {
    ratio(load, ppm, PPM)
}

/// `load * up / down`, rounded down.
pub(super) fn ratio(load: i64, up: i64, down: i64) -> i64 {
    let product = i128::from(load) * i128::from(up) / i128::from(down.max(1));
    i64::try_from(product).unwrap_or(i64::MAX)
}
