//! The service that each tenant has had of each resource while that was contested: its share beyond its guarantee over time,
//! divided by its weight. Resources are counted apart, so that holding a licence costs a tenant no turn at the GPUs.
//!
//! A tenant that does not compete earns no credit: it is raised to the service of those that get their turn. So the totals
//! stay within about one job of each other, and a new leader loses little by starting from zero.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Name, Resources};

use crate::allocate::{AllocationPlan, GrantBasis, Pool, WaitReason, WaitingRequest};

/// The rate of a whole resource at a weight of 1. It keeps a small share from being rounded away by a large weight.
const SCALE: u128 = 1_000_000 << 32;

/// A number for each tenant.
type ByTenant = BTreeMap<Name, u128>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Service {
    /// By resource.
    totals: BTreeMap<Name, ByTenant>,
    /// By contested resource: what each tenant gains per millisecond, since `at_ms`.
    rates: BTreeMap<Name, ByTenant>,
    at_ms: u64,
}

impl Service {
    pub(super) fn totals(&self) -> &BTreeMap<Name, ByTenant> {
        &self.totals
    }

    /// Accounts for the time since the last pass. That counts as at least a millisecond, so the shortest jobs count too.
    pub(super) fn advance(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.at_ms, now_ms)).max(1);
        for (resource, rates) in &self.rates {
            let totals = self.totals.entry(resource.clone()).or_default();
            for (tenant, rate) in rates {
                let total = totals.entry(tenant.clone()).or_default();
                *total = total.saturating_add(rate.saturating_mul(elapsed_ms.into()));
            }
        }
    }

    /// Notes what the tenants hold after a pass.
    pub(super) fn record(
        &mut self,
        pool: &Pool,
        requests: &[WaitingRequest],
        plan: &AllocationPlan,
    ) {
        let competitors = competitors(requests, plan);
        let contested = contested(&competitors, plan);
        self.rates = contested
            .into_iter()
            .map(|resource| (resource.clone(), rates(pool, plan, resource)))
            .collect();

        // A resource that has never been contested has no totals, which is as if all were 0.
        self.totals.retain(|resource, _| pool.capacity.get(resource) > 0);
        for (resource, totals) in &mut self.totals {
            let competing =
                competitors.iter().filter(|competitor| competitor.awaited.contains(&resource));
            let competing = competing.map(|competitor| &competitor.request.tenant).collect();
            *totals = without_credit(totals, pool, &competing, &served(plan, resource));
        }
    }
}

/// A request that waits for other tenants, rather than for a change of the pool or for its own tenant's limit.
struct Competitor<'a> {
    request: &'a WaitingRequest,
    /// The resources that it lacks, or all of its own if it only waits behind another request.
    awaited: Vec<&'a Name>,
}

fn competitors<'a>(requests: &'a [WaitingRequest], plan: &AllocationPlan) -> Vec<Competitor<'a>> {
    let mut reserved = Resources::default();
    let mut holds = BTreeMap::new();
    for waiting in &plan.waiting {
        reserved.add(&waiting.holds, 1);
        if !matches!(
            waiting.reason,
            WaitReason::OverLimit { .. }
                | WaitReason::NotInPool { .. }
                | WaitReason::LargerThanPool { .. }
        ) {
            holds.insert(waiting.request, &waiting.holds);
        }
    }

    let mut competitors = Vec::new();
    for request in requests {
        let Some(own) = holds.get(&request.id) else { continue };
        let lacks = |resource: &&Name| {
            let available = plan.free.get(resource).saturating_sub(reserved.get(resource));
            request.amount.get(resource) > available + own.get(resource)
        };
        let mut awaited: Vec<_> = request.amount.iter().map(|(resource, _)| resource).collect();
        if awaited.iter().any(lacks) {
            awaited.retain(lacks);
        }
        competitors.push(Competitor { request, awaited });
    }
    competitors
}

/// Returns the resources that do not suffice for the waiting requests, and that several tenants have or wait for.
fn contested<'a>(competitors: &[Competitor<'a>], plan: &'a AllocationPlan) -> BTreeSet<&'a Name> {
    let mut demand = Resources::default();
    let mut tenants = BTreeMap::<&Name, BTreeSet<&Name>>::new();
    for Competitor { request, .. } in competitors {
        demand.add(&request.amount, 1);
        for (resource, _) in request.amount.iter() {
            tenants.entry(resource).or_default().insert(&request.tenant);
        }
    }
    tenants.retain(|resource, _| demand.get(resource) > plan.free.get(resource));

    for (resource, tenants) in &mut tenants {
        let holders = plan.shares.iter().filter(|it| it.after.get(resource) > 0);
        tenants.extend(holders.map(|it| &it.tenant));
    }
    tenants
        .into_iter()
        .filter(|(_, tenants)| tenants.len() > 1)
        .map(|(resource, _)| resource)
        .collect()
}

/// Returns what each tenant gains per millisecond with its grants of a resource.
fn rates(pool: &Pool, plan: &AllocationPlan, resource: &Name) -> ByTenant {
    let capacity = u128::from(pool.capacity.get(resource).max(1));
    let mut rates = ByTenant::new();
    // Both are in name order.
    for (tenant, share) in pool.tenants.iter().zip(&plan.shares) {
        let beyond = share.after.get(resource).saturating_sub(tenant.guarantee.get(resource));
        let rate = u128::from(beyond) * SCALE / capacity / u128::from(tenant.weight);
        rates.insert(tenant.name.clone(), rate);
    }
    rates
}

/// Returns the tenants that were granted a resource in their turn.
fn served<'a>(plan: &'a AllocationPlan, resource: &Name) -> BTreeSet<&'a Name> {
    let in_turn = plan
        .grants
        .iter()
        .filter(|grant| grant.basis == GrantBasis::FairShare && grant.amount.get(resource) > 0);
    in_turn.map(|grant| &grant.tenant).collect()
}

/// Returns the totals of one resource, in which tenants that do not compete are raised to the least of those that were served.
fn without_credit(
    totals: &ByTenant,
    pool: &Pool,
    competing: &BTreeSet<&Name>,
    served: &BTreeSet<&Name>,
) -> ByTenant {
    let most = totals.values().copied().max().unwrap_or(0);
    let total = |tenant: &Name| totals.get(tenant).copied().unwrap_or(most);
    let mut floors = BTreeMap::new();
    for tenant in pool.tenants.iter().filter(|tenant| served.contains(&tenant.name)) {
        let floor = floors.entry(tenant.priority).or_insert(u128::MAX);
        *floor = total(&tenant.name).min(*floor);
    }

    let mut raised = ByTenant::new();
    for tenant in &pool.tenants {
        let floor = floors.get(&tenant.priority).filter(|_| !competing.contains(&tenant.name));
        raised.insert(tenant.name.clone(), total(&tenant.name).max(floor.copied().unwrap_or(0)));
    }
    raised
}
