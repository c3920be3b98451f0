//! Parsing of human-readable durations: `500ms`, `1.5 s`, `10m`, `1h30m`, or a bare number whose unit
//! the context implies.
//!
//! `humantime` is not used, because it accepts typing errors that this parser rejects. It reads `5M` as five months, which
//! is a valid TTL for a key, and `1m30m` as 31 minutes.

use crate::base::amount::Decimal;

/// Units, with their length in milliseconds. A unit comes before any shorter unit that is its
/// prefix.
const UNITS: [(&str, u64); 6] =
    [("ms", 1), ("min", 60_000), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// The rule for valid durations, for error messages.
pub const RULE: &str = "must be a number and a unit, such as 500ms, 5s, 1m or 2h";

/// Parses a duration into milliseconds. A number without a unit is multiplied by `bare`
/// milliseconds. Several parts, as in `1h30m`, each need a unit, the largest first.
///
/// ```
/// use quorate_core::base::duration::millis;
///
/// assert_eq!(millis("1.5s", 1), Some(1_500));
/// assert_eq!(millis("30", 1_000), Some(30_000));
/// assert_eq!(millis("soon", 1), None);
/// ```
#[must_use]
pub fn millis(text: &str, bare: u64) -> Option<u64> {
    let text = text.trim();
    if let Some(number) = Decimal::parse(text) {
        return number.times(bare);
    }

    let mut rest = text;
    let mut total: u64 = 0;
    let mut previous_length = u64::MAX;
    loop {
        let (number, after) = rest.split_at(rest.find(['d', 'h', 'm', 's'])?);
        let (unit, length) = UNITS.into_iter().find(|(unit, _)| after.starts_with(unit))?;
        // `1m30m` is more likely a typing error than a sum.
        if length >= previous_length {
            return None;
        }
        total = total.checked_add(Decimal::parse(number.trim())?.times(length)?)?;
        previous_length = length;
        rest = &after[unit.len()..];
        if rest.is_empty() {
            return Some(total);
        }
    }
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
            ("1h30m", 5_400_000),
            ("1h0m0.5s", 3_600_500),
            ("1d 2 h 3min 4s5ms", 93_784_005),
            ("1e3ms", 1_000),
        ] {
            assert_eq!(millis(text, 1), Some(expected), "{text:?}");
        }
        for bad in ["1h30", "1m30m", "30m1h", "1hm", "1h-5m", "5M", "1s18446744073709551615ms"] {
            assert_eq!(millis(bad, 1), None, "{bad:?}");
        }
        for bad in ["", "s", "-1s", "1.5ms", "5 seconds", "1e99s", "99999999999999999999s", "0x5"] {
            assert_eq!(millis(bad, 1), None, "{bad:?}");
        }
    }
}
