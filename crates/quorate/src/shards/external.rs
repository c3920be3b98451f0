//! What the sidecar needs to serve or follow a set for another process.
//!
//! It runs the ownership loop itself, because it must kill its program before it releases a shard
//! that was not handed off in time.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{WorkerProfile, definition::OwnershipOptions};
use quorate_core::{Key, Name, PartitionId, PartitionState, PlacedProcess, Record};

use super::{
    ShardSet,
    definition::{Definition, numbers},
};
use crate::{Error, background::LogLimit, mirror::LiveMirror};

/// Returns whether the set exists.
///
/// # Errors
/// Fails if it is invalid or has another count, or if the cluster is unavailable.
pub async fn exists(set: &ShardSet) -> Result<bool, Error> {
    Definition::new(&set.name, set.count)?.exists(&set.client).await
}

/// Creates and configures the set. Returns the worker that serves it at `address`, and the options
/// in effect.
///
/// # Errors
/// Fails like [`exists`], or if the address is invalid.
pub async fn enroll(
    set: &ShardSet,
    address: &str,
) -> Result<(Name, WorkerProfile, OwnershipOptions), Error> {
    let definition = Definition::new(&set.name, set.count)?;
    let (worker, profile) = definition.worker(address, &set.copy)?;
    definition.create(&set.client).await?;
    Ok((worker, profile, definition.configure(&set.client, &set.ownership).await?))
}

/// Returns the number of the shard that a partition with these processes holds.
#[must_use]
pub fn shard_number(processes: &[PlacedProcess]) -> Option<u32> {
    numbers(processes).next()
}

/// Where a partition is served.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionOwner {
    /// The partition.
    pub partition: PartitionId,
    /// Its shard, in a shard set.
    pub shard: Option<u32>,
    /// The owner's name and address. `None` if the partition is unowned, being released or deleted.
    pub worker: Option<(Name, String)>,
}

/// Follows the owners of a network's partitions. Changes are coalesced until they are taken, so
/// memory is bounded by the number of partitions.
#[derive(Debug)]
pub struct OwnerMap {
    set: Option<Definition>,
    partitions: LiveMirror,
    workers: LiveMirror,
    taken: BTreeMap<Key, PartitionOwner>,
    dirty: BTreeSet<Key>,
    log: LogLimit,
}

impl OwnerMap {
    /// Loads the map of a network, or of a set of `shards`. Neither need exist yet.
    ///
    /// # Errors
    /// Fails if the set is invalid, or the cluster is unavailable or denies access.
    pub async fn open(
        client: &quorate_client::Client,
        network: &Name,
        shards: Option<u32>,
    ) -> Result<Self, Error> {
        let set = shards.map(|count| Definition::new(network.as_str(), count)).transpose()?;
        let prefix = set.as_ref().map(Definition::worker_prefix).unwrap_or_default();
        let (partitions, workers) = super::map::mirrors(client, network, prefix).await?;
        let dirty = partitions.keys().cloned().collect();
        Ok(Self {
            set,
            partitions,
            workers,
            taken: BTreeMap::new(),
            dirty,
            log: LogLimit::default(),
        })
    }

    /// Waits until the map may have changed. Logs and retries failures. Cancel-safe.
    pub async fn changed(&mut self) {
        let followed = tokio::select! {
            changed = self.partitions.next() => {
                changed.map(|it| self.dirty.extend(it.into_iter().map(|(key, _)| key)))
            }
            changed = self.workers.next() => changed.map(|changed| {
                if !changed.is_empty() {
                    self.dirty.extend(self.partitions.keys().cloned());
                }
            }),
        };
        if let Err(error) = followed
            && self.log.is_due()
        {
            tracing::warn!(%error, "cannot follow the owners of partitions; retrying");
        }
    }

    /// Returns the partitions whose owner changed since the last call; all of them at first.
    pub fn take(&mut self) -> Vec<PartitionOwner> {
        let mut changes = Vec::new();
        for key in std::mem::take(&mut self.dirty) {
            let previous = self.taken.remove(&key);
            let Some(current) = self.owner(&key) else {
                changes.extend(previous.map(|it| PartitionOwner { worker: None, ..it }));
                continue;
            };
            if previous.as_ref() != Some(&current) {
                changes.push(current.clone());
            }
            self.taken.insert(key, current);
        }
        changes
    }

    fn owner(&self, key: &Key) -> Option<PartitionOwner> {
        let Record::Partition(record) = self.partitions.get(key)? else { return None };
        let is_foreign = self.set.as_ref().is_some_and(|set| !set.includes(record));
        if is_foreign || record.state == PartitionState::Deleted {
            return None;
        }
        let owner = record.owner.as_ref().filter(|_| record.state == PartitionState::Assigned);
        let worker =
            owner.and_then(|owner| match self.workers.get(&Key::worker(&owner.worker))? {
                Record::Worker(worker) => Some((owner.worker.clone(), worker.address.clone())),
                _ => None,
            });
        let shard = self.set.as_ref().and_then(|_| shard_number(&record.processes));
        Some(PartitionOwner { partition: key.as_partition()?, shard, worker })
    }
}
