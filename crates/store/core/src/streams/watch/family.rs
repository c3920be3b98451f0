//! Which records belong to which.
//!
//! ```text
//! worker -- partition -+- status, throughput, load
//!    |                 +- connection -- status, load
//!   load               +- allocation -- status, load
//! ```
//!
//! A *companion* is a status, throughput or load. Its key names its *parent*.

use super::past::record_at;
use crate::{
    allocations::pool::Holder,
    base::{
        id::Revision,
        key::{Key, Kind, LoadId, PartitionId},
    },
    store::{
        record::{Load, Record},
        state::State,
    },
};

/// Returns the parent of a companion.
pub(super) fn parent(key: &Key) -> Option<Key> {
    let kind = match key.kind {
        Kind::PartitionStatus | Kind::Throughput => Kind::Partition,
        Kind::ConnectionStatus => Kind::Connection,
        Kind::AllocationStatus => Kind::Allocation,
        Kind::Load => return key.id::<Load>().map(|id| id.subject()),
        _ => return None,
    };
    Some(Key { kind, bytes: key.bytes.clone() })
}

/// Returns the keys that a record's companions have, if they exist.
pub(super) fn companions(key: &Key) -> Vec<Key> {
    let of_kind = |kind| Key { kind, bytes: key.bytes.clone() };
    match key.kind {
        Kind::Worker => vec![of_kind(Kind::Load)],
        Kind::Partition => {
            [Kind::PartitionStatus, Kind::Throughput, Kind::Load].map(of_kind).into()
        }
        Kind::Connection => [Kind::ConnectionStatus, Kind::Load].map(of_kind).into(),
        Kind::Allocation => {
            let load = key.as_allocation().map(|id| Key::of::<Load>(&LoadId::Allocation(id)));
            load.into_iter().chain([of_kind(Kind::AllocationStatus)]).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns keys that include all records that have belonged to a partition at any revision from `since` on.
pub(super) fn dependents(state: &State, id: &PartitionId, since: Revision) -> Vec<Key> {
    let mut keys = companions(&Key::partition(id));
    for key in children(state, id, since) {
        keys.extend(companions(&key));
        keys.push(key);
    }
    keys
}

/// Returns the connections and allocations that a partition has had at any revision from `since` on.
pub(super) fn children(state: &State, id: &PartitionId, since: Revision) -> Vec<Key> {
    let mut keys: Vec<Key> = state.connections_of(id).iter().map(Key::connection).collect();
    keys.extend(state.allocations_of(id).map(Key::allocation));
    if since < state.revision {
        keys.extend(state.history.deleted_of(id, since));
    }
    keys
}

/// Returns the partitions that a record belongs to at a revision.
pub(super) fn partitions_of(state: &State, key: &Key, at: Revision) -> Vec<PartitionId> {
    let parent = parent(key);
    let key = parent.as_ref().unwrap_or(key);
    match key.kind {
        Kind::Partition => key.as_partition().into_iter().collect(),
        Kind::Connection => key.as_connection().into_iter().flat_map(|id| id.ends()).collect(),
        Kind::Allocation => record_at(state, key, at)
            .and_then(|it| holder(&it.value).cloned())
            .into_iter()
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns whether a key is that of an allocation, or of one of its companions.
pub(super) fn is_of_allocation(key: &Key) -> bool {
    parent(key).map_or(key.kind, |parent| parent.kind) == Kind::Allocation
}

/// Returns the partition that holds an allocation.
pub(crate) fn holder(record: &Record) -> Option<&PartitionId> {
    let Record::Allocation(allocation) = record else { return None };
    match &allocation.holder {
        Holder::Partition(id) => Some(id),
        Holder::Session(_) => None,
    }
}
