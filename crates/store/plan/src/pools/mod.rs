//! Plans a pool from the cluster's state.
//!
//! ```text
//!                            Takers: which partitions could have a worker
//!                               |                         |
//! changes --> PoolQueue --the front of each line--> Claims --allocate--> PoolDecision
//!                 ^                                              |
//!                 +------------------- Service <-----------------+
//! ```
//!
//! A pass costs time in proportion to the grants of jobs and networks, the tenants and the different amounts that wait, but not
//! to the length of the queue. Each tenant has a line for each set of resources, so that many requests for a licence do not hide
//! a starving one for GPUs.
//!
//! Invariants: a partition's request is granted only if a worker can take the partition, together with those that are granted
//! before it. A network is granted whole, and holds nothing while it cannot be completed.

mod claims;
pub(crate) mod excess;
mod queue;
mod service;
mod takers;
pub(crate) mod vacancies;
mod waits;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    AllocationId, AllocationState, Epoch, Name, PartitionId, Pool, Resources, Revocation, State,
    internal::{
        lease::{removed_units, tenant_of},
        needs::WITH_NEEDS,
        policy::alone,
    },
};

use self::{
    claims::Claims,
    queue::{Filing, Line, LineKey, Shape, holder, network_of, place, shape},
    takers::Takers,
};
pub use self::{
    excess::Excess,
    queue::PoolQueue,
    vacancies::place_together,
    waits::{Wait, describe_waits},
};
use crate::allocate::{AllocationError, AllocationPlan, GrantBasis, WaitReason};

/// How many requests of each line a pass considers at first, and the factor by which it looks further.
const DEPTH: usize = 8;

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
    /// The grants that go back to the queue, because their partitions cannot run.
    pub returned: Vec<(AllocationId, Epoch)>,
    /// When the decision may change although the state does not, on the state's clock.
    pub next_ms: Option<u64>,
}

/// The waiting requests that a pass may consider.
struct Candidates<'q> {
    /// The lines of sessions, and of partitions that a worker can take.
    lines: Vec<(&'q LineKey, &'q Line)>,
    /// The requests of other lines whose partitions have a worker of their own.
    singles: Vec<AllocationId>,
}

/// How much of a pool a pass reads.
#[derive(Clone, Copy)]
struct Reach {
    /// The number of requests of each line.
    depth: usize,
    /// Whether the grants of sets are read one by one.
    has_all_grants: bool,
}

impl PoolQueue {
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

        // Grants return in a pass of their own, so that the next decision sees the freed resources.
        let mut takers = Takers::new(state, now_ms);
        let returned = self.unusable_grants(state, &mut takers);
        if !returned.is_empty() {
            return Ok(PoolDecision { returned, ..PoolDecision::default() });
        }

