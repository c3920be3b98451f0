//! Parsing of human-readable durations: `500ms`, `1.5 s`, `10m`, `2h`, or a bare number whose unit
//! the context implies.

use crate::amount::Decimal;

/// Units, with their length in milliseconds. A unit comes before any shorter unit that is its
/// suffix.
const UNITS: [(&str, u64); 6] =
    [("ms", 1), ("min", 60_000), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// The rule for valid durations, for error messages.
pub const RULE: &str = "must be a number and a unit, such as 500ms, 5s, 1m or 2h";

/// Parses a duration into milliseconds. A number without a unit is multiplied by `bare`
/// milliseconds.
///
/// ```
/// use quorate_core::duration::millis;
///
/// assert_eq!(millis("1.5s", 1), Some(1_500));
/// assert_eq!(millis("30", 1_000), Some(30_000));
/// assert_eq!(millis("soon", 1), None);
/// ```
#[must_use]
pub fn millis(text: &str, bare: u64) -> Option<u64> {
    let text = text.trim();
    let with_unit =
        |(unit, length): &(&str, u64)| Some((text.strip_suffix(unit)?.trim_end(), *length));
    let (number, length) = UNITS.iter().find_map(with_unit).unwrap_or((text, bare));
    Decimal::parse(number)?.times(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_a_unit_or_that_of_their_place() {
        for (text, expected) in [
            ("0", 0),
            ("7", 7),
            ("500ms", 500),
            (" 5 s ", 5_000),
            ("0.5s", 500),
            ("2m", 120_000),
            ("2min", 120_000),
            ("1.5h", 5_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(millis(text, 1), Some(expected), "{text:?}");
        }
        for bad in ["", "s", "-1s", "1.5ms", "5 seconds", "1e99s", "99999999999999999999s", "0x5"] {
            assert_eq!(millis(bad, 1), None, "{bad:?}");
        }
    }
}
