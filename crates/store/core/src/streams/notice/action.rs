//! Notices about operators' actions, one for each subject.

use super::{ChangedRecord, NoticeBody, NoticeKind};
use crate::{
    cluster::action::{Action, scope},
    store::record::Network,
};

/// Returns nothing for other records, and for a type of action that a later release has added.
pub(super) fn bodies(change: ChangedRecord<'_>) -> Vec<NoticeBody> {
    let (_, Some(action)) = change.values::<Action>() else { return Vec::new() };
    let Some(kind) = change.key.text().split('/').next().and_then(NoticeKind::from_text) else {
        return Vec::new();
    };

    let mut text = describe(kind).to_owned();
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
        network: scope(kind, subject).and_then(|it| it.id::<Network>()),
        worker: action.worker.clone(),
    };
    action.subjects.iter().map(body).collect()
}

fn describe(kind: NoticeKind) -> &'static str {
    match kind {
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
        NoticeKind::WorkerCordoned => "gets no partitions, even after a restart",
        NoticeKind::WorkerUncordoned => "its cordon was removed",
        NoticeKind::PoolCreated => "created",
        NoticeKind::PoolChanged => "changed",
        NoticeKind::PoolDeleted => "deleted",
        NoticeKind::AllocationReleased => "released",
        NoticeKind::QuotaSet => "quota set",
        NoticeKind::QuotaReset => "quota reset",
        NoticeKind::LeaderTransferred => "is the leader",
        NoticeKind::LeaderElected => "was elected as the leader",
        NoticeKind::MemberPromoted => "is a voter",
        other => other.as_str(),
    }
}
