//! Deserializers for numbers, which may be written with their unit.

use std::collections::BTreeMap;

use quorate_core::base::units::Unit;
use serde::{Deserialize, Deserializer, de::Error as _};

use super::initial::{Values, known};

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a whole number, or a duration such as \"5s\", or a size such as \"64MiB\""
)]
enum Number {
    Whole(u64),
    Switch(bool),
    Text(String),
}

impl Number {
    fn read(&self, unit: Unit) -> Result<u64, String> {
        match self {
            Self::Whole(number) => Ok(*number),
            Self::Switch(is_on) => Self::Text(is_on.to_string()).read(unit),
            Self::Text(text) => unit.parse(text).map_err(|rule| format!("{rule}, is {text:?}")),
        }
    }
}

/// Deserializes an integer or a duration string into milliseconds.
pub(super) fn millis<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Number::deserialize(from)?.read(Unit::Millis).map_err(D::Error::custom)
}

/// Like `millis`, for an optional field.
pub(super) fn some_millis<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    millis(from).map(Some)
}

/// Deserializes an integer or a size with a unit into bytes.
pub(super) fn bytes<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
    let bytes = Number::deserialize(from)?.read(Unit::Bytes).map_err(D::Error::custom)?;
    T::try_from(bytes).map_err(|_| D::Error::custom("is too large for this machine"))
}

/// Like `bytes`, for an optional field.
pub(super) fn some_bytes<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    bytes(from).map(Some)
}

/// Deserializes settings by name.
pub(super) fn values<'de, D: Deserializer<'de>>(from: D) -> Result<Values, D::Error> {
    let value = |(name, number): (String, Number)| {
        let read = match known(&name) {
            Some(setting) => number.read(setting.unit),
            // Validation rejects the name later, and lists the settings of its section.
            None => number.read(Unit::Number).map_err(|_| {
                "is not a known key; `quorate settings list` shows the settings".to_owned()
            }),
        };
        let number = read.map_err(|rule| D::Error::custom(format!("{name} {rule}")))?;
        Ok((name, number))
    };
    BTreeMap::<String, Number>::deserialize(from)?.into_iter().map(value).collect()
}
