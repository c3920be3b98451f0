//! The JSON of a dead letter.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::FailedMessage;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredLetter {
    #[serde(flatten)]
    pub(super) body: Body,
    /// Orders letters that were created at one revision.
    #[serde(default)]
    pub(super) order: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) excerpt: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Body {
    Inline(FailedMessage),
    /// Key and data, `bytes` in total, are stored under `failed-parts`.
    Parts {
        why: String,
        at_ms: u64,
        key_bytes: usize,
        bytes: usize,
    },
}

impl StoredLetter {
    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("texts and numbers can be encoded").into()
    }
}
