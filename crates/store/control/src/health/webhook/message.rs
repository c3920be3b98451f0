//! The webhook payload: one JSON object for each alert that is raised, changes its severity or is
//! cleared.

use bytes::Bytes;
use quorate_core::{Alert, Change, Event, Record, Versioned};
use serde::Serialize;

/// Identifies the cluster that an alert comes from.
#[derive(Debug, Serialize)]
pub(super) struct Cluster {
    pub(super) name: String,
    pub(super) id: String,
}

#[derive(Debug, Serialize)]
struct Message<'a> {
    cluster: &'a Cluster,
    alert: PostedAlert<'a>,
    /// `firing` or `resolved`.
    state: &'static str,
    /// The revision at which the alert entered this state.
    revision: u64,
}

/// The alert's fields. For a cleared alert, their last values.
#[derive(Debug, Serialize)]
struct PostedAlert<'a> {
    check: &'a str,
    subject: &'a str,
    severity: &'static str,
    message: &'a str,
    value: u64,
    since_ms: u64,
}

/// Returns the request bodies for the alert changes in `event`.
pub(super) fn bodies<'a>(
    cluster: &'a Cluster,
    event: &'a Event,
) -> impl Iterator<Item = Bytes> + 'a {
    event.changes.iter().filter_map(|change| {
        let id = change.key.id::<Alert>()?;
        let (alert, state) = changed(change)?;
        let posted = PostedAlert {
            check: id.check.as_str(),
            subject: &id.subject,
            severity: alert.severity.as_str(),
            message: &alert.message,
            value: alert.value,
            since_ms: alert.since_ms,
        };
        let message = Message { cluster, alert: posted, state, revision: event.revision.get() };
        serde_json::to_vec(&message).ok().map(Bytes::from)
    })
}

/// Returns the changed alert and its new state, or `None` if the change is not posted.
fn changed(change: &Change) -> Option<(&Alert, &'static str)> {
    match (alert(change.previous.as_deref()), alert(change.current.as_deref())) {
        (Some(before), None) => Some((before, "resolved")),
        (Some(before), Some(now)) if before.severity == now.severity => None,
        (_, Some(now)) => Some((now, "firing")),
        (None, None) => None,
    }
}

fn alert(record: Option<&Versioned<Record>>) -> Option<&Alert> {
    match &record?.value {
        Record::Alert(alert) => Some(alert),
        _ => None,
    }
}
