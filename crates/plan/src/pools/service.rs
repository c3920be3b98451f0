//! The service that each tenant has had while the pool was contended: its dominant share of the contested resources
//! beyond its guarantee over time, divided by its weight.
//!
//! A tenant that does not compete earns no credit: it is raised to the service of those that get their turn. So the totals
//! stay within about one job of each other, and a new leader loses little by starting from zero.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Name, Resources};

use crate::allocate::{AllocationPlan, GrantBasis, Pool, WaitReason, WaitingRequest};

/// Keeps a share of one part per million from being rounded away by a large weight.
const SCALE: u128 = 1 << 32;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Service {
    totals: BTreeMap<Name, u128>,
    /// What each tenant gains per millisecond, since `at_ms`.
    rates: BTreeMap<Name, u128>,
    at_ms: u64,
}

impl Service {
    pub(super) fn totals(&self) -> &BTreeMap<Name, u128> {
        &self.totals
    }

    /// Accounts for the time since the last pass. That counts as at least a millisecond, so the shortest jobs count too.
    pub(super) fn advance(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.at_ms, now_ms)).max(1);
        for (tenant, rate) in &self.rates {
            let total = self.totals.entry(tenant.clone()).or_default();
            *total = total.saturating_add(rate.saturating_mul(elapsed_ms.into()));
        }
    }

    /// Notes what the tenants hold after a pass.
    pub(super) fn record(
        &mut self,
        pool: &Pool,
        requests: &[WaitingRequest],
        plan: &AllocationPlan,
    ) {
        let competes = |reason: &WaitReason| {
            !matches!(
                reason,
                WaitReason::OverLimit { .. }
                    | WaitReason::NotInPool { .. }
                    | WaitReason::LargerThanPool { .. }
            )
        };
        let waiting: BTreeSet<_> =
            plan.waiting.iter().filter(|it| competes(&it.reason)).map(|it| it.request).collect();
        let waiting: Vec<_> = requests.iter().filter(|it| waiting.contains(&it.id)).collect();
        let competing: BTreeSet<_> = waiting.iter().map(|it| &it.tenant).collect();
        let in_turn = plan.grants.iter().filter(|it| it.basis == GrantBasis::FairShare);
        let granted: BTreeSet<_> = in_turn.map(|it| &it.tenant).collect();
        let known = std::mem::take(&mut self.totals);
        let total = |tenant: &Name| known.get(tenant).copied().unwrap_or(0);
        let mut floors = BTreeMap::new();
        for tenant in pool.tenants.iter().filter(|it| granted.contains(&it.name)) {
            let floor = floors.entry(tenant.priority).or_insert(u128::MAX);
            *floor = total(&tenant.name).min(*floor);
        }
        let contested = contested(&waiting, plan);
        self.rates.clear();
        // Both are in name order.
        for (tenant, share) in pool.tenants.iter().zip(&plan.shares) {
            let is_new = !known.contains_key(&tenant.name);
            let floor = match is_new {
                true => known.values().max(),
                false => floors.get(&tenant.priority).filter(|_| !competing.contains(&tenant.name)),
            };
            self.totals
                .insert(tenant.name.clone(), total(&tenant.name).max(floor.copied().unwrap_or(0)));
            if !competing.is_empty() {
                let beyond = |(resource, used): (&Name, u64)| {
                    (resource.clone(), used.saturating_sub(tenant.guarantee.get(resource)))
                };
                let beyond: Resources = share
                    .after
                    .iter()
                    .filter(|it| contested.is_empty() || contested.contains(it.0))
                    .map(beyond)
                    .collect();
                self.rates.insert(
                    tenant.name.clone(),
                    u128::from(beyond.dominant_share_ppm(&pool.capacity)) * SCALE
                        / u128::from(tenant.weight),
                );
            }
        }
    }
}

/// Returns the resources that do not suffice for the waiting requests, and that several tenants have or wait for.
fn contested<'a>(waiting: &[&'a WaitingRequest], plan: &'a AllocationPlan) -> BTreeSet<&'a Name> {
    let mut demand = Resources::default();
    let mut tenants = BTreeMap::<&Name, BTreeSet<&Name>>::new();
    for request in waiting {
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
