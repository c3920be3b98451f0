//! Parsing of human-readable resource amounts: `cpu = 0.5`, `memory = "32 GiB"`, `gpu = 2`.
//!
//! `cpu` counts cores and `memory` bytes, in any letter case; both are stored under the names in
//! [`Resources`]. Every other resource keeps its name and counts whole numbers.
//!
//! Invariant: an amount is either represented exactly or rejected. Only a fraction of a byte, as in
//! `1.3GiB`, is rounded up.

use crate::base::{name::Name, resources::Resources};

/// Byte units. A unit comes before any shorter unit that is its suffix. `M` is decimal and `Mi` binary, as in
/// Kubernetes.
const BYTE_UNITS: [(&str, u64); 21] = [
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
    ("pib", 1 << 50),
    ("ki", 1 << 10),
    ("mi", 1 << 20),
    ("gi", 1 << 30),
    ("ti", 1 << 40),
    ("pi", 1 << 50),
    ("kb", 1_000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("pb", 1_000_000_000_000_000),
    ("k", 1_000),
    ("m", 1_000_000),
    ("g", 1_000_000_000),
    ("t", 1_000_000_000_000),
    ("p", 1_000_000_000_000_000),
    ("b", 1),
];

/// The largest accepted magnitude of a decimal exponent.
const EXPONENT_MAX: i32 = 30;

/// The unit in which a resource's amount is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Measure {
    /// In cores, stored as thousandths.
    Cores,
    /// In thousandths of a core.
    Millis,
    /// In bytes, with or without a unit.
    Bytes,
    /// In whole numbers.
    Count,
}

impl Measure {
    /// Returns the stored name and the unit for a resource name as the user wrote it.
    fn of(name: &str) -> (&str, Self) {
        let known = [
            ("cpu", Resources::CPU_MILLIS, Self::Cores),
            (Resources::CPU_MILLIS, Resources::CPU_MILLIS, Self::Millis),
            ("memory", Resources::MEMORY_BYTES, Self::Bytes),
            (Resources::MEMORY_BYTES, Resources::MEMORY_BYTES, Self::Bytes),
        ];
        let found = known.iter().find(|(written, ..)| name.eq_ignore_ascii_case(written));
        found.map_or((name, Self::Count), |(_, stored, measure)| (stored, *measure))
    }

    fn rule(self) -> &'static str {
        match self {
            Self::Cores => "must be a number of cores, such as 4, 0.5 or 500m",
            Self::Millis => "must be a whole number of thousandths of a core, such as 500",
            Self::Bytes => "must be a number of bytes, such as 1048576, 256MiB or 32GB",
            Self::Count => "must be a whole number",
        }
    }

    fn read(self, text: &str) -> Option<u64> {
        let text = text.trim();
        match self {
            Self::Cores => match text.strip_suffix('m') {
                Some(millis) => Decimal::parse(millis)?.times(1),
                None => Decimal::parse(text)?.times(1_000),
            },
            Self::Millis | Self::Count => Decimal::parse(text)?.times(1),
            Self::Bytes => {
                let lower = text.to_ascii_lowercase();
                let unit = BYTE_UNITS
                    .iter()
                    .find_map(|(unit, size)| Some((lower.strip_suffix(unit)?.trim_end(), *size)));
                let (number, size) = unit.unwrap_or((&lower, 1));
                let number = Decimal::parse(number)?;
                if size == 1 { number.times(1) } else { number.times_rounded_up(size) }
            }
        }
    }
}

/// The reason why a resource name or amount was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAmount {
    /// The resource name is invalid.
    #[error("a resource's name must match {}", Name::PATTERN)]
    Name,
    /// The amount is invalid for this resource. Holds the rule for valid amounts.
    #[error("{0}")]
    Amount(&'static str),
}

/// Parses an amount of a resource, and returns the name and the number under which it is stored.
///
/// ```
/// use quorate_core::base::amount::read;
///
/// let (name, amount) = read("memory", "1.5 GiB")?;
/// assert_eq!((name.as_str(), amount), ("memory_bytes", 1_610_612_736));
/// # Ok::<_, quorate_core::base::amount::InvalidAmount>(())
/// ```
///
/// # Errors
/// Fails with [`InvalidAmount`] if the name or the amount is invalid.
pub fn read(name: &str, amount: &str) -> Result<(Name, u64), InvalidAmount> {
    let (name, measure) = Measure::of(name);
    let name = Name::new(name).map_err(|_| InvalidAmount::Name)?;
    let amount = measure.read(amount).ok_or(InvalidAmount::Amount(measure.rule()))?;
    Ok((name, amount))
}

