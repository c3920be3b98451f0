//! Kinds, keys and selectors.
//!
//! `KIND_UNSPECIFIED` means `KIND_ENTRY` in a key or selector, and is invalid in a filter.

use quorate_core::{Key, KeyRange, Kind};

use super::{ConvertError, Within, required};
use crate::v1;

/// Kinds have the same numbers on the wire. Internal kinds have no wire number, since callers never
/// see their records.
impl From<Kind> for v1::Kind {
    fn from(kind: Kind) -> Self {
        Self::try_from(i32::from(u8::from(kind))).unwrap_or(Self::Unspecified)
    }
}

/// Decodes a kind. Returns `None` for `KIND_UNSPECIFIED`.
pub(crate) fn kind(number: i32) -> Result<Option<Kind>, ConvertError> {
    if number == v1::Kind::Unspecified as i32 {
        return Ok(None);
    }
    let known = u8::try_from(number).ok().and_then(|number| Kind::try_from(number).ok());
    match known.filter(|kind| !kind.is_internal()) {
        None => Err(ConvertError::new("", format!("unknown kind {number}"))),
        known => Ok(known),
    }
}

/// Decodes the kind of a stored record.
fn kind_or_entry(number: i32) -> Result<Kind, ConvertError> {
    let kind = kind(number).within("kind")?.unwrap_or(Kind::Entry);
    if kind.is_view() {
        let rule = format!("{kind}s are not stored: use their own list, or a watch");
        return Err(ConvertError::new("kind", rule));
    }
    Ok(kind)
}

/// Decodes the required key of a record in a response, which may be a row of a view.
pub(crate) fn record_key(key: Option<v1::Key>) -> Result<Key, ConvertError> {
    let key = required(key, "key")?;
    let kind = kind(key.kind).within("key.kind")?.unwrap_or(Kind::Entry);
    Ok(Key { kind, bytes: key.key })
}

impl From<Key> for v1::Key {
    fn from(key: Key) -> Self {
        Self { kind: v1::Kind::from(key.kind).into(), key: key.bytes }
    }
}

impl TryFrom<v1::Key> for Key {
    type Error = ConvertError;

    fn try_from(key: v1::Key) -> Result<Self, ConvertError> {
        Ok(Self { kind: kind_or_entry(key.kind)?, bytes: key.key })
    }
}

/// Decodes a message's required `key` field.
pub(crate) fn required_key(key: Option<v1::Key>) -> Result<Key, ConvertError> {
    Key::try_from(required(key, "key")?).within("key")
}

impl From<KeyRange> for v1::Selector {
    fn from(range: KeyRange) -> Self {
        use v1::selector::Target;
        let kind = v1::Kind::from(range.kind()).into();
        let target = match range {
            KeyRange::Single(key) => Target::Key(key.bytes),
            KeyRange::Prefix(_, prefix) => Target::Prefix(prefix),
            KeyRange::Bounds { start, end, .. } => Target::Bounds(v1::KeyBounds { start, end }),
        };
        Self { kind, target: Some(target) }
    }
}

impl TryFrom<v1::Selector> for KeyRange {
    type Error = ConvertError;

    fn try_from(selector: v1::Selector) -> Result<Self, ConvertError> {
        use v1::selector::Target;
        let kind = kind_or_entry(selector.kind)?;
        match selector.target {
            None => Err(ConvertError::new("", "one of key, prefix and bounds must be set")),
            Some(Target::Key(bytes)) => Ok(Self::Single(Key { kind, bytes })),
            Some(Target::Prefix(prefix)) => Ok(Self::Prefix(kind, prefix)),
            Some(Target::Bounds(v1::KeyBounds { start, end })) => {
                Ok(Self::Bounds { kind, start, end })
            }
        }
    }
}

/// Decodes the required selector in `field`.
///
/// # Errors
/// [`ConvertError`] if the selector is absent, has no target, or has an unknown kind.
pub fn required_range(
    selector: Option<v1::Selector>,
    field: &str,
) -> Result<KeyRange, ConvertError> {
    KeyRange::try_from(required(selector, field)?).within(field)
}
