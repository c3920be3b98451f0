//! What the sidecar needs to serve or follow a set for another process.
//!
//! It runs the ownership loop itself, because it must kill its program before it releases a shard
//! that was not handed off in time.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{
    WorkerProfile, dataflow::definition::OwnershipOptions, internal::view_filter,
};
use quorate_core::{
    Key, Kind, Name, PartitionId, PlacedProcess, RecordValue as _, Standby, streams::view::Route,
};

use super::{
    ShardSet,
    definition::{self, Definition, count_in, define, includes, numbers},
    map::{changes_count, destination},
};
use crate::{Error, background::LogLimit, mirror::LiveMirror};

/// Returns the count that the set was created with and its present one, if it exists.
///
/// # Errors
/// Fails if it is invalid or has an unrelated count, or if the cluster is unavailable.
pub async fn counts(set: &ShardSet) -> Result<Option<(u32, u32)>, Error> {
    let found = definition::find(&set.client, &define(&set.name, set.count)?, &set.copy).await?;
    Ok(found.map(|found| (found.initial_count, found.count)))
}

/// Creates and configures the set. Returns the worker that serves it at `address`, the count that the set was created
/// with, and the options in effect.
///
/// # Errors
/// Fails like [`counts`], if the address is invalid, or if the set was resized and this copy does not follow that.
pub async fn enroll(
    set: &ShardSet,
    address: &str,
    standbys: Option<u32>,
) -> Result<((Name, WorkerProfile), u32, OwnershipOptions), Error> {
    let ShardSet { name, count, client, copy, .. } = set;
    let wanted = define(name, *count)?;
    definition::worker(&wanted, address, copy)?;
    let found = definition::create(client, &wanted, copy).await?;
    let present = found.count;
    if found.is_resized && !copy.is_resizable {
        return Err(Error::Invalid(format!(
            "shard set {name} was resized to {present} shards, so each worker needs the option `resizable`"
        )));
    } else if *count > present {
        tracing::warn!(
            set = name,
            "serving {present} shards until the set is resized: quorate shards resize {name} {count}"
        );
    }
    let options = definition::configure(client, &found.name, &set.ownership, standbys).await?;
    Ok((definition::worker(&found, address, copy)?, found.initial_count, options))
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
    /// Its standbys.
    pub standbys: Vec<Standby>,
}

/// Follows the owners of a network's partitions. Changes are coalesced until they are taken, so
/// memory is bounded by the number of partitions.
#[derive(Debug)]
pub struct OwnerMap {
    set: Option<Definition>,
    routes: LiveMirror,
    /// The number of shards, in a set.
    count: Option<u32>,
    taken: BTreeMap<Key, PartitionOwner>,
    dirty: BTreeSet<Key>,
    log: LogLimit,
}

impl OwnerMap {
    /// Loads the map of a network, or of a set that was created with `shards`. Neither need exist yet.
    ///
    /// # Errors
    /// Fails if the set is invalid, or the cluster is unavailable or denies access.
    pub async fn open(
        client: &quorate_client::Client,
        network: &Name,
        shards: Option<u32>,
    ) -> Result<Self, Error> {
        let set = shards.map(|count| define(network.as_str(), count)).transpose()?;
        let routes = LiveMirror::open(client, view_filter(Kind::Route, Some(network))).await?;
        Ok(Self {
            count: set.as_ref().map(|it| count_in(it, &routes)),
            dirty: routes.keys().cloned().collect(),
            set,
            routes,
            taken: BTreeMap::new(),
            log: LogLimit::default(),
        })
    }

    /// Waits until the map may have changed. Logs and retries failures. Cancel-safe.
    pub async fn changed(&mut self) {
        let followed = self.routes.next().await.map(|changed| {
            if changes_count(&self.routes, &changed) {
                self.count = self.set.as_ref().map(|it| count_in(it, &self.routes));
            }
            self.dirty.extend(changed.into_iter().map(|(key, _)| key));
        });
        if let Err(error) = followed
            && self.log.is_due()
        {
            tracing::warn!(%error, "cannot follow the owners of partitions; retrying");
        }
    }

    /// Returns the number of shards, in a set. During a resize, a new shard is shown with its parent's owner.
    #[must_use]
    pub fn count(&self) -> Option<u32> {
        self.count
    }

    /// Returns the partitions whose owner changed since the last call; all of them at first.
    pub fn take(&mut self) -> Vec<PartitionOwner> {
        let mut changes = Vec::new();
        for key in std::mem::take(&mut self.dirty) {
            let previous = self.taken.remove(&key);
            let Some(current) = self.owner(&key) else {
                changes.extend(previous.map(|it| PartitionOwner {
                    worker: None,
                    standbys: Vec::new(),
                    ..it
                }));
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
        let route = Route::of(self.routes.get(key)?)?;
        let is_split = route.served_by == route.partition;
        self.set.as_ref().is_none_or(|set| includes(set, route)).then(|| PartitionOwner {
            partition: route.partition.clone(),
            shard: self.set.as_ref().and(route.shards.first().copied()),
            worker: destination(route).map(|it| (it.worker.clone(), it.address.clone())),
            standbys: if is_split { route.standbys.clone() } else { Vec::new() },
        })
    }
}
