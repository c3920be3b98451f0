//! The id of a partition: the name of its set or network, a slash, and its own name.
//!
//! The partitions of networks and hashed sets are named by numbers, as in `carts/7`. Those of a named set can have any text, as in
//! `ingest/eu/größe`. The id is the only identity of a partition, so records, messages and metrics all show the same one.
//!
//! Invariants: ids with the same text are equal, so `ingest/42` is one id whether its set is named or hashed. An id whose name is a
//! number keeps the encoding of the first release. Any other needs the feature level `WITH_SETS`.

use std::{borrow::Cow, fmt, sync::Arc};

use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, Error as _},
};

use crate::{
    base::{
        extensible::Since,
        key::{ConnectionId, concat},
        level::{Level, WITH_SETS},
        name::Name,
    },
    store::kind::RecordId,
};

/// The id of a partition, such as `carts/7` or `ingest/acme`. Within a set, numbers sort by value and before other names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// Its set or network.
    pub network: Name,
    name: OwnName,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum OwnName {
    Number(u32),
    /// Never the canonical text of a number.
    Text(Arc<str>),
}

/// Why a text cannot be the name of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPartitionName {
    /// It is empty.
    #[error("must not be empty")]
    Empty,
    /// It has this many bytes, which is too many.
    #[error("must have at most {} bytes, not {}", PartitionId::NAME_BYTES_MAX, .0)]
    TooLong(usize),
    /// It has this control character.
    #[error("must not contain the control character U+{:04X}", u32::from(*.0))]
    Control(char),
    /// The id would be that of a connection, such as `ingest/0->ingest/1`.
    #[error("must not have the form NUMBER->SET/NUMBER, which is the id of a connection")]
    Connection,
}

impl PartitionId {
    /// The maximum length of a partition's own name, in bytes.
    pub const NAME_BYTES_MAX: usize = 255;

    /// Returns the id of the partition with this number.
    #[must_use]
    pub fn new(network: Name, number: u32) -> Self {
        Self { network, name: OwnName::Number(number) }
    }

    /// Returns the id of the partition with this name.
    ///
    /// # Errors
    /// Fails unless the name is text of 1 to 255 bytes without control characters.
    pub fn named(set: Name, name: &str) -> Result<Self, InvalidPartitionName> {
        if let Some(number) = parse_index(name.as_bytes()) {
            return Ok(Self::new(set, number));
        }
        if name.is_empty() {
            return Err(InvalidPartitionName::Empty);
        }
        if name.len() > Self::NAME_BYTES_MAX {
            return Err(InvalidPartitionName::TooLong(name.len()));
        }
        if let Some(control) = name.chars().find(|it| it.is_control()) {
            return Err(InvalidPartitionName::Control(control));
        }

        let id = Self { network: set, name: OwnName::Text(name.into()) };
        if name.contains("->") && ConnectionId::from_key(&id.to_key()).is_some() {
            return Err(InvalidPartitionName::Connection);
        }
        Ok(id)
    }

    /// Parses `SET/NAME`. Returns `None` if either part is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::from_bytes(text.as_bytes())
    }

    /// Returns its name within its set, such as `7` or `acme`.
    #[must_use]
    pub fn name(&self) -> Cow<'_, str> {
        match &self.name {
            OwnName::Number(number) => number.to_string().into(),
            OwnName::Text(text) => Cow::Borrowed(text),
        }
    }

    /// Returns its name as a number, if it is one. In a named set, that is a name like any other.
    #[must_use]
    pub fn number(&self) -> Option<u32> {
        match self.name {
            OwnName::Number(number) => Some(number),
            OwnName::Text(_) => None,
        }
    }

    /// Returns the number of a partition of a network or hashed set. For another name it is `u32::MAX`, which none of those has.
    #[doc(hidden)]
    #[must_use]
    pub fn index(&self) -> u32 {
        self.number().unwrap_or(u32::MAX)
    }

    /// Returns a number that tells most partitions of a set apart: its own, or else the CRC-32 of its name.
    #[doc(hidden)]
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        match &self.name {
            OwnName::Number(number) => *number,
            OwnName::Text(text) => crc32fast::hash(text.as_bytes()),
        }
    }

    /// Returns the id of the partition with this number in the same set or network.
    #[must_use]
    pub fn sibling(&self, number: u32) -> Self {
        Self::new(self.network.clone(), number)
    }

    /// Returns whether `text` is this id. Does not allocate.
    pub(crate) fn is(&self, text: &[u8]) -> bool {
        let rest = text.strip_prefix(self.network.as_bytes()).and_then(|it| it.strip_prefix(b"/"));
        rest.is_some_and(|name| match &self.name {
            OwnName::Number(number) => parse_index(name) == Some(*number),
            OwnName::Text(own) => name == own.as_bytes(),
        })
    }

    /// Returns `prefix`, followed by the id's text.
    pub(crate) fn key_after(&self, prefix: &str) -> Bytes {
        let mut digits = itoa::Buffer::new();
        let name = match &self.name {
            OwnName::Number(number) => digits.format(*number),
            OwnName::Text(text) => text,
        };
        concat(&[prefix.as_bytes(), self.network.as_bytes(), b"/", name.as_bytes()])
    }

    fn from_bytes(text: &[u8]) -> Option<Self> {
        let slash = text.iter().position(|byte| *byte == b'/')?;
        let (network, name) = (Name::from_bytes(&text[..slash])?, &text[slash + 1..]);
        match parse_index(name) {
            Some(number) => Some(Self::new(network, number)),
            None => Self::named(network, str::from_utf8(name).ok()?).ok(),
        }
    }
}

