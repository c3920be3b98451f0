//! Alerts, stored as records so that every coordinator reports the same ones.
//!
//! Defines their fields, ids and validation. Problems are detected elsewhere and arrive in a
//! command.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{base::name::Name, store::state::State};

/// A problem that a health check has detected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The alert's severity.
    pub severity: Severity,
    /// A human-readable description, as of when the alert was raised or its severity last changed.
    pub message: String,
    /// When the alert was raised, by the state's clock, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The measured value, in the check's unit. 0 if the check measures nothing.
    pub value: u64,
}

impl State {
    /// Returns the active alerts.
    pub fn alerts(&self) -> impl Iterator<Item = (AlertId, &Alert)> {
        self.all::<Alert>()
    }
}

/// A health check's report of a problem. Apply adds the timestamp.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertContent {
    /// The alert's severity.
    pub severity: Severity,
    /// A human-readable description, of at most [`AlertContent::MESSAGE_BYTES_MAX`] bytes.
    pub message: String,
    /// The measured value, in the check's unit. 0 if the check measures nothing.
    pub value: u64,
}

impl AlertContent {
    /// Maximum message length, in bytes.
    pub const MESSAGE_BYTES_MAX: usize = 512;
}

named_enums! {
    /// The urgency of an alert.
    Severity {
        /// An operator should investigate.
        Warning = "warning",
        /// An operator must act.
        Critical = "critical",
    }
}

/// The id of an alert: the check that raised it and its subject, such as `worker_lost/w1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AlertId {
    /// The name of the health check.
    pub check: Name,
    /// The subject: a worker name, a partition id, a member id or any other string that the check
    /// chooses. Must satisfy [`AlertId::is_subject`].
    pub subject: String,
}

impl AlertId {
    /// Maximum subject length, in bytes. Large enough for a connection id.
    pub const SUBJECT_BYTES_MAX: usize = 320;

    /// Parses `check/subject`. Returns `None` if `text` is not a valid alert id.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (check, subject) = text.split_once('/')?;
        let check = Name::new(check).ok()?;
        Self::is_subject(subject).then(|| Self { check, subject: subject.to_owned() })
    }

    /// Returns the network whose team gets this alert too. The messages of other checks may name other teams' records.
    pub(crate) fn network(&self) -> Option<Name> {
        Name::new(&self.subject).ok().filter(|_| self.check.as_str() == "pool_lost")
    }

    /// Returns whether `text` is a valid subject: 1 to 320 bytes, without control characters.
    #[must_use]
    pub fn is_subject(text: &str) -> bool {
        let length = 1..=Self::SUBJECT_BYTES_MAX;
        length.contains(&text.len()) && !text.chars().any(char::is_control)
    }
}

impl fmt::Display for AlertId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.check, self.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_as_it_is_written() {
        for text in ["worker_lost/w1", "partition_unowned/net/0", "connection_down/n/0->n/1"] {
            let id = AlertId::parse(text).unwrap();
            assert_eq!(id.to_string(), text);
        }
        let long = format!("a/{}", "b".repeat(321));
        for text in ["", "a", "a/", "/b", "-a/b", "a/b\n", &long] {
            assert_eq!(AlertId::parse(text), None, "{text:?}");
        }
    }
}
