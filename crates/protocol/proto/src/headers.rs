//! The gRPC headers that carry something for which a released request or response has no field.

use prost::Message;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::{ConvertError, v1};

/// The request header in which a client names the cluster that it means, by its id as a decimal number.
pub const CLUSTER_HEADER: &str = "quorate-cluster";

/// A message that travels in a binary header.
pub trait InHeader: Message + Default {
    /// The name of the header.
    const HEADER: &'static str;

    /// Adds the header.
    fn insert_into(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(Self::HEADER, MetadataValue::from_bytes(&self.encode_to_vec()));
    }

    /// Reads the header, if it is present.
    ///
    /// # Errors
    /// Fails if its value is no such message.
    fn read_from(metadata: &MetadataMap) -> Result<Option<Self>, ConvertError> {
        let Some(value) = metadata.get_bin(Self::HEADER) else { return Ok(None) };
        let message = value.to_bytes().ok().and_then(|it| Self::decode(it).ok());
        message
            .map(Some)
            .ok_or_else(|| ConvertError::new(Self::HEADER, "must be an encoded message"))
    }
}

impl InHeader for v1::WriteContext {
    const HEADER: &'static str = "quorate-context-bin";
}

impl InHeader for v1::SessionOpening {
    const HEADER: &'static str = "quorate-open-bin";
}

impl InHeader for v1::SessionId {
    const HEADER: &'static str = "quorate-session-bin";
}
