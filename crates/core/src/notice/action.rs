//! Notices about operators' actions, one for each subject.

use super::{ChangedRecord, NoticeBody, NoticeKind};
use crate::action::Action;

/// Returns nothing for other records, and for a type of action that a later release has added.
pub(super) fn bodies(change: ChangedRecord<'_>) -> Vec<NoticeBody> {
    let (_, Some(action)) = change.values::<Action>() else { return Vec::new() };
    let Some(kind) = NoticeKind::from_text(&change.key.text()) else { return Vec::new() };

    let in_network = network_text(kind);
    let mut text = in_network.unwrap_or_else(|| cluster_text(kind)).to_owned();
    if let (NoticeKind::PartitionPinned, Some(worker)) = (kind, &action.worker) {
        text += &format!(" to worker {worker}");
    }
    if !action.detail.is_empty() {
        text += &format!(": {}", action.detail);
    }
    if action.omitted > 0 {
        text += &format!(" ({} more are not listed)", action.omitted);
    }

    let body = |subject: &String| NoticeBody {
        kind,
        subject: subject.clone(),
        text: text.clone(),
        network: in_network.and_then(|_| subject.split('/').next()?.parse().ok()),
        worker: action.worker.clone(),
    };
    action.subjects.iter().map(body).collect()
}

/// Describes an action whose subjects begin with the name of their network.
fn network_text(kind: NoticeKind) -> Option<&'static str> {
    Some(match kind {
        NoticeKind::PartitionPinned => "pinned",
        NoticeKind::PartitionUnpinned => "unpinned",
        NoticeKind::PartitionResumed => "its holds were ended",
        NoticeKind::ConnectionRetried => "asked to reconnect",
        NoticeKind::ProcessesScaled => "scaled",
        NoticeKind::NetworkOptionsChanged => "its options were changed",
        NoticeKind::NetworkChangeRequested => "a change waits for the network to drain",
        NoticeKind::NetworkPaused => "paused",
        NoticeKind::NetworkResumed => "resumed",
        NoticeKind::NetworkStateChanged => "its saved state is being changed",
        NoticeKind::DeadLetterRemoved => "a failed message left its dead-letter queue",
        _ => return None,
    })
}

fn cluster_text(kind: NoticeKind) -> &'static str {
    match kind {
        NoticeKind::WorkerCordoned => "gets no partitions, even after a restart",
        NoticeKind::WorkerUncordoned => "its cordon was removed",
        NoticeKind::PoolCreated => "created",
        NoticeKind::PoolChanged => "changed",
        NoticeKind::PoolDeleted => "deleted",
        NoticeKind::AllocationReleased => "released",
        NoticeKind::QuotaSet => "quota set",
        NoticeKind::QuotaReset => "quota reset",
        NoticeKind::LeaderTransferred => "is the leader",
        NoticeKind::MemberPromoted => "is a voter",
        other => other.as_str(),
    }
}
