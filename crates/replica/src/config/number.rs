//! Deserializers for numbers: integers, or durations with a unit for fields in milliseconds.

use quorate_core::duration;
use serde::{Deserialize, Deserializer, de::Error as _};

use super::initial::Values;

/// An integer, or a string that may be a duration.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a whole number, or a duration such as \"5s\"")]
enum Number {
    Whole(u64),
    Text(String),
}

impl Number {
    fn millis(&self) -> Option<u64> {
        match self {
            Self::Whole(number) => Some(*number),
            Self::Text(text) => duration::millis(text, 1),
        }
    }
}

/// Deserializes an integer or a duration string into milliseconds.
pub(super) fn millis<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Number::deserialize(from)?.millis().ok_or_else(|| D::Error::custom(duration::RULE))
}

/// Like `millis`, for an optional field.
pub(super) fn some_millis<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    millis(from).map(Some)
}

/// Deserializes settings by name. Only those with `_ms` in their name accept a duration string.
pub(super) fn values<'de, D: Deserializer<'de>>(from: D) -> Result<Values, D::Error> {
    let given = std::collections::BTreeMap::<String, Number>::deserialize(from)?;
    let value = |(name, number): (String, Number)| match (&number, name.contains("_ms")) {
        (Number::Text(text), false) => {
            Err(D::Error::custom(format!("{name} must be a whole number, is {text:?}")))
        }
        _ => match number.millis() {
            Some(number) => Ok((name, number)),
            None => Err(D::Error::custom(format!("{name} {}", duration::RULE))),
        },
    };
    given.into_iter().map(value).collect()
}
