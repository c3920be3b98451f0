//! Routes: where the requests for a partition go.

use serde::{Deserialize, Serialize};

use super::source::{Endpoint, Source, owner, read};
use crate::{
    allocations::{grant::Units, holding::Holding},
    base::{
        id::Epoch,
        key::{Key, PartitionId},
        name::Name,
    },
    registry::{
        set::{Set, former},
        standbys::{Replicas, Standby},
        status::{OwnerState, PartitionStatus},
    },
    store::{
        kind::RecordValue as _,
        record::{Partition, PartitionState},
    },
};

named_enums! {
    /// Whether a route can take requests.
    RouteState {
        /// The partition has no owner.
        Unowned = "unowned",
        /// Its owner has yet to load it.
        Loading = "loading",
        /// Its owner serves it.
        Serving = "serving",
        /// Its owner was asked to release it.
        Releasing = "releasing",
        /// Its last owner could not serve it, and gave it back.
        Failed = "failed",
    }
}

/// Where the requests for a partition go. A deleted partition has no route, even while its owner still releases it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Route {
    /// The partition.
    pub partition: PartitionId,
    /// Its shards, in a shard set. That is its own number, unless a release up to 0.6.0 has merged partitions.
    pub shards: Vec<u32>,
    /// The number of shards in its set, or 0 in another network. A key's shard is its CRC-32 modulo this.
    pub shard_count: u32,
    /// The number of shards that its set was created with, or 0 in another network.
    pub initial_shard_count: u32,
    /// The partition itself, or during a resize the shard that still has its keys. The fields below describe that one.
    pub served_by: PartitionId,
    /// Whether it can take requests.
    pub state: RouteState,
    /// Its owner.
    pub owner: Option<Endpoint>,
    /// The owner's fencing token.
    pub epoch: Option<Epoch>,
    /// Whether the owner has loaded it. This stays true while it is released.
    pub is_loaded: bool,
    /// Whether it has yet to split for a resize.
    pub is_splitting: bool,
    /// The worker that it is moving to.
    pub moving_to: Option<Name>,
    /// The worker that gave it back, while its state is `Failed`.
    pub failed_on: Option<Name>,
    /// The last error of an owner, which stays for a while after a recovery. Empty if there is none.
    pub error: String,
    /// Its standbys.
    pub standbys: Vec<Standby>,
    /// Why the last standby failed, until another is ready.
    pub standby_error: String,
    /// Whether it is in a named set. Its name is that of `partition` then, and it has no shard number or counts.
    pub is_named: bool,
    /// The named units that its owner holds for it, of its pool and of the worker.
    pub units: Units,
}

/// Returns the route of a partition that has no owner and is not a shard.
#[must_use]
pub fn unowned_route(partition: PartitionId) -> Route {
    Route {
        served_by: partition.clone(),
        partition,
        shards: Vec::new(),
        shard_count: 0,
        initial_shard_count: 0,
        state: RouteState::Unowned,
        owner: None,
        epoch: None,
        is_loaded: false,
        is_splitting: false,
        moving_to: None,
        failed_on: None,
        error: String::new(),
        standbys: Vec::new(),
        standby_error: String::new(),
        is_named: false,
        units: Units::new(),
    }
}

/// Returns the shard of a key in a set of `count` shards, unless that is 0.
#[must_use]
pub fn shard_of_key(key: &[u8], count: u32) -> Option<u32> {
    crc32fast::hash(key).checked_rem(count)
}

pub(super) fn route(source: &dyn Source, id: &PartitionId) -> Option<Route> {
    let record = source.record(&Key::partition(id))?;
    let partition =
        Partition::of(&record.value).filter(|it| it.state != PartitionState::Deleted)?;
    let replicas_of = |id: &PartitionId| read(source, id, Replicas::clone).unwrap_or_default();
    let replicas = replicas_of(id);

    let mut route = unowned_route(id.clone());
    route.set_shards(source, partition, &replicas);
    match replicas.parent {
        None => route.set_server(source, partition, replicas),
        Some(index) => {
            let parent = id.sibling(index);
            route.served_by = parent.clone();
            read(source, &parent, |it: &Partition| {
                route.set_server(source, it, replicas_of(&parent))
            });
        }
    }
    Some(route)
}

/// Returns a partition, and the shards whose keys it still has.
pub(crate) fn with_children(source: &dyn Source, id: &PartitionId) -> Vec<PartitionId> {
    let split =
        read(source, id, |it: &Replicas| it.splits_into.zip(it.shard_counts.last().copied()));
    let Some((new_count, old_count)) = split.flatten() else { return vec![id.clone()] };
    let indexes = (id.index()..new_count).step_by(old_count as usize);
    indexes.map(|index| id.sibling(index)).collect()
}

impl Route {
    /// What this reads of the set never changes, so only the partition's own records affect its route.
    fn set_shards(&mut self, source: &dyn Source, partition: &Partition, replicas: &Replicas) {
        let id = &self.partition;
        let (initial, shards) = match read(source, &id.network, Set::clone) {
            Some(set) if set.is_named => {
                self.is_named = true;
                return;
            }
            Some(set) => (Some(set.initial_count), vec![id.index()]),
            None => (
                former::initial_count_of(id, partition),
                former::shards(&partition.processes).collect(),
            ),
        };
        let Some(initial) = initial else { return };
        let resized = replicas.splits_into.or(replicas.shard_counts.last().copied());

        self.shards = shards;
        self.shard_count = resized.unwrap_or(initial);
        self.initial_shard_count = initial;
    }

    /// Takes the records of `served_by`.
    fn set_server(&mut self, source: &dyn Source, partition: &Partition, replicas: Replicas) {
        // An owner without a status has nothing to load, or does not report.
        let status = read(source, &self.served_by, PartitionStatus::clone).unwrap_or_default();
        let is_owned = partition.owner.is_some();
        self.state = match status.state {
            OwnerState::Failed => RouteState::Failed,
            _ if !is_owned => RouteState::Unowned,
            _ if partition.state != PartitionState::Assigned => RouteState::Releasing,
            OwnerState::Loading => RouteState::Loading,
            OwnerState::Serving => RouteState::Serving,
        };

        self.owner = owner(source, partition);
        self.epoch = partition.epoch.filter(|_| is_owned);
        self.units = read(source, &self.served_by, Holding::units).unwrap_or_default();
        self.is_loaded = is_owned && status.state == OwnerState::Serving;
        self.is_splitting = replicas.splits_into.is_some();
        self.moving_to.clone_from(&partition.target);
        self.failed_on = status.worker.filter(|_| status.state == OwnerState::Failed);
        self.error = status.error;
        self.standbys = replicas.standbys;
        self.standby_error = replicas.error;
    }
}
