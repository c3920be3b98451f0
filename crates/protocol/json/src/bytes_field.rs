//! Bytes in JSON: as text when they are UTF-8, else as base64 under another name.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::ser::SerializeMap;

/// The suffix of a field name whose value is base64.
pub const BASE64_SUFFIX: &str = "_base64";

/// The two names of a JSON field that holds bytes: one for text, and one for base64.
#[derive(Debug, Clone, Copy)]
pub struct BytesField {
    text: &'static str,
    base64: &'static str,
}

/// `key`, or `key_base64`.
pub const KEY: BytesField = BytesField { text: "key", base64: "key_base64" };
/// `value`, or `value_base64`.
pub const VALUE: BytesField = BytesField { text: "value", base64: "value_base64" };
/// `previous`, or `previous_base64`.
pub const PREVIOUS: BytesField = BytesField { text: "previous", base64: "previous_base64" };

impl BytesField {
    /// Adds the bytes to a JSON object: as text when they are UTF-8, else as base64.
    ///
    /// # Errors
    /// Fails if the serializer fails.
    pub fn serialize<M: SerializeMap>(self, map: &mut M, bytes: &[u8]) -> Result<(), M::Error> {
        match std::str::from_utf8(bytes) {
            Ok(text) => map.serialize_entry(self.text, text),
            Err(_) => map.serialize_entry(self.base64, &BASE64_STANDARD.encode(bytes)),
        }
    }

    /// Returns the field name for UTF-8 text.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.text
    }
}
