//! The copies of a partition: its owner and its standbys, and in a resized shard set, the keys that they hold.
//!
//! A standby is a warm-up that does not end. It has no epoch of the partition, so fencing does not know it. A planned move
//! makes its target a standby, and asks the owner to release once that is ready.
//!
//! Invariant: a record names the partition's owner, target and processes as of the same revision, and only standbys whose
//! sessions are alive. So a worker's stream has all that it needs, in order.

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        extensible::{Since, extensible},
        id::{Epoch, SessionId},
        key::{Key, PartitionId},
        level::WITH_REPLICAS,
        name::Name,
    },
    registry::{
        labels::serves,
        options::{OwnershipOptions, ownership_options},
        policy::is_stopping,
    },
    store::{
        record::{Partition, PlacedProcess, Worker, WorkerState},
        state::State,
    },
};

/// The most standbys that a network can ask for.
pub const STANDBYS_MAX: u32 = 4;

impl Since for Vec<Standby> {}
impl Since for Vec<PlacedProcess> {}

extensible! {
    /// The copies of a partition. Only one with standbys, or of a resized shard set, has this record.
    pub struct Replicas {
        /// Its owner.
        1 => owner: Option<Name>, since WITH_REPLICAS;
        /// The owner's address. Empty without an owner.
        2 => address: String, since WITH_REPLICAS;
        /// The worker that it is moving to.
        3 => target: Option<Name>, since WITH_REPLICAS;
        /// Its processes.
        4 => processes: Vec<PlacedProcess>, since WITH_REPLICAS;
        /// Its standbys. During a move or a replacement, there are more than its network asks for.
        5 => standbys: Vec<Standby>, since WITH_REPLICAS;
        /// Why the last standby failed, until another is ready.
        6 => error: String, since WITH_REPLICAS;
        /// The counts that its shard set has had. It holds the keys whose hash modulo the last one is its number.
        7 => shard_counts: Vec<u32>, since WITH_REPLICAS;
        /// The count that it takes on when it splits.
        8 => splits_into: Option<u32>, since WITH_REPLICAS;
        /// The shard that still holds its keys. Until that has split, it is not granted.
        9 => parent: Option<u32>, since WITH_REPLICAS;
    }
}

/// A worker that follows a partition's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Standby {
    /// The worker.
    pub worker: Name,
    /// Its session.
    pub session: SessionId,
    /// Its address.
    pub address: String,
    /// When it was told to start, or to start again. Its reports name this. It is no fencing token.
    pub since: Epoch,
    /// Whether it has caught up.
    pub is_ready: bool,
    /// Whether it is dropped once its replacement is ready.
    pub is_leaving: bool,
}

/// Returns a standby that is not ready.
#[must_use]
pub fn standby(worker: Name, session: SessionId, address: String, since: Epoch) -> Standby {
    Standby { worker, session, address, since, is_ready: false, is_leaving: false }
}

/// A change that the leader makes to the copies of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaStep {
    /// Makes a worker a standby, or keeps one that was leaving.
    Add(Name),
    /// Marks a standby as leaving.
    Retire(Name),
    /// Removes a standby, unless it is the last ready copy. A move's target starts again instead, unless it is ready.
    Drop(Name),
    /// Removes all standbys, if the network asks for none.
    Clear,
    /// Asks the owner of a shard that is to split to release it. One without an owner splits immediately.
    Split,
}

impl Replicas {
    /// Returns the workers whose streams have this record.
    pub(crate) fn workers(&self) -> impl Iterator<Item = &Name> {
        self.owner.iter().chain(&self.target).chain(self.standbys.iter().map(|it| &it.worker))
    }
}

/// Returns the record of a partition, if it has one.
#[must_use]
pub fn of_partition<'a>(state: &'a State, id: &PartitionId) -> Option<&'a Replicas> {
    state.value(&Key::of::<Replicas>(id))
}

/// Returns the standbys of a partition.
#[must_use]
pub fn standbys_of<'a>(state: &'a State, id: &PartitionId) -> &'a [Standby] {
    of_partition(state, id).map_or(&[], |it| &it.standbys)
}

/// Returns the standbys of a partition that are ready, and whose workers accept partitions.
#[must_use]
pub fn promotable<'a>(state: &'a State, id: &PartitionId) -> Vec<&'a Name> {
    let ready = standbys_of(state, id).iter().filter(|it| it.is_ready).map(|it| &it.worker);
    let active =
        ready.filter(|it| state.worker(it).is_some_and(|it| it.state == WorkerState::Active));
    active.filter(|worker| super::policy::reserved_against(state, worker, id).is_none()).collect()
}

/// Returns whether a worker has declared that it can be a standby.
#[must_use]
pub fn keeps_standbys(state: &State, worker: &Worker) -> bool {
    let record = worker.session.and_then(|id| state.policy(&id));
    record.is_some_and(|it| it.keeps_standbys)
}

/// Returns how many standbys each partition of a network should have. That is none while none of its owners can be one,
/// as after the rollback of the release that has asked for them.
#[must_use]
pub fn wanted_standbys(state: &State, network: &Name) -> u32 {
    let count = ownership_options(state, network).standbys;
    if count == 0 {
        return 0;
    }
    let mut owners = state.all_in::<Partition>(network).filter_map(|(_, it)| it.owner.as_ref());
    let can_follow =
        owners.any(|owner| state.policy(&owner.session).is_some_and(|it| it.keeps_standbys));
    if can_follow { count } else { 0 }
}

/// Returns whether a partition's planned moves wait for a standby. An owner that knows none would not wait.
#[must_use]
pub fn is_replicated(state: &State, partition: &Partition, options: &OwnershipOptions) -> bool {
    let owner = || state.worker(&partition.owner.as_ref()?.worker);
    options.standbys > 0 && owner().is_some_and(|it| keeps_standbys(state, it))
}

/// Returns the ready standby that takes over from the owner of a moving partition.
pub(crate) fn successor<'a>(
    state: &'a State,
    id: &PartitionId,
    partition: &Partition,
) -> Option<&'a Name> {
    let (ready, owner) = (promotable(state, id), state.worker(&partition.owner.as_ref()?.worker)?);
    let any = (id.fingerprint() as usize).checked_rem(ready.len()).map(|at| ready[at]);
    let target = ready.into_iter().find(|it| Some(*it) == partition.target.as_ref());
    target.or(any.filter(|_| owner.state == WorkerState::Draining))
}

/// Returns whether the owner of a replicated partition that is moving may be asked to release it.
pub(crate) fn may_hand_over(state: &State, id: &PartitionId, partition: &Partition) -> bool {
    let target = partition.target.as_ref().and_then(|it| state.worker(it));
    let owner = partition.owner.as_ref().and_then(|it| state.worker(&it.worker));
    let could_follow = |(_, it): (Name, &Worker)| {
        it.state == WorkerState::Active
            && partition.requires.iter().all(|(label, value)| it.labels.get(label) == Some(value))
            && serves(state, it, &id.network)
            && state.counts_for(it, &id.network)
            && keeps_standbys(state, it)
    };
    successor(state, id, partition).is_some()
        || target.is_some_and(|it| !keeps_standbys(state, it) && !promotable(state, id).is_empty())
        || owner.is_some_and(|it| is_stopping(state, it) && !state.all().any(could_follow))
}
