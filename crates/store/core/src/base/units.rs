//! The units of settings, limits and configuration keys, and how people write values in each of them.

use crate::base::{amount, duration};

/// What a number stands for, which decides how it may be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A count or a ratio, written as a whole number.
    Number,
    /// Milliseconds, written as `1500` or `1.5s`.
    Millis,
    /// Bytes, written as `4096`, `64MiB` or `1.5 GB`.
    Bytes,
    /// 1 for on and 0 for off, also written as `true` or `on`, and `false` or `off`.
    Switch,
}

impl Unit {
    /// Parses a value in this unit.
    ///
    /// # Errors
    /// Fails with the rule for such values.
    pub fn parse(self, text: &str) -> Result<u64, &'static str> {
        match self {
            Self::Number => text.parse().map_err(|_| "must be a whole number"),
            Self::Millis => duration::millis(text, 1).ok_or(duration::RULE),
            Self::Bytes => {
                let rule = "must be a number of bytes, such as 1048576 or 64MiB";
                amount::read("memory", text).map(|(_, bytes)| bytes).map_err(|_| rule)
            }
            Self::Switch => match text {
                "true" | "on" => Ok(1),
                "false" | "off" => Ok(0),
                _ => text.parse().map_err(|_| "must be true or false"),
            },
        }
    }
}
