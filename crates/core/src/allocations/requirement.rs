//! A partition's requirement: its demand, to be allocated from the pool that its network's policy
//! names.
//!
//! A requirement derives from the records alone, and a matching allocation may not exist yet. The
//! leader finds such mismatches and proposes a command, on which apply creates the allocation.

use crate::{
    access::lost_pools::has_lost_pool,
    allocations::grant::{status_of, union},
    base::{
        key::{AllocationId, Key, PartitionId},
        name::Name,
        resources::Resources,
    },
    store::{
        record::{PartitionState, Record},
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
    /// Returns a partition's requirement. `None` if it has no demand, its network names no pool or
    /// has lost it, or it is deleted. It includes what the owner still uses of a lease.
    #[must_use]
    pub fn requirement(&self, id: &PartitionId) -> Option<Requirement> {
        let Record::Network(network) = &self.get(&Key::network(&id.network))?.value else {
            return None;
        };
        let (pool, tenant) = network.spec.policy.source()?;
        if has_lost_pool(self, &id.network, pool) {
            return None;
        }
        let partition = self.partition(id)?;
        let live = partition.state != PartitionState::Deleted && !partition.demand.is_empty();
        let (pool, tenant) = (pool.clone(), tenant.clone());
        let statuses =
            self.required_by(id).filter(|it| it.pool == pool).filter_map(|it| status_of(self, it));
        let amount = statuses.fold(partition.demand.clone(), |all, it| union(&all, &it.leased));
        live.then_some(Requirement { pool, tenant, amount })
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

    /// Returns whether a partition has exactly the allocation that it requires, granted or not, or
    /// has none if it requires nothing. A lease that is being revoked counts as met, since it cannot be replaced yet.
    #[must_use]
    pub fn requirement_is_met(&self, id: &PartitionId) -> bool {
        if self.forfeited_by(id).next().is_some() {
            return false;
        }
        let is_revoked =
            |it: &AllocationId| status_of(self, it).is_some_and(|it| it.cause.is_some());
        if self.required_by(id).any(is_revoked) {
            return true;
        }
        let wanted = self.requirement(id);
        let mut has = self.required_by(id);
        let right = match (has.next(), wanted) {
            (None, None) => true,
            (Some(it), Some(wanted)) => wanted.is(self, it),
            _ => false,
        };
        right && has.next().is_none()
    }
}
