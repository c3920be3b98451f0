//! The records that rows are made from, and the lookups that several views share.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        key::{ConnectionId, Key, PartitionId},
        name::Name,
    },
    store::{
        kind::RecordValue,
        record::{Partition, Record, Versioned, Worker},
    },
};

/// The records at one revision.
pub trait Source {
    /// Returns one record.
    fn record(&self, key: &Key) -> Option<Arc<Versioned<Record>>>;

    /// Returns at least the partitions that a worker owns.
    fn partitions_of(&self, worker: &Name) -> BTreeSet<PartitionId>;

    /// Returns at least the connections that begin or end at these partitions.
    fn connections_of(&self, partitions: &BTreeSet<PartitionId>) -> Vec<ConnectionId>;
}

/// A worker, and where to reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Endpoint {
    /// Its name.
    pub worker: Name,
    /// The address that it has registered.
    pub address: String,
}

/// Creates an endpoint.
#[must_use]
pub fn endpoint(worker: Name, address: String) -> Endpoint {
    Endpoint { worker, address }
}

/// Calls `use_value` with the value of a record, if that exists.
pub(super) fn read<T: RecordValue, R>(
    source: &dyn Source,
    id: &T::Id,
    use_value: impl FnOnce(&T) -> R,
) -> Option<R> {
    T::of(&source.record(&Key::of::<T>(id))?.value).map(use_value)
}

/// Returns a partition's owner. Its address is empty if the source lacks the worker, which a state never does.
pub(super) fn owner(source: &dyn Source, partition: &Partition) -> Option<Endpoint> {
    let worker = &partition.owner.as_ref()?.worker;
    let address = read(source, worker, |it: &Worker| it.address.clone());
    Some(endpoint(worker.clone(), address.unwrap_or_default()))
}
