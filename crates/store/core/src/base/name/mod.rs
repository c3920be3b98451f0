//! Names of networks, processes, workers and settings.
//!
//! Invariant: a [`Name`] matches `[A-Za-z0-9][A-Za-z0-9._-]{0,127}`; it is validated once, on
//! construction.

mod text;

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use self::text::Text;

/// Whether a name may contain each byte. Ids are parsed from keys all the time, and a table needs no branches.
const IS_ALLOWED: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        byte += 1;
    }
    table
};

/// A valid name. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Text);

/// The error for a string that is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a name: it must match {}", Name::PATTERN)]
pub struct InvalidName {
    /// The rejected string, truncated to 64 characters.
    pub text: String,
}

impl Name {
    /// The pattern of valid names, for error messages.
    pub const PATTERN: &'static str = "[A-Za-z0-9][A-Za-z0-9._-]{0,127}";
    /// Maximum length of a name, in bytes.
    pub const LEN_MAX: usize = 128;

    /// Validates `text` as a name.
    ///
    /// # Errors
    /// Fails with [`InvalidName`] if `text` does not match [`Name::PATTERN`].
    pub fn new(text: &str) -> Result<Self, InvalidName> {
        let invalid = || InvalidName { text: text.chars().take(64).collect() };
        Self::from_bytes(text.as_bytes()).ok_or_else(invalid)
    }

    /// Like [`Name::new`], for a part of a key. Valid bytes are ASCII, so they need no check for UTF-8.
    pub(crate) fn from_bytes(text: &[u8]) -> Option<Self> {
        let is_valid = text.len() <= Self::LEN_MAX
            && text.first().is_some_and(u8::is_ascii_alphanumeric)
            && text.iter().all(|byte| IS_ALLOWED[usize::from(*byte)]);
        is_valid.then(|| Self(Text::new(text)))
    }

    /// Returns the name that sorts before all others.
    pub(crate) fn lowest() -> Self {
        Self(Text::new(b"0"))
    }

    /// Returns the name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Returns the name's bytes, which is cheaper than `as_str`.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::str::FromStr for Name {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        Self::new(text)
    }
}

impl TryFrom<String> for Name {
    type Error = InvalidName;

    fn try_from(text: String) -> Result<Self, InvalidName> {
        Self::new(&text)
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.as_str().to_owned()
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = Name;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a name that matches {}", Name::PATTERN)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Name, E> {
                Name::new(text).map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Visitor)
    }
}
