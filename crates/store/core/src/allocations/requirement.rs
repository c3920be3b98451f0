//! A partition's requirement: the part of its needs that is allocated from the pool of its set or network.
//!
//! A requirement derives from the records alone, and a matching allocation may not exist yet. The
//! leader finds such mismatches and proposes a command, on which apply creates the allocation.

use crate::{
    access::lost_pools::has_lost_pool,
    allocations::{
        grant::{Units, status_of, union},
        holding::{holding_of, provides, units_of_worker},
        needs::Needs,
        pool::AllocationState,
    },
    base::{
        key::{AllocationId, PartitionId},
        level::WITH_NEEDS,
        name::Name,
        resources::Resources,
    },
    store::{
        record::{Partition, PartitionState},
        state::State,
    },
};

/// The resources that a partition requires from a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    /// The pool.
    pub pool: Name,
    /// The tenant that the resources are charged to.
    pub tenant: Name,
    /// The required resources. Never empty.
    pub amount: Resources,
}

/// What must change so that a partition's records match its needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Adjustment {
    /// It has no owner, so its record and its allocation can simply be replaced.
    Replace,
    /// The owner of a shard has the labels that it now requires, and nothing else has changed.
    Relabel(Needs),
    /// Whether the owner of a shard must release it when its turn comes.
    Outdated(bool),
    /// The grant of a network's owner must be resized, or else revoked.
    Refit,
    /// Its owner has no right to the pool any more.
    Revoke,
}

impl Requirement {
    /// Returns whether an allocation has this pool, tenant and amount.
    pub(crate) fn is(&self, state: &State, id: &AllocationId) -> bool {
        let same = |it: &crate::allocations::pool::Allocation| {
            it.tenant == self.tenant && it.amount == self.amount
        };
        id.pool == self.pool && state.allocation(id).is_some_and(|it| same(it))
    }
}

impl State {
    /// Returns a partition's requirement. `None` if it needs nothing of a pool, its team has lost the pool, or it is deleted. It
    /// includes what the owner still uses of a lease.
    #[must_use]
    pub fn requirement(&self, id: &PartitionId) -> Option<Requirement> {
        self.requirement_for(id, self.needs(id)?)
    }

    /// Like [`Self::requirement`], if the partition had these needs.
    pub(crate) fn requirement_for(&self, id: &PartitionId, needs: Needs) -> Option<Requirement> {
        let wanted = needs.pool.filter(|it| !has_lost_pool(self, &id.network, &it.pool))?;
        let of_pool = self.required_by(id).filter(|it| it.pool == wanted.pool);
        let statuses = of_pool.filter_map(|it| status_of(self, it));
        let amount = statuses.fold(wanted.amount.clone(), |all, it| union(&all, &it.leased));
        Some(Requirement { amount, ..wanted })
    }

    /// Returns the allocations that were created for a partition's requirement. There is at most
    /// one.
    pub fn required_by(&self, id: &PartitionId) -> impl Iterator<Item = &AllocationId> {
        self.allocations_of(id).filter(|id| self.allocation(id).is_some_and(|it| it.required))
    }

    /// Returns the allocations that clients have requested for a partition, from pools that its network has lost.
    pub(crate) fn forfeited_by<'a>(
        &'a self,
        id: &'a PartitionId,
    ) -> impl Iterator<Item = &'a AllocationId> {
        self.allocations_of(id)
            .filter(|it| self.allocation(it).is_some_and(|it| !it.required))
            .filter(|it| has_lost_pool(self, &id.network, &it.pool))
            // Such a revocation is final, and ends when the holder has let go.
            .filter(|it| {
                let cause = status_of(self, it).and_then(|status| status.cause);
                cause != Some(super::grant::RevocationCause::Released)
            })
    }

    /// Returns whether `RequireAllocations` has nothing to do for a partition: its records match its needs, or its owner has yet
    /// to release it first.
    #[must_use]
    pub fn requirement_is_met(&self, id: &PartitionId) -> bool {
        self.forfeited_by(id).next().is_none() && self.adjustment(id).is_none()
    }

    /// Returns what must change so that a partition's records match its needs.
    pub(crate) fn adjustment(&self, id: &PartitionId) -> Option<Adjustment> {
        if self.level() < WITH_NEEDS {
            // A lease that is being revoked cannot be replaced yet.
            let is_revoked =
                |it: &AllocationId| status_of(self, it).is_some_and(|it| it.cause.is_some());
            let is_met = self.required_by(id).any(is_revoked) || self.has_required(id);
            return (!is_met).then_some(Adjustment::Replace);
        }

        let partition = self.partition(id)?;
        let needs = self.needs(id)?;
        if partition.owner.is_none() {
            let is_met = needs.are_recorded_in(partition) && self.has_required(id);
            return (!is_met).then_some(Adjustment::Replace);
        }
        if holding_of(self, id).is_some_and(|holding| holding.revoked_until_ms.is_some()) {
            return None;
        }

        let wanted = needs.pool.iter().map(|wanted| &wanted.pool);
        let mut pools = self.required_by(id).map(|required| &required.pool).chain(wanted);
        if pools.any(|pool| has_lost_pool(self, &id.network, pool)) {
            return Some(Adjustment::Revoke);
        }
        if partition.processes.is_empty() {
            return self.adjustment_of_shard(id, partition, needs);
        }
        (!self.has_required_grant(id)).then_some(Adjustment::Refit)
    }

    fn adjustment_of_shard(
        &self,
        id: &PartitionId,
        partition: &Partition,
        needs: Needs,
    ) -> Option<Adjustment> {
        if partition.state != PartitionState::Assigned {
            return None;
        }

        let owner = &partition.owner.as_ref()?.worker;
        let none = Units::new();
        let units = units_of_worker(self, owner).unwrap_or(&none);
        let updated = needs.recorded_in(partition.clone());
        let is_current = partition.demand == updated.demand
            && self.has_required_grant(id)
            && provides(self, id, &updated, self.worker(owner)?, units);

        let is_marked = holding_of(self, id).is_some_and(|holding| holding.is_outdated);
        if is_current && partition.requires != updated.requires {
            Some(Adjustment::Relabel(needs))
        } else {
            (is_current == is_marked).then_some(Adjustment::Outdated(!is_current))
        }
    }

    /// Returns whether a partition has exactly the allocation that it requires, granted or not, or none if it requires nothing.
    fn has_required(&self, id: &PartitionId) -> bool {
        let mut has = self.required_by(id);
        let is_right = match (has.next(), self.requirement(id)) {
            (None, None) => true,
            (Some(required), Some(wanted)) => wanted.is(self, required),
            _ => false,
        };
        is_right && has.next().is_none()
    }

    /// Like [`Self::has_required`], and that allocation is granted.
    fn has_required_grant(&self, id: &PartitionId) -> bool {
        let mut required = self.required_by(id).filter_map(|it| self.allocation(it));
        required.all(|it| matches!(it.state, AllocationState::Granted(_))) && self.has_required(id)
    }
}
