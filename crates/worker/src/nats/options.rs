//! The options that select what a source reads from a stream. No IO.

use serde::Deserialize;

/// The keys of `source` other than `nats` and `stream`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadOptions {
    pub(crate) subject: Option<Subjects>,
    pub(crate) start: Option<StartOption>,
    /// Whether a message's data is a JSON object with its subject, headers and payload.
    pub(crate) envelope: Option<bool>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(untagged, expecting = "a subject, or a list of subjects")]
#[cfg_attr(not(feature = "nats"), expect(dead_code, reason = "such a source is refused"))]
pub(crate) enum Subjects {
    One(String),
    Several(Vec<String>),
}

/// Where a source without a stored offset begins.
#[derive(Debug, Clone, Deserialize)]
#[serde(
    untagged,
    expecting = "\"first\", \"new\", a sequence number, or a time such as \"2026-01-31T08:00:00Z\""
)]
#[cfg_attr(not(feature = "nats"), expect(dead_code, reason = "such a source is refused"))]
pub(crate) enum StartOption {
    Sequence(u64),
    Text(String),
    Time(toml::value::Datetime),
}

impl ReadOptions {
    pub(crate) fn is_empty(&self) -> bool {
        self.subject.is_none() && self.start.is_none() && self.envelope.is_none()
    }
}
