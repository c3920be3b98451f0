//! Tells a row of failures that chance explains from one that it does not.
//!
//! Some correct programs fail often, such as one that refuses the keys of other owners. So the measure is the run's own
//! rate of failures before the faults.

/// A row of failures is suspicious if chance gives one like it in fewer than this share of the waits for work.
pub(super) const SUSPICIOUS_BELOW: f64 = 1e-4;

/// The outcomes of one kind of operation before the first fault.
#[derive(Debug, Clone, Copy)]
pub(super) struct Baseline {
    pub(super) successes: u64,
    pub(super) failures: u64,
}

impl Baseline {
    /// The probability that the next `row` attempts all fail.
    ///
    /// This applies Laplace's rule of succession to each attempt in turn. Unlike a power of the observed rate, it stays
    /// cautious if the baseline has only a few operations.
    pub(super) fn chance_of(self, row: usize) -> f64 {
        let next_fails =
            |failures: u64| (failures + 1) as f64 / (failures + self.successes + 2) as f64;
        (self.failures..).take(row).map(next_fails).product()
    }
}
