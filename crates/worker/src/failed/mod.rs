//! The dead-letter queue: messages that failed permanently are kept in the store, to be inspected and retried.
//!
//! Keys below `networks/NETWORK/`: `failed/PROCESS/ID` is a letter, `failed-parts/PROCESS/ID/` has the content of one that
//! is too large for an entry, and `overflow/PROCESS` counts what a full queue has discarded.

mod admin;
mod format;
mod queue;
mod redelivered;

use bytes::Bytes;
use quorate_core::Name;
use quorate_core::internal::network_key;
use serde::{Deserialize, Serialize};

pub use self::admin::{DeadLetter, Overflow};
pub(crate) use self::queue::{DeadLetterQueue, PendingDeadLetter};

/// How much of rejected input is kept, in a dead letter or a log line.
pub(crate) const EXCERPT_BYTES: usize = 1 << 10;

/// A message that failed permanently: the content of a dead letter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMessage {
    /// The reason, as reported by the process.
    pub why: String,
    /// The time of the failure, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The message key.
    #[serde(with = "text_or_base64")]
    pub key: Bytes,
    /// The message payload.
    #[serde(with = "text_or_base64")]
    pub data: Bytes,
}

/// Returns the key prefix of a network's dead letters, or of one process's if `process` is given.
#[must_use]
pub fn failed_prefix(network: &Name, process: Option<&Name>) -> String {
    let process = process.map(|process| format!("{process}/")).unwrap_or_default();
    network_key(&network, format_args!("failed/{process}"))
}

/// Serializes bytes as a string if they are UTF-8, otherwise as `{"base64": ...}`.
mod text_or_base64 {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Form {
        Text(String),
        Base64 { base64: String },
    }

    pub(super) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        let form = match std::str::from_utf8(bytes) {
            Ok(text) => Form::Text(text.to_owned()),
            Err(_) => Form::Base64 { base64: STANDARD.encode(bytes) },
        };
        form.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        match Form::deserialize(from)? {
            Form::Text(text) => Ok(text.into()),
            Form::Base64 { base64 } => {
                STANDARD.decode(base64).map(Into::into).map_err(D::Error::custom)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_message_is_read_as_it_was() {
        for data in [&b"text"[..], &[0xff, 0]] {
            let data = Bytes::copy_from_slice(data);
            let failed = FailedMessage { why: "no".into(), at_ms: 1, key: "k".into(), data };
            let text = serde_json::to_string(&failed).unwrap();
            assert_eq!(serde_json::from_str::<FailedMessage>(&text).unwrap(), failed, "{text}");
        }
    }
}
