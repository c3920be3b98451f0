//! Notices about shard sets, and about the partitions that are added to them and removed.
//!
//! Sets share their names with networks, and the types of their notices, whichever form they are stored in.

use super::{ChangedRecord, Context, NoticeBody, NoticeKind};
use crate::{
    base::{key::Key, name::Name},
    connections::edge::Edge,
    registry::set::{Set, ShardSet, former},
    store::record::{Network, Partition, PartitionState},
};

pub(crate) fn set(change: ChangedRecord<'_>, context: &Context) -> Option<NoticeBody> {
    let name = change.key.id::<Set>()?;
    let described = |set: &Set| ShardSet::of_record(&name, set);
    let (kind, text) = match change.values::<Set>() {
        (None, Some(_)) if context.definitions.contains(&Key::network(&name)) => {
            (NoticeKind::SetConverted, "it is no longer stored as a network".to_owned())
        }
        (None, Some(set)) => (NoticeKind::NetworkCreated, describe(&described(set))),
        (Some(before), Some(set)) if before.count != set.count => {
            (NoticeKind::NetworkChanged, describe(&described(set)))
        }
        (Some(_), Some(_)) => {
            (NoticeKind::NetworkOptionsChanged, "its options were changed".to_owned())
        }
        (_, None) => (NoticeKind::NetworkDeleted, "deleted".to_owned()),
    };
    Some(NoticeBody { kind, subject: name.to_string(), text, network: Some(name), worker: None })
}

/// Describes an edge under its sending set. The notice of a deleted set covers the edges that go with it.
pub(crate) fn edge(change: ChangedRecord<'_>, context: &Context) -> Option<NoticeBody> {
    let id = change.key.id::<Edge>()?;
    if id.ends().iter().any(|end| context.definitions.contains(&Key::set(end.set()))) {
        return None;
    }
    let verb = if change.current.is_some() { "connected to" } else { "disconnected from" };
    Some(NoticeBody {
        kind: NoticeKind::NetworkOptionsChanged,
        subject: id.from.set().to_string(),
        text: format!("{} was {verb} {}", id.from, id.to),
        network: Some(id.from.set().clone()),
        worker: None,
    })
}

/// Describes a network that stands for a set.
pub(super) fn describe_former(name: &Name, network: &Network) -> Option<String> {
    former::of(name, &network.spec).as_ref().map(describe)
}

fn describe(set: &ShardSet) -> String {
    match set.count {
        _ if set.is_named => "a named shard set".to_owned(),
        1 => "a shard set of 1 shard".to_owned(),
        count => format!("a shard set of {count} shards"),
    }
}

/// Describes a partition that joins or leaves a set. The set's own notice covers those that come or go with it.
pub(super) fn membership(change: ChangedRecord<'_>, context: &Context) -> Option<NoticeBody> {
    let (before, after) = change.values::<Partition>();
    let is_member = |partition: &Partition| partition.state != PartitionState::Deleted;
    let is_added = after.is_some_and(is_member);
    if before.is_some_and(is_member) == is_added || !after.or(before)?.processes.is_empty() {
        return None;
    }
    let set = change.key.as_partition()?.network;
    if context.is_filling || context.definitions.contains(&Key::set(&set)) {
        return None;
    }

    let worker = after.and_then(|partition| partition.owner.as_ref()).map(|it| it.worker.clone());
    let text = match (is_added, &worker) {
        (true, None) => "added".to_owned(),
        (true, Some(worker)) => format!("added again; worker {worker} has yet to release it"),
        (false, None) => "removed".to_owned(),
        (false, Some(worker)) => format!("removed; worker {worker} was asked to release it"),
    };
    let kind = if is_added { NoticeKind::PartitionAdded } else { NoticeKind::PartitionRemoved };
    Some(NoticeBody {
        kind,
        subject: change.key.text().into_owned(),
        text,
        network: Some(set),
        worker,
    })
}
