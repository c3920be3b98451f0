//! Health checks for pools with long-waiting requests, and sets and networks that have lost their pool.

use std::collections::BTreeMap;

use quorate_core::{
    AllocationId, AllocationState, Holder, Kind, Record, Severity, internal::has_lost_pool,
};
use quorate_plan::internal::Unowned;

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// Finds pools in which a request has waited too long: one finding per pool, naming the oldest
/// request. Requests of unowned partitions are skipped unless they wait for the pool, and not for a worker.
pub(super) fn waiting(context: &HealthContext, _: &mut Ages) -> Findings {
    let max = context.state().settings().health_waiting_ms_max;
    let mut pools: BTreeMap<String, (u64, u64, AllocationId)> = BTreeMap::new();
    let mut unowned = None;
    for (key, record) in context.state().records_of(Kind::Allocation) {
        let Record::Allocation(allocation) = &record.value else { continue };
        let age_ms = context.now_ms().saturating_sub(allocation.waiting_since_ms);
        if allocation.state != AllocationState::Waiting || age_ms <= max {
            continue;
        }
        if let Holder::Partition(id) = &allocation.holder
            && context.state().partition(id).is_none_or(|partition| partition.owner.is_none())
        {
            let unowned = unowned.get_or_insert_with(|| Unowned::of(context.state()));
            if !allocation.required || !unowned.waits_only_for_pool(id) {
                continue;
            }
        }
        let Some(id) = key.as_allocation() else { continue };
        let (count, longest_ms, longest) =
            pools.entry(id.pool.to_string()).or_insert_with(|| (0, 0, id.clone()));
        *count += 1;
        if age_ms > *longest_ms {
            (*longest_ms, *longest) = (age_ms, id);
        }
    }
    let finding = |(pool, (count, longest_ms, longest)): (String, (u64, u64, AllocationId))| {
        let message =
            format!("allocations that have waited too long: {count}; the longest is {longest}");
        (pool, Finding { value: longest_ms, ..Finding::new(Severity::Warning, message) })
    };
    pools.into_iter().map(finding).collect()
}

/// Finds sets and networks that name a pool which their team has lost.
pub(super) fn lost(context: &HealthContext, _: &mut Ages) -> Findings {
    let state = context.state();
    let mut findings = Findings::new();
    for pool in state.pools_named() {
        for network in state.networks_of(pool).filter(|it| has_lost_pool(state, it, pool)) {
            let message = format!(
                "its partitions get no allocations, because its team has lost the permission \"write pools:{pool}\""
            );
            findings.insert(network.to_string(), Finding::new(Severity::Warning, message));
        }
    }
    findings
}
