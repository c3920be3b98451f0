//! The loads that owners report for the partitions of a set.
//!
//! Such a load is a number in the service's own unit, such as requests per second, and is compared only with the other loads of
//! its set. It is stored in millionths, so the utilization from 0 to 1 that a network's partitions report is one such unit.

use crate::store::{record::Load, rejection::Rejection};

const MILLION: f64 = 1e6;

impl Load {
    /// The largest number that can be reported.
    pub const NUMBER_MAX: f64 = 1e13;

    /// Converts a reported number, rounded to six decimal places.
    ///
    /// # Errors
    /// Fails with the field `load` unless the number is from 0 to [`Self::NUMBER_MAX`].
    #[expect(clippy::cast_possible_truncation, reason = "a million times the maximum fits")]
    pub fn from_number(number: f64) -> Result<Self, Rejection> {
        if !(0.0..=Self::NUMBER_MAX).contains(&number) {
            let rule = format!("must be a number from 0 to {:e}, not {number:?}", Self::NUMBER_MAX);
            return Err(Rejection::invalid("load", rule));
        }
        Ok(Self { load_ppm: (number * MILLION).round() as u64 })
    }

    /// Returns the number that was reported.
    #[must_use]
    pub fn number(self) -> f64 {
        self.load_ppm as f64 / MILLION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_in_range_is_stored_as_it_was_reported() {
        for number in [0.0, 0.000_001, 0.29, 4_500.0, Load::NUMBER_MAX] {
            assert_eq!(Load::from_number(number).map(Load::number), Ok(number));
        }
    }

    #[test]
    fn a_number_out_of_range_is_refused() {
        for number in [-0.1, f64::NAN, f64::INFINITY, Load::NUMBER_MAX * 2.0] {
            assert_eq!(Load::from_number(number).unwrap_err().field, "load");
        }
    }
}
