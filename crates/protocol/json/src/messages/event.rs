//! Converts change stream events to the lines of `quorate watch --output json`, with human-readable
//! notices.
//!
//! Invariant: events are converted through their static types, not by reflection, since a snapshot
//! has very many records.

use prost::Message as _;
use quorate_core::{Notice, streams::notice};
use quorate_proto::{ConvertError, convert::WatchEvent, v1};
use serde::Serialize;

use super::{Part, text};
use crate::{changes::Step, notices::NoticeRow};

/// An event as JSON.
#[derive(Serialize)]
struct EventJson<'a> {
    #[serde(flatten)]
    step: Step<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    notices: Option<Vec<NoticeRow<'a>>>,
}

/// Converts a watch response to one part per event. The last part carries the resume token.
pub(super) fn parts(encoded: &[u8]) -> Result<Vec<Part>, ConvertError> {
    let answer = v1::WatchResponse::decode(encoded);
    let answer = answer.map_err(|error| ConvertError::new("", error.to_string()))?;
    let resume = answer.resume.as_ref().map(resume_token);
    let event = |event| Ok(Part { json: shown(&WatchEvent::try_from(event)?), resume: None });
    let mut parts =
        answer.events.into_iter().map(event).collect::<Result<Vec<_>, ConvertError>>()?;
    if let Some(last) = parts.last_mut() {
        last.resume = resume;
    }
    Ok(parts)
}

/// Formats a resume token.
pub(super) fn resume_token(token: &v1::ResumeToken) -> String {
    format!("{:016x}.{}.{}", token.cluster_id, token.restore_epoch, token.revision)
}

fn shown(event: &WatchEvent) -> String {
    let step = Step::from(event);
    let WatchEvent::Changes { time_ms, .. } = event else {
        return text(&step);
    };
    let notices = notices(event);
    let notices = notices.as_ref().map(|all| all.iter().map(NoticeRow::new).collect());
    text(&EventJson { step, time_ms: Some(*time_ms), notices })
}

/// Describes an event's changes as notices. Returns `None` if the previous records are not
/// included.
fn notices(event: &WatchEvent) -> Option<Vec<Notice>> {
    let WatchEvent::Changes { revision, changes, origin, time_ms, .. } = event else { return None };
    if !changes.iter().all(|change| change.previous.is_some() || change.created) {
        return None;
    }
    let seen = changes.iter().map(|change| notice::ChangedRecord {
        key: &change.key,
        previous: change.previous.as_deref().map(|record| &record.value),
        current: change.current.as_deref().map(|record| &record.value),
    });
    Some(notice::of_changes((*revision, *time_ms), origin, seen))
}
