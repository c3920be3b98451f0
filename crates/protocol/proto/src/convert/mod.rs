//! Conversions between `quorate-core` and the messages of `quorate.v1`.
//!
//! Requests become core commands, with errors that name the field and the rule it broke. Replies,
//! records and events become messages, and are decoded again by the client. All functions are pure.
//!
//! Invariants: decoding checks only the shape of a message; limits and rules that span fields are
//! checked once, by `quorate_core::apply`. No input panics. Encoding and decoding round-trip.

pub mod access;
mod alert;
pub mod connection;
mod fields;
pub mod header;
pub mod key;
mod lease;
mod link;
pub mod needs;
pub mod network;
pub mod plan;
pub mod pool;
pub mod record;
mod replicas;
pub mod reshaping;
pub mod scaling;
mod shard_set;
pub mod throughput;
pub mod transaction;
mod view;
pub mod watch;
pub mod write;

use quorate_core::{Name, Rejection};

pub use header::{Consistency, Header};
pub use network::NetworkNumbers;
pub use transaction::PutKeys;
pub use watch::{ResumeToken, Start, WatchEvent, WatchSpec, WatchedChange};

/// A malformed message: one of its fields breaks a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {rule}")]
pub struct ConvertError {
    /// The field that broke the rule, as a path: `success[2].put.key`.
    pub field: String,
    /// The rule that it broke: `required`.
    pub rule: String,
}

impl ConvertError {
    /// Creates an error saying that `field` broke `rule`.
    #[must_use]
    pub fn new(field: impl Into<String>, rule: impl Into<String>) -> Self {
        Self { field: field.into(), rule: rule.into() }
    }

    /// Prefixes the field path with `outer`, the field of the enclosing message.
    #[must_use]
    pub fn within(self, outer: &str) -> Self {
        let field = match self.field.as_str() {
            "" => outer.to_owned(),
            index if index.starts_with('[') => format!("{outer}{index}"),
            inner => format!("{outer}.{inner}"),
        };
        Self { field, ..self }
    }
}

impl From<ConvertError> for Rejection {
    fn from(error: ConvertError) -> Self {
        Self::invalid(error.field, error.rule)
    }
}

/// Extends the field path of a conversion error.
pub trait Within<T> {
    /// Prefixes the error's field with `outer.`.
    fn within(self, outer: &str) -> Result<T, ConvertError>;
    /// Prefixes the error's field with `outer[index].`.
    fn within_item(self, outer: &str, index: usize) -> Result<T, ConvertError>;
}

impl<T> Within<T> for Result<T, ConvertError> {
    fn within(self, outer: &str) -> Self {
        self.map_err(|error| error.within(outer))
    }

    fn within_item(self, outer: &str, index: usize) -> Self {
        self.map_err(|error| error.within(&format!("{outer}[{index}]")))
    }
}

/// Unwraps a required field.
pub fn required<T>(value: Option<T>, field: &str) -> Result<T, ConvertError> {
    value.ok_or_else(|| ConvertError::new(field, "required"))
}

/// Decodes the required message in `field`.
pub fn nested<M, T>(message: Option<M>, field: &str) -> Result<T, ConvertError>
where
    T: TryFrom<M, Error = ConvertError>,
{
    T::try_from(required(message, field)?).within(field)
}

/// Decodes an enum number, and fails if it is unknown.
pub(crate) fn decode_enum<T>(
    number: i32,
    from_number: impl Fn(i32) -> Option<T>,
) -> Result<T, ConvertError> {
    from_number(number).ok_or_else(|| ConvertError::new("", format!("unknown value {number}")))
}

/// Converts every item. An error includes the item's index.
pub fn each<T, U>(
    items: Vec<T>,
    field: &str,
    convert: impl Fn(T) -> Result<U, ConvertError>,
) -> Result<Vec<U>, ConvertError> {
    let convert_one = |(index, item)| convert(item).within_item(field, index);
    items.into_iter().enumerate().map(convert_one).collect()
}

/// Parses an optional name. An empty string means `None`.
pub fn optional_name(text: &str, field: &str) -> Result<Option<Name>, ConvertError> {
    if text.is_empty() { Ok(None) } else { name(text, field).map(Some) }
}

/// Encodes an optional name. `None` becomes an empty string.
#[must_use]
pub fn name_or_empty(name: Option<&Name>) -> String {
    name.map(|name| name.as_str().to_owned()).unwrap_or_default()
}

/// Encodes an optional name or id. `None` becomes an empty string.
#[must_use]
pub fn text_or_empty(value: Option<&impl ToString>) -> String {
    value.map(ToString::to_string).unwrap_or_default()
}

/// Encodes names or ids.
pub fn texts(values: impl IntoIterator<Item: ToString>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

/// Parses a name. An error refers to `field`, or to the enclosing message if `field` is empty.
pub fn name(text: &str, field: &str) -> Result<Name, ConvertError> {
    Name::new(text).map_err(|_| ConvertError::new(field, format!("must match {}", Name::PATTERN)))
}
