//! The one check whether a partition has what it needs of a pool, so that it may be assigned.
//!
//! The leader asks it before it places a partition, apply asks it again, and explanations show the answer.
//!
//! Invariant: no partition of a network is cleared unless all are. Half a pipeline finishes no message.
//!
//! It must not know whether a worker has room.

use std::collections::BTreeMap;

use crate::{
    access::lost_pools::has_lost_pool,
    allocations::{grant::covers, holding::Holding, needs::PartitionNeeds, pool::AllocationState},
    base::{
        key::{AllocationId, Key, PartitionId},
        level::WITH_NEEDS,
        name::Name,
    },
    registry::set::{Set, new_partition},
    store::{
        record::{Network, Partition},
        state::State,
    },
};

/// What keeps a partition from being assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Awaited {
    /// Its needs are new, and the leader has yet to update its record or its allocation.
    Update,
    /// The grant of this allocation.
    Grant(AllocationId),
    /// The permission for this pool, which its team has lost.
    Permission(Name),
    /// This other partition of its network, which waits for one of the above.
    Sibling(PartitionId),
}

/// Checks the partitions of one state. It reads each network that has a pool once.
#[derive(Debug)]
pub struct Clearance<'a> {
    state: &'a State,
    /// The first partition that waits, of each network that was read.
    networks: BTreeMap<Name, Option<PartitionId>>,
    /// Whether each name that was read is that of a set in which nothing is needed or held.
    plain_sets: BTreeMap<Name, bool>,
}

impl<'a> Clearance<'a> {
    /// Reads nothing yet.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        Self { state, networks: BTreeMap::new(), plain_sets: BTreeMap::new() }
    }

    /// Returns whether a partition with this record needs only a place on a worker, and holds nothing else. It then waits for
    /// nothing, and its requirement is met. Most shards are like that, and this reads only their set, once.
    pub fn is_plain(&mut self, id: &PartitionId, partition: &Partition) -> bool {
        let plain = new_partition();
        if !partition.processes.is_empty()
            || (&partition.demand, &partition.requires) != (&plain.demand, &plain.requires)
        {
            return false;
        }
        let is_plain = self.plain_sets.entry(id.network.clone());
        *is_plain.or_insert_with(|| is_plain_set(self.state, &id.network))
    }

    /// Returns what a partition waits for, or `None` if it may be assigned.
    pub fn awaited(&mut self, id: &PartitionId) -> Option<Awaited> {
        let state = self.state;
        if state.level() < WITH_NEEDS {
            return None;
        }
        if state.partition(id).is_some_and(|partition| self.is_plain(id, partition)) {
            return None;
        }
        if let Some(own) = awaited_by(state, id) {
            return Some(own);
        }

        state.value::<Network>(&Key::network(&id.network))?.spec.policy.source()?;
        let waiting = self.networks.entry(id.network.clone()).or_insert_with(|| {
            let mut ids = state.all_in::<Partition>(&id.network).map(|(id, _)| id);
            ids.find(|sibling| awaited_by(state, sibling).is_some())
        });
        waiting.clone().map(Awaited::Sibling)
    }
}

impl State {
    /// Returns whether a partition has what it needs of a pool. To check many partitions, use one [`Clearance`].
    #[must_use]
    pub fn may_assign(&self, id: &PartitionId) -> bool {
        Clearance::of(self).awaited(id).is_none()
    }
}

fn is_plain_set(state: &State, name: &Name) -> bool {
    let Some(set) = state.value::<Set>(&Key::set(name)) else { return false };
    set.needs.is_empty()
        && set.requires.is_empty()
        && state.all_in::<PartitionNeeds>(name).next().is_none()
        && state.all_in::<Holding>(name).next().is_none()
        && state.allocations_in(name).next().is_none()
}

/// Ignores the other partitions of a network.
fn awaited_by(state: &State, id: &PartitionId) -> Option<Awaited> {
    let partition = state.partition(id)?;
    let needs = state.needs(id)?;
    if !needs.are_recorded_in(partition) {
        return Some(Awaited::Update);
    }

    let required = state.required_by(id).next();
    let Some(wanted) = needs.pool else {
        return required.filter(|_| partition.owner.is_none()).map(|_| Awaited::Update);
    };
    if has_lost_pool(state, &id.network, &wanted.pool) {
        return Some(Awaited::Permission(wanted.pool));
    }
    let Some((required, allocation)) = required.and_then(|it| Some((it, state.allocation(it)?)))
    else {
        return Some(Awaited::Update);
    };

    // An owner may have more than it needs, until its surplus instances have stopped.
    let has_surplus = partition.owner.is_some() && covers(&allocation.amount, &wanted.amount);
    if !wanted.is(state, required) && !has_surplus {
        return Some(Awaited::Update);
    }
    let is_granted = matches!(allocation.state, AllocationState::Granted(_));
    (!is_granted).then(|| Awaited::Grant(required.clone()))
}
