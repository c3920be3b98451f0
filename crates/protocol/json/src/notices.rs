//! The JSON form of notices, which are human-readable descriptions of changes.

use quorate_core::Notice;
use serde::Serialize;

use crate::time::rfc3339;

/// A human-readable description of a change, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NoticeRow<'a> {
    /// The revision of the change.
    pub revision: u64,
    /// The time of the change by the leader's clock, in RFC 3339 format.
    pub time: String,
    /// The type of the notice, as a stable name.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// The name or id of the affected object.
    pub subject: &'a str,
    /// The human-readable description.
    pub text: &'a str,
    /// The account that made the change, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<&'a str>,
    /// The label of the client or component that made the change. May be empty.
    pub by: &'a str,
    /// The reason given for the change. May be empty.
    pub reason: &'a str,
}

impl<'a> NoticeRow<'a> {
    /// Builds the row of a notice.
    #[must_use]
    pub fn new(notice: &'a Notice) -> Self {
        Self {
            revision: notice.revision.get(),
            time: rfc3339(notice.time_ms),
            kind: notice.kind.as_str(),
            subject: &notice.subject,
            text: &notice.text,
            account: notice.origin.account(),
            by: notice.origin.own_label(),
            reason: &notice.origin.reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{NoticeKind, Origin, Revision};

    use super::*;

    #[test]
    fn a_notice_has_exactly_the_fields_of_the_interface() {
        let notice = Notice {
            revision: Revision(12),
            time_ms: 0,
            kind: NoticeKind::WorkerLost,
            subject: "w1".into(),
            text: "its session ended".into(),
            origin: Origin::new("quorate", "ended"),
            network: None,
            worker: None,
        };
        assert_eq!(
            serde_json::to_string(&NoticeRow::new(&notice)).unwrap(),
            r#"{"revision":12,"time":"1970-01-01T00:00:00.000Z","type":"worker_lost","subject":"w1","text":"its session ended","by":"quorate","reason":"ended"}"#
        );
    }
}
