//! Notices about partition ownership.
//!
//! Unless it completes a move to a named target, a grant of a previously owned partition is
//! `partition_recovered`, whether that owner was lost or released it: the changes of one revision
//! cannot distinguish the two.

use super::{ChangedRecord, Context, NoticeBody, NoticeKind};
use crate::{
    base::name::Name,
    registry::status::{OwnerState, PartitionStatus},
    store::record::{Owner, Partition, PartitionState},
};

pub(crate) fn partition(change: ChangedRecord<'_>, context: &Context) -> Option<NoticeBody> {
    super::set::membership(change, context).or_else(|| ownership(change, context))
}

fn ownership(change: ChangedRecord<'_>, context: &Context) -> Option<NoticeBody> {
    let (before, after) = change.values::<Partition>();
    let owner = |partition: Option<&'_ Partition>| partition.and_then(|it| it.owner.clone());
    let (kind, worker, text) = match (owner(before), owner(after)) {
        (Some(old), None)
            if after.is_none()
                && before?.processes.is_empty()
                && context.ended.contains(&old.session) =>
        {
            let text = format!(
                "worker {} was lost before it had released it, so the changes since its last save may be lost; the partition is deleted",
                old.worker
            );
            (NoticeKind::PartitionFailed, old.worker, text)
        }
        (Some(old), None) => lost(&old, after.is_none(), context),
        (None, Some(owner)) if is_deleted(after) => {
            let text =
                format!("worker {} was asked to stop processes that went elsewhere", owner.worker);
            (NoticeKind::PartitionReleaseRequested, owner.worker, text)
        }
        (old, Some(new)) if old.as_ref() != Some(&new) => granted(before, &new.worker),
        (Some(owner), Some(_)) => stayed(before?, after?, &owner.worker)?,
        // Unowned before and after. The network's notice covers partitions that are created or
        // deleted with it.
        _ => planned(before?, after?)?,
    };
    let network = change.key.as_partition().map(|id| id.network);
    let subject = change.key.text().into_owned();
    Some(NoticeBody { kind, subject, text, network, worker: Some(worker) })
}

pub(crate) fn partition_status(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    let (before, after) = change.values::<PartitionStatus>();
    let PartitionStatus { state, worker, error, .. } = after?;
    let worker = worker.clone()?;

    // An error stays in the record while the next owners load and serve.
    let text = if *state == OwnerState::Failed && before.is_none_or(|it| it.state != *state) {
        format!("worker {worker} gave it back: {error}")
    } else if !error.is_empty() && before.is_none_or(|it| it.error != *error) {
        format!("on worker {worker}: {error}")
    } else {
        return None;
    };
    let network = change.key.id::<PartitionStatus>().map(|id| id.network);
    let subject = change.key.text().into_owned();
    Some(NoticeBody {
        kind: NoticeKind::PartitionError,
        subject,
        text,
        network,
        worker: Some(worker),
    })
}

fn is_deleted(partition: Option<&Partition>) -> bool {
    partition.is_some_and(|partition| partition.state == PartitionState::Deleted)
}

/// Describes the end of an ownership. `gone` means that the partition was deleted too.
fn lost(owner: &Owner, gone: bool, context: &Context) -> (NoticeKind, Name, String) {
    let Owner { worker, session } = owner;
    let (kind, text) = match (gone, context.ended.contains(session)) {
        (true, true) => (
            NoticeKind::PartitionReleased,
            format!("worker {worker} was lost; the partition is deleted"),
        ),
        (true, false) => (
            NoticeKind::PartitionReleased,
            format!("worker {worker} released it; the partition is deleted"),
        ),
        (false, true) => {
            (NoticeKind::PartitionFailed, format!("worker {worker} was lost; it has no owner"))
        }
        (false, false) => {
            (NoticeKind::PartitionReleased, format!("worker {worker} released it; it has no owner"))
        }
    };
    (kind, worker.clone(), text)
}

fn granted(before: Option<&Partition>, worker: &Name) -> (NoticeKind, Name, String) {
    let had_epoch = before.is_some_and(|before| before.epoch.is_some());
    let moved = before.is_some_and(|before| before.target.as_ref() == Some(worker));
    let (kind, text) = if moved {
        (NoticeKind::PartitionAssigned, format!("moved to worker {worker}"))
    } else if had_epoch {
        (NoticeKind::PartitionRecovered, format!("taken over by worker {worker}"))
    } else {
        (NoticeKind::PartitionAssigned, format!("granted to worker {worker}"))
    };
    (kind, worker.clone(), text)
}

/// Describes a new target that is set without a request to release the partition.
fn planned(before: &Partition, after: &Partition) -> Option<(NoticeKind, Name, String)> {
    let target = after.target.clone().filter(|_| before.target != after.target)?;
    let text = format!("is to move to worker {target}");
    Some((NoticeKind::PartitionMovePlanned, target, text))
}

/// Describes a change that kept the same owner, if it deserves a notice.
fn stayed(
    before: &Partition,
    after: &Partition,
    worker: &Name,
) -> Option<(NoticeKind, Name, String)> {
    use PartitionState::{Assigned, Deleted, Releasing};
    let asked = NoticeKind::PartitionReleaseRequested;
    let (kind, text) = match (before.state, after.state) {
        (Releasing, Releasing) if before.target == after.target => return None,
        (_, Releasing) => {
            let to = match &after.target {
                Some(target) => format!(", to move to worker {target}"),
                None => String::new(),
            };
            (asked, format!("worker {worker} was asked to release it{to}"))
        }
        (Assigned | Releasing, Deleted) => (
            asked,
            format!("worker {worker} was asked to release it, because its network removed it"),
        ),
        (Assigned, Assigned) if before.target.is_none() || after.target.is_some() => {
            return planned(before, after);
        }
        (Assigned | Releasing | Deleted, Assigned) => {
            (NoticeKind::PartitionKept, format!("worker {worker} keeps it"))
        }
        _ => return None,
    };
    Some((kind, worker.clone(), text))
}
