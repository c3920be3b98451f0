//! What the owner of a partition holds with it: named units of a pool and of its own worker.
//!
//! Invariants: a holding exists only during an ownership. Its units are written with the assignment, and never change. No unit of
//! a worker is in two holdings. A revocation is final: the partition stays `Releasing` until the ownership ends.

use crate::{
    allocations::{grant::Units, needs::never_fits},
    base::{
        extensible::extensible,
        key::{Key, PartitionId},
        level::WITH_NEEDS,
        name::Name,
        resources::Resources,
    },
    registry::{apply::ownership::lacks, policy::WorkerUnits},
    store::{
        command::RegisterWorker,
        record::{Partition, Worker},
        state::State,
    },
};

extensible! {
    /// The units of a partition's owner, and whether it may keep them. An ownership with nothing to say here has no record.
    pub struct Holding {
        /// The owner.
        1 => worker: Option<Name>, since WITH_NEEDS;
        /// The named units of the partition's allocation. They stay with the partition when it moves.
        2 => pool_units: Units, since WITH_NEEDS;
        /// The named units of the worker, which were chosen for this ownership.
        3 => worker_units: Units, since WITH_NEEDS;
        /// Whether the shard's needs have changed, or its worker no longer meets them. Its owner is asked to release it when the scheduler's gate admits that.
        4 => is_outdated: bool, since WITH_NEEDS;
        /// The end of the grace period of a revocation, in milliseconds since the Unix epoch. The owner must release the partition
        /// by then, even if it cannot save it.
        5 => revoked_until_ms: Option<u64>, since WITH_NEEDS;
    }
}

impl Holding {
    /// Returns all units that the owner may use. No resource has units of both the pool and the worker.
    #[must_use]
    pub fn units(&self) -> Units {
        let mut units = self.pool_units.clone();
        units.extend(self.worker_units.clone());
        units
    }
}

/// Returns the holding of a partition's owner, if it has one.
#[must_use]
pub fn holding_of<'a>(state: &'a State, id: &PartitionId) -> Option<&'a Holding> {
    state.value(&Key::of::<Holding>(id))
}

/// Returns whether a shard waits for its turn to be released, because its needs have changed.
#[must_use]
pub fn is_outdated(state: &State, id: &PartitionId) -> bool {
    holding_of(state, id).is_some_and(|holding| holding.is_outdated)
}

/// Returns whether a shard's needs have changed, and its owner can serve it on the former ones until the new ones can be met.
#[must_use]
pub fn has_new_needs(state: &State, id: &PartitionId) -> bool {
    is_outdated(state, id) && is_provided(state, id)
}

/// Returns whether the owner of a shard still declares all that it was assigned the shard with.
pub(crate) fn is_provided(state: &State, id: &PartitionId) -> bool {
    let Some(shard) = state.partition(id) else { return false };
    let Some(owner) = &shard.owner else { return false };
    let none = Units::new();
    let units = units_of_worker(state, &owner.worker).unwrap_or(&none);
    state.worker(&owner.worker).is_some_and(|worker| provides(state, id, shard, worker, units))
}

/// Returns the named units that a worker has registered, if it has any.
#[must_use]
pub fn units_of_worker<'a>(state: &'a State, worker: &Name) -> Option<&'a Units> {
    state.policy(&WorkerUnits(worker)).filter(|units| !units.is_empty())
}

/// Returns whether a worker with these units still declares the labels, resources and units that it owns a shard with.
pub(crate) fn provides(
    state: &State,
    id: &PartitionId,
    shard: &Partition,
    worker: &Worker,
    units: &Units,
) -> bool {
    let none = Units::new();
    let held = holding_of(state, id).map_or(&none, |holding| &holding.worker_units);
    let has_units = |(resource, _): (&Name, u64)| match (held.get(resource), units.get(resource)) {
        (Some(held), Some(listed)) => held.iter().all(|unit| listed.contains(unit)),
        (held, listed) => held.is_none() && listed.is_none(),
    };
    lacks(worker, shard).is_none()
        && never_fits(shard, worker).is_none()
        && shard.demand.iter().all(has_units)
}

/// Counts the records that an assignment binds to the owner's session: the partition and its grants.
#[must_use]
pub fn records_of_grant(state: &State, id: &PartitionId) -> u64 {
    1 + state.grants_of(id).count() as u64
}

/// Returns `capacity` with the number of units of each resource that has names.
pub(crate) fn counting_units(mut capacity: Resources, units: &Units) -> Resources {
    for (resource, names) in units {
        capacity.set(resource.clone(), names.len() as u64);
    }
    capacity
}

impl RegisterWorker {
    /// Returns the command that registers this worker with these named units. Without units, it needs no new feature level.
    #[must_use]
    pub fn with_units(self, units: Units) -> crate::Command {
        if units.is_empty() {
            crate::Command::RegisterWorker(self)
        } else {
            crate::Command::RegisterWithUnits(self, units)
        }
    }
}
