//! The webhook payload: one JSON object for each alert that is raised, changes its severity or is
//! cleared.

use bytes::Bytes;
use quorate_core::{Alert, Change, Event, MemberId, Record, Revision, Versioned};
use serde::Serialize;

use super::outages::Transition;

const FIRING: &str = "firing";
const RESOLVED: &str = "resolved";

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
        let alert = PostedAlert::new(id.check.as_str(), &id.subject, alert);
        Some(Message { cluster, alert, state, revision: event.revision.get() }.encode())
    })
}

/// Returns the request body for an outage of `member`, whose state has `revision`.
pub(super) fn outage_body(
    cluster: &Cluster,
    check: &str,
    member: MemberId,
    transition: &Transition,
    revision: Revision,
) -> Bytes {
    let (alert, state) = match transition {
        Transition::Began(alert) => (alert, FIRING),
        Transition::Ended(alert) => (alert, RESOLVED),
    };
    let subject = member.to_string();
    let alert = PostedAlert::new(check, &subject, alert);
    Message { cluster, alert, state, revision: revision.get() }.encode()
}

impl Message<'_> {
    fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("it has only text and numbers").into()
    }
}

impl<'a> PostedAlert<'a> {
    fn new(check: &'a str, subject: &'a str, alert: &'a Alert) -> Self {
        let Alert { severity, message, value, since_ms } = alert;
        let severity = severity.as_str();
        Self { check, subject, severity, message, value: *value, since_ms: *since_ms }
    }
}

/// Returns the changed alert and its new state, or `None` if the change is not posted.
fn changed(change: &Change) -> Option<(&Alert, &'static str)> {
    match (alert(change.previous.as_deref()), alert(change.current.as_deref())) {
        (Some(before), None) => Some((before, RESOLVED)),
        (Some(before), Some(now)) if before.severity == now.severity => None,
        (_, Some(now)) => Some((now, FIRING)),
        (None, None) => None,
    }
}

fn alert(record: Option<&Versioned<Record>>) -> Option<&Alert> {
    match &record?.value {
        Record::Alert(alert) => Some(alert),
        _ => None,
    }
}