/// Parses a partition's number, which has no sign and no leading zero.
pub(crate) fn parse_index(text: &[u8]) -> Option<u32> {
    if matches!(text, [] | [b'0', _, ..]) {
        return None;
    }
    text.iter().try_fold(0_u32, |number, digit| {
        number.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?)
    })
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            OwnName::Number(number) => write!(f, "{}/{number}", self.network),
            OwnName::Text(text) => write!(f, "{}/{text}", self.network),
        }
    }
}

impl RecordId for PartitionId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        Self::from_bytes(bytes)
    }

    fn to_key(&self) -> Bytes {
        self.key_after("")
    }
}

impl Since for PartitionId {
    fn since(&self) -> Level {
        match self.name {
            OwnName::Number(_) => Level::OLDEST,
            OwnName::Text(_) => WITH_SETS,
        }
    }
}

/// An id is stored as `(network, number)`, or as `("", "SET/NAME")`. No network has the empty name.
impl Serialize for PartitionId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.name {
            OwnName::Number(number) => (&self.network, number).serialize(to),
            OwnName::Text(_) => ("", self.to_string()).serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for PartitionId {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_tuple(2, StoredId)
    }
}

struct StoredId;

impl<'de> de::Visitor<'de> for StoredId {
    type Value = PartitionId;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the id of a partition")
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut parts: A) -> Result<PartitionId, A::Error> {
        let network: String = parts.next_element()?.unwrap_or_default();
        let id = if network.is_empty() {
            let text: Option<String> = parts.next_element()?;
            text.and_then(|text| PartitionId::parse(&text)).filter(|id| id.number().is_none())
        } else {
            let network = Name::new(&network).map_err(A::Error::custom)?;
            parts.next_element()?.map(|number| PartitionId::new(network, number))
        };
        id.ok_or_else(|| A::Error::custom("invalid id of a partition"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{codec, key::LoadId};

    fn set() -> Name {
        Name::new("a").unwrap()
    }

    #[test]
    fn any_text_is_a_name_and_survives_keys_and_the_log() {
        let long = "ö".repeat(127);
        for name in ["orders-3", "eu/größe", "42", "042", "4294967296", "x->y", "1/2", " ", &long]
        {
            let id = PartitionId::named(set(), name).unwrap();
            assert_eq!((id.name().as_ref(), id.to_string()), (name, format!("a/{name}")));
            assert_eq!(PartitionId::from_key(&id.to_key()).as_ref(), Some(&id));
            assert_eq!(LoadId::parse(&id.to_string()), Some(LoadId::Partition(id.clone())));
            assert!(id.is(&id.to_key()) && !id.is(format!("{id}0").as_bytes()));
            assert_eq!(codec::decode::<PartitionId>(&codec::encode(&id)).unwrap(), id);
        }
    }

    #[test]
    fn a_number_is_stored_as_in_the_first_release() {
        for number in [0, 300, u32::MAX] {
            let id = PartitionId::named(set(), &number.to_string()).unwrap();
            assert_eq!(codec::encode(&id), codec::encode(&(set(), number)));
            assert_eq!(id.since(), Level::OLDEST);
        }
        assert_eq!(PartitionId::named(set(), "042").unwrap().since(), WITH_SETS);
    }

    #[test]
    fn a_bad_name_is_refused_with_its_fault() {
        let fault = |name: &str| PartitionId::named(set(), name).unwrap_err();
        assert_eq!(fault(""), InvalidPartitionName::Empty);
        assert_eq!(fault(&"x".repeat(256)), InvalidPartitionName::TooLong(256));
        assert_eq!(fault("a\tb"), InvalidPartitionName::Control('\t'));
        assert_eq!(fault("0->a/1"), InvalidPartitionName::Connection);
        for text in ["a", "/1", "a/", "\u{e9}/1"] {
            assert_eq!(PartitionId::parse(text), None, "{text}");
        }
    }
}
