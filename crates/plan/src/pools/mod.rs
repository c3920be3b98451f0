//! Plans a pool from the cluster's state.
//!
//! ```text
//! changes --> PoolQueue --the front of each tenant's queue--> Claims --allocate--> PoolDecision
//!                 ^                                                        |
//!                 +------------------------ Service <----------------------+
//! ```
//!
//! A pass costs time in proportion to the grants, the tenants and the different amounts that wait, but not to the length of
//! the queue. The front of a queue has the first requests for each set of resources, so that many requests for a licence do not
//! hide a starving one for GPUs.

mod claims;
mod service;
mod waits;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
};

use quorate_core::{
    Allocation, AllocationId, AllocationState, Epoch, Holder, KeyRange, Name, Pool,
    RecordValue as _, Revocation, State, internal::lease::tenant_of,
};

pub use self::waits::{Wait, describe_waits};
use self::{claims::Claims, service::Service};
use crate::allocate::{AllocationError, AllocationPlan, GrantBasis, WaitReason};

/// How many requests of each tenant for each set of resources a pass considers at first, and the factor by which it looks further.
const DEPTH: usize = 8;

/// An amount, in a form that can be a key.
type Shape = Vec<(Name, u64)>;

/// A request's priority and allocation number, which sort in the order of service.
type Place = (Reverse<u32>, u64);

/// What the leader keeps of one pool between passes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolQueue {
    /// The waiting requests of sessions, by tenant.
    tenants: BTreeMap<Name, TenantQueue>,
    /// All other allocations: grants, and those of partitions.
    others: BTreeSet<AllocationId>,
    /// The requests that grants were revoked for, until a pass finds them granted or gone.
    claimants: BTreeSet<AllocationId>,
    service: Service,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct TenantQueue {
    /// The requests, by the resources that they name.
    by_resources: BTreeMap<Vec<Name>, BTreeSet<Place>>,
    /// How many requests ask for each amount.
    shapes: BTreeMap<Shape, usize>,
}

/// The commands to propose for one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolDecision {
    /// The allocations to grant, in order.
    pub grants: Vec<AllocationId>,
    /// Why, for people.
    pub justification: String,
    /// The grants to preempt.
    pub revocations: Vec<Revocation>,
    /// The grants whose preemption is no longer needed.
    pub restored: Vec<(AllocationId, Epoch)>,
}

impl PoolQueue {
    /// Reads all allocations of a pool.
    #[must_use]
    pub fn of(state: &State, pool: &Name) -> Self {
        let mut queue = Self::default();
        for (key, record) in state.range(&KeyRange::of_pool(pool)) {
            key.as_allocation()
                .iter()
                .for_each(|id| queue.note(id, None, Allocation::of(&record.value)));
        }
        queue
    }

    /// Follows the change of an allocation.
    pub fn note(
        &mut self,
        id: &AllocationId,
        before: Option<&Allocation>,
        after: Option<&Allocation>,
    ) {
        let is_queued = |it: &Allocation| {
            it.state == AllocationState::Waiting && matches!(it.holder, Holder::Session(_))
        };
        self.others.remove(id);
        if let Some(AllocationState::Revoking { why, .. }) = after.map(|it| &it.state) {
            self.claimants.insert(why.request.clone());
        }
        if let Some(it) = before.filter(|it| is_queued(it))
            && let Some(queue) = self.tenants.get_mut(&it.tenant)
        {
            if let Entry::Occupied(mut places) = queue.by_resources.entry(resources(it)) {
                places.get_mut().remove(&place(id, it));
                if places.get().is_empty() {
                    places.remove();
                }
            }
            let shape = shape(it);
            if let Some(count) = queue.shapes.remove(&shape).filter(|count| *count > 1) {
                queue.shapes.insert(shape, count - 1);
            }
            if queue.by_resources.is_empty() {
                self.tenants.remove(&it.tenant);
            }
        }
        match after {
            Some(it) if is_queued(it) => {
                let queue = self.tenants.entry(it.tenant.clone()).or_default();
                queue.by_resources.entry(resources(it)).or_default().insert(place(id, it));
                *queue.shapes.entry(shape(it)).or_default() += 1;
            }
            Some(_) => _ = self.others.insert(id.clone()),
            None => {}
        }
    }

