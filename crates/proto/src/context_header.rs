//! The request header that carries a `WriteContext` for a released request without a field for it.

use prost::Message as _;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::{ConvertError, v1};

const HEADER: &str = "quorate-context-bin";

/// Adds the header.
pub fn insert_context(metadata: &mut MetadataMap, context: &v1::WriteContext) {
    metadata.insert_bin(HEADER, MetadataValue::from_bytes(&context.encode_to_vec()));
}

/// Reads the header, if it is present.
///
/// # Errors
/// Fails if its value is no `WriteContext`.
pub fn read_context(metadata: &MetadataMap) -> Result<Option<v1::WriteContext>, ConvertError> {
    let Some(value) = metadata.get_bin(HEADER) else { return Ok(None) };
    let context = value.to_bytes().ok().and_then(|it| v1::WriteContext::decode(it).ok());
    context.map(Some).ok_or_else(|| ConvertError::new(HEADER, "must be an encoded WriteContext"))
}
