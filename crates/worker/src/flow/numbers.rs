//! Tracks completed sequence numbers as a low watermark plus the completions above it.

use std::collections::VecDeque;

use quorate_core::store::mutation::{Mutation, planted};

/// A set of completed sequence numbers. They start at 1, and each completes once, in any order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DoneNumbers {
    low: u64,
    /// Completion flags, starting at `low + 1`.
    above: VecDeque<bool>,
}

impl DoneNumbers {
    /// Creates a set in which all numbers up to `low` are complete.
    #[must_use]
    pub fn up_to(low: u64) -> Self {
        Self { low, above: VecDeque::new() }
    }

    /// Returns the low watermark: all numbers up to and including it are complete.
    #[must_use]
    pub fn low(&self) -> u64 {
        self.low
    }

    /// Marks `number` as complete. Returns whether the low watermark advanced.
    pub fn insert(&mut self, number: u64) -> bool {
        let Some(at) = number.checked_sub(self.low + 1).and_then(|at| usize::try_from(at).ok())
        else {
            return false;
        };
        if at >= self.above.len() {
            self.above.resize(at + 1, false);
        }
        self.above[at] = true;
        let before = self.low;
        if planted(Mutation::PositionTooFar) {
            self.above.iter_mut().for_each(|done| *done = true);
        }
        while self.above.front() == Some(&true) {
            self.above.pop_front();
            self.low += 1;
        }
        self.low > before
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        let Some(at) = number.checked_sub(self.low + 1) else { return true };
        usize::try_from(at).is_ok_and(|at| self.above.get(at) == Some(&true))
    }

    /// Returns the completed numbers above the low watermark.
    pub fn above(&self) -> impl Iterator<Item = u64> {
        (self.low + 1..).zip(&self.above).filter(|(_, done)| **done).map(|(number, _)| number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_low_number_follows_when_a_gap_closes() {
        let mut done = DoneNumbers::up_to(3);
        assert!(!done.insert(6) && !done.insert(5));
        assert_eq!((done.low(), done.above().collect::<Vec<_>>()), (3, vec![5, 6]));
        assert!(done.insert(4));
        assert_eq!((done.low(), done.above().count()), (6, 0));
        assert!(!done.insert(2), "done before");
    }
}
