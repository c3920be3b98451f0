//! Builds the messages of scripted watches.

use quorate_client::Reason;
use quorate_proto::{ErrorDetails, v1};

use crate::scripted::server::{CLUSTER, End, header};

/// An event without content.
pub(crate) fn event(r#type: v1::EventType, revision: u64) -> v1::Event {
    v1::Event { revision, r#type: r#type.into(), ..v1::Event::default() }
}

pub(crate) fn token(revision: u64) -> v1::ResumeToken {
    v1::ResumeToken { cluster_id: CLUSTER, restore_epoch: 0, revision }
}

/// One message with these events, and optionally a resume token.
pub(crate) fn message(events: Vec<v1::Event>, resume: Option<u64>) -> v1::WatchResponse {
    let revision = events.iter().map(|event| event.revision).max().unwrap_or(1);
    v1::WatchResponse { header: Some(header(revision)), events, resume: resume.map(token) }
}

/// Ends the stream because the coordinator has lost its quorum.
pub(crate) fn lost() -> End {
    End::Fail(ErrorDetails::new(Reason::NoQuorum, "out of contact").into())
}