        let candidates = self.candidates(state, &mut takers);
        let mut reach =
            Reach { depth: DEPTH, has_all_grants: !removed_units(state, name).is_empty() };
        loop {
            let mut claims = self.claims(state, (name, pool), &candidates, reach, &mut takers);
            let (plan, restored) = claims.allocate(self.service.totals(), now_ms)?;
            if !reach.has_all_grants && !self.summed.is_empty() && claims.seeks_victims(&plan) {
                reach.has_all_grants = true;
                continue;
            }

            // If the workers are full, the next pass begins with fewer lines. So this one need not look further.
            let postponed = claims.without_workers(&plan, &mut takers);
            if postponed.is_empty() && candidates.has_more(reach.depth, pool, &claims, &plan) {
                reach.depth = reach.depth.saturating_mul(DEPTH);
                continue;
            }

            self.service.record(&claims.pool, claims.requests(), &plan);
            return Ok(PoolDecision {
                justification: justification(&plan),
                next_ms: takers.next_ms,
                ..claims.decision(&plan, &restored, &postponed)
            });
        }
    }

    /// Returns the grants that go back to the queue, and shows `takers` the others whose partitions have no owner.
    fn unusable_grants(
        &self,
        state: &State,
        takers: &mut Takers<'_>,
    ) -> Vec<(AllocationId, Epoch)> {
        let mut unusable = Vec::new();
        if state.level() < WITH_NEEDS {
            return unusable;
        }

        for id in &self.unowned {
            let allocation = &self.entries[id].allocation;
            let Some((partition, grant)) = holder(allocation).zip(allocation.grant()) else {
                continue;
            };
            if network_of(state, allocation).is_none()
                && (is_queued(state, partition) || !takers.keeps(partition))
            {
                unusable.push((id.clone(), grant.epoch));
            }
        }

        // Apply returns a whole network for one of its grants.
        let mut networks = BTreeMap::new();
        let mut incomplete = BTreeSet::new();
        for id in &self.listed {
            let allocation = &self.entries[id].allocation;
            let Some(network) = network_of(state, allocation) else { continue };
            match allocation.state {
                AllocationState::Granted(grant) => _ = networks.insert(network, (id, grant.epoch)),
                AllocationState::Waiting => _ = incomplete.insert(network),
                _ => {}
            }
        }
        for (network, (id, epoch)) in networks {
            let never_fits =
                incomplete.contains(network) && Excess::of_network(state, network).is_some();
            if never_fits || !takers.keeps_network(network) {
                unusable.push((id.clone(), epoch));
            }
        }
        unusable
    }

    fn candidates(&self, state: &State, takers: &mut Takers<'_>) -> Candidates<'_> {
        // A partition that is pinned alone may have a worker although the others of its line have none.
        let pinned: BTreeSet<&PartitionId> = alone(state).map(|(_, id)| id).collect();
        let mut lines = Vec::new();
        let mut closed = BTreeSet::new();
        for (key, line) in &self.lines {
            let ids = line.places.iter().map(|(_, id)| id);
            let mut partitions = ids.filter_map(|id| holder(&self.entries[id].allocation));
            if key.partitions.is_none()
                || partitions.find(|id| !pinned.contains(id)).is_some_and(|id| takers.can_take(id))
            {
                lines.push((&**key, line));
            } else {
                closed.insert(key);
            }
        }

        let mut singles = Vec::new();
        for partition in pinned {
            for id in state.required_by(partition) {
                if let Some(Filing::Queued(key)) = self.entries.get(id).map(|entry| &entry.filing)
                    && closed.contains(key)
                    && takers.can_take(partition)
                {
                    singles.push(id.clone());
                }
            }
        }
        Candidates { lines, singles }
    }

    /// Collects all grants, and the first requests of each line.
    fn claims<'a>(
        &self,
        state: &'a State,
        (name, pool): (&Name, &Pool),
        candidates: &Candidates<'_>,
        reach: Reach,
        takers: &mut Takers<'a>,
    ) -> Claims<'a> {
        let queued =
            candidates.lines.iter().flat_map(|(_, line)| line.places.iter().take(reach.depth));
        let mut ids: Vec<&AllocationId> = queued.map(|(_, id)| id).collect();
        ids.extend(&candidates.singles);
        // The allocator orders the requests of one revision by their position.
        ids.sort_unstable();

        let mut claims = Claims::new(state, name, pool);
        for (tenant, summed) in &self.summed {
            match reach.has_all_grants {
                true => ids.extend(&summed.ids),
                false => claims.add_sum(tenant, &summed.amount),
            }
        }
        claims.add_all(self.listed.iter().chain(ids), takers);
        claims.mark_claimants(&self.claimants);
        claims
    }
}

impl Candidates<'_> {
    /// Returns whether a request that a pass of this depth has not considered might be granted, or preempt.
    fn has_more(
        &self,
        depth: usize,
        pool: &Pool,
        claims: &Claims<'_>,
        plan: &AllocationPlan,
    ) -> bool {
        self.lines.chunk_by(|a, b| a.0.tenant == b.0.tenant).any(|lines| {
            let tenant = &lines[0].0.tenant;
            let unseen = lines.iter().filter_map(|(_, line)| line.places.iter().nth(depth)).min();
            let Some(unseen) = unseen else { return false };

            let grants = plan.grants.iter().filter(|grant| grant.tenant == *tenant);
            let mut granted = grants.flat_map(|grant| claims.members(grant.request.0));
            let shapes = lines.iter().flat_map(|(_, line)| line.shapes.keys());
            granted.any(|(id, allocation)| place(id, allocation) > *unseen)
                || may_succeed(shapes, tenant, pool, claims, plan)
        })
    }
}

/// Returns whether a request of a tenant for one of these amounts might be granted after `plan`, or preempt.
fn may_succeed<'s>(
    mut shapes: impl Iterator<Item = &'s Shape>,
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
        .map(|(_, it)| shape(&it.amount))
        .collect();
    let used = plan.shares.iter().find(|it| it.tenant == *tenant).map(|it| &it.after);
    let Some((entitled, used)) = tenant_of(pool, tenant).zip(used).filter(|_| !refused.is_empty())
    else {
        return true;
    };
    let after = |(resource, amount): &(Name, u64)| used.get(resource).saturating_add(*amount);
    let fits = |it: &(Name, u64)| {
        it.1 <= plan.free.get(&it.0)
            && entitled.limit.get(&it.0).is_none_or(|most| after(it) <= *most)
    };
    let is_guaranteed = |it: &(Name, u64)| after(it) <= entitled.guarantee.get(&it.0);
    shapes.any(|shape| {
        (shape.iter().all(fits) || shape.iter().any(is_guaranteed)) && !refused.contains(shape)
    })
}

/// Returns whether a partition waits for the allocation that it requires. It cannot use one that was requested by hand then.
fn is_queued(state: &State, partition: &PartitionId) -> bool {
    let mut required = state.required_by(partition).filter_map(|id| state.allocation(id));
    required.any(|allocation| allocation.grant().is_none())
}

fn subtract(from: &mut Resources, amount: &Resources) {
    for (resource, amount) in amount.iter() {
        from.set(resource.clone(), from.get(resource).saturating_sub(amount));
    }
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