/// Parses a non-negative integer, which may also be written as `12_000_000.0` or `1.2e7`.
#[must_use]
pub fn whole(text: &str) -> Option<u64> {
    Decimal::parse(text)?.times(1)
}

/// An exact non-negative decimal number: `digits` x 10^`exponent`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Decimal {
    digits: u128,
    exponent: i32,
}

impl Decimal {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (number, exponent) = match text.split_once(['e', 'E']) {
            Some((number, exponent)) => (number, exponent.parse::<i32>().ok()?),
            None => (text, 0),
        };
        let (whole, part) = match number.split_once('.') {
            Some((_, "")) => return None,
            Some((whole, part)) => (whole, part.trim_end_matches('0')),
            None => (number, ""),
        };
        let is_digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        if whole.is_empty() || !is_digits(whole) || !is_digits(part) {
            return None;
        }
        let digits = [whole, part].concat().parse().ok()?;
        let exponent = exponent.checked_sub(i32::try_from(part.len()).ok()?)?;
        Some(Self { digits, exponent })
    }

    /// Multiplies by `factor`. Returns `None` unless the product is an integer that fits in `u64`.
    pub(crate) fn times(self, factor: u64) -> Option<u64> {
        let (whole, rest) = self.divided(factor)?;
        (rest == 0).then_some(whole)
    }

    fn times_rounded_up(self, factor: u64) -> Option<u64> {
        let (whole, rest) = self.divided(factor)?;
        whole.checked_add(u64::from(rest > 0))
    }

    fn divided(self, factor: u64) -> Option<(u64, u128)> {
        let product = self.digits.checked_mul(factor.into())?;
        if product == 0 {
            return Some((0, 0));
        }
        if self.exponent.abs() > EXPONENT_MAX {
            return None;
        }
        let power = 10_u128.pow(self.exponent.unsigned_abs());
        let (whole, rest) = match self.exponent {
            0.. => (product.checked_mul(power)?, 0),
            _ => (product / power, product % power),
        };
        Some((u64::try_from(whole).ok()?, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amount(name: &str, text: &str) -> Option<String> {
        read(name, text).ok().map(|(name, amount)| format!("{name}={amount}"))
    }

    #[test]
    fn cores_and_bytes_have_units() {
        for (name, text, stored) in [
            ("cpu", "4", "cpu_millis=4000"),
            ("CPU", "0.5", "cpu_millis=500"),
            ("cpu", "500m", "cpu_millis=500"),
            ("Cpu_Millis", "1.2e3", "cpu_millis=1200"),
            ("memory", "7", "memory_bytes=7"),
            ("Memory", "32GB", "memory_bytes=32000000000"),
            ("memory", "32 GiB", "memory_bytes=34359738368"),
            ("memory", "32Gi", "memory_bytes=34359738368"),
            ("memory", "1.5GiB", "memory_bytes=1610612736"),
            ("memory", "1.3 kib", "memory_bytes=1332"),
            ("memory_bytes", "256MiB", "memory_bytes=268435456"),
            ("memory", "512 B", "memory_bytes=512"),
            ("memory", "64M", "memory_bytes=64000000"),
            ("memory", "1.5 g", "memory_bytes=1500000000"),
            ("gpu", "2", "gpu=2"),
            ("GPU", "2.0", "GPU=2"),
        ] {
            assert_eq!(amount(name, text).as_deref(), Some(stored), "{name} = {text}");
        }
    }

    #[test]
    fn what_is_no_amount_is_refused() {
        for (name, text) in [
            ("cpu", ""),
            ("cpu", "."),
            ("cpu", "1."),
            ("cpu", "-1"),
            ("cpu", "1.2345"),
            ("cpu", "4 cores"),
            ("cpu", "1e99"),
            ("memory", "8X"),
            ("memory", "1.5"),
            ("memory", "GiB"),
            ("memory", "99999999999TiB"),
            ("gpu", "0.5"),
            ("gpu", "2x"),
            ("gpu", "18446744073709551616"),
            ("a b", "1"),
            ("", "1"),
        ] {
            assert_eq!(amount(name, text), None, "{name} = {text}");
        }
        let message = read("memory", "8X").unwrap_err().to_string();
        assert_eq!(message, "must be a number of bytes, such as 1048576, 256MiB or 32GB");
    }

    #[test]
    fn whole_numbers_may_have_an_exponent() {
        for (text, number) in [("1.2e7", 12_000_000), ("12000000.0", 12_000_000), ("0e99", 0)] {
            assert_eq!(whole(text), Some(number), "{text}");
        }
        for text in ["1.5", "1e-1", "x", "", "1e", "1e20"] {
            assert_eq!(whole(text), None, "{text}");
        }
    }
}