    /// Returns whether the pool has no allocations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tenants.is_empty() && self.others.is_empty()
    }

    /// Decides on the pool, whose changes up to `state` it must have followed.
    ///
    /// # Errors
    /// Fails if the state is inconsistent.
    pub fn decide(
        &mut self,
        state: &State,
        name: &Name,
        now_ms: u64,
    ) -> Result<PoolDecision, AllocationError> {
        let Some(pool) = state.pool(name) else { return Ok(PoolDecision::default()) };
        self.service.advance(now_ms);
        self.claimants.retain(|id| state.allocation(id).is_some_and(|it| it.grant().is_none()));
        let mut depth = DEPTH;
        loop {
            let mut claims = self.claims(state, (name, pool), depth);
            let (plan, restored) = claims.allocate(self.service.totals(), now_ms)?;
            if !self.tenants.iter().any(|(tenant, queue)| {
                queue.first_beyond(depth).is_some_and(|unseen| {
                    is_overtaken(tenant, unseen, &claims, &plan)
                        || queue.has_more(tenant, pool, &claims, &plan)
                })
            }) {
                self.service.record(&claims.pool, claims.requests(), &plan);
                return Ok(PoolDecision {
                    justification: justification(&plan),
                    ..claims.decision(&plan, &restored)
                });
            }
            depth = depth.saturating_mul(DEPTH);
        }
    }

    /// Collects all grants, and each tenant's first `depth` requests for each set of resources.
    fn claims<'a>(
        &self,
        state: &'a State,
        (name, pool): (&Name, &Pool),
        depth: usize,
    ) -> Claims<'a> {
        let queues = self.tenants.values().flat_map(|queue| queue.by_resources.values());
        let queued = queues.flat_map(|places| places.iter().take(depth));
        let ids =
            queued.map(|(_, number)| AllocationId { pool: name.clone(), number: *number, part: 0 });
        let mut claims = Claims::of(state, name, pool, self.others.iter().cloned().chain(ids));
        claims.mark_claimants(&self.claimants);
        claims
    }
}

impl TenantQueue {
    /// Returns the first request that a pass of this depth does not consider.
    fn first_beyond(&self, depth: usize) -> Option<Place> {
        self.by_resources.values().filter_map(|places| places.iter().nth(depth)).min().copied()
    }

    /// Returns whether a request behind those that `plan` has considered might be granted, or preempt.
    fn has_more(
        &self,
        tenant: &Name,
        pool: &Pool,
        claims: &Claims<'_>,
        plan: &AllocationPlan,
    ) -> bool {
        let left = plan.waiting.iter().filter(|it| {
            it.tenant == *tenant && !matches!(it.reason, WaitReason::AwaitsRevocation { .. })
        });
        let refused: BTreeSet<Shape> = left
            .filter_map(|it| claims.members(it.request.0).first())
            .map(|(_, it)| shape(it))
            .collect();
        let used = plan.shares.iter().find(|it| it.tenant == *tenant).map(|it| &it.after);
        let Some((entitled, used)) =
            tenant_of(pool, tenant).zip(used).filter(|_| !refused.is_empty())
        else {
            return true;
        };
        let after = |(resource, amount): &(Name, u64)| used.get(resource).saturating_add(*amount);
        let fits = |it: &(Name, u64)| {
            it.1 <= plan.free.get(&it.0)
                && entitled.limit.get(&it.0).is_none_or(|most| after(it) <= *most)
        };
        let is_guaranteed = |it: &(Name, u64)| after(it) <= entitled.guarantee.get(&it.0);
        self.shapes.keys().any(|shape| {
            (shape.iter().all(fits) || shape.iter().any(is_guaranteed)) && !refused.contains(shape)
        })
    }
}

/// Returns whether `plan` grants a request that is behind `unseen` in its tenant's queue.
fn is_overtaken(tenant: &Name, unseen: Place, claims: &Claims<'_>, plan: &AllocationPlan) -> bool {
    let grants = plan.grants.iter().filter(|grant| grant.tenant == *tenant);
    let mut granted = grants.flat_map(|grant| claims.members(grant.request.0));
    granted.any(|(id, allocation)| place(id, allocation) > unseen)
}

fn place(id: &AllocationId, allocation: &Allocation) -> Place {
    (Reverse(allocation.priority), id.number)
}

fn resources(allocation: &Allocation) -> Vec<Name> {
    allocation.amount.iter().map(|(name, _)| name.clone()).collect()
}

fn shape(allocation: &Allocation) -> Shape {
    allocation.amount.iter().map(|(name, amount)| (name.clone(), amount)).collect()
}

/// Formats the number of grants per basis.
fn justification(plan: &AllocationPlan) -> String {
    let grounds =
        [(GrantBasis::Guarantee, "within guarantees"), (GrantBasis::FairShare, "by fair share")];
    let counted = grounds.into_iter().filter_map(|(basis, ground)| {
        let count = plan.grants.iter().filter(|grant| grant.basis == basis).count();
        (count > 0).then(|| format!("{count} {ground}"))
    });
    counted.collect::<Vec<_>>().join(", ")
}
