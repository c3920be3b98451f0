//! Reconciles the allocations that partitions require from pools.
//!
//! Invariants: a partition has at most one required allocation, with the amount, pool and tenant
//! that applied when it was created; the command is idempotent; allocations requested by clients
//! are left alone, unless their network has lost the pool; a waiting allocation whose amount changes keeps its waiting time; a grant is
//! resized if its pool has the capacity (`allocation::resize`). The leader decides when to
//! reconcile ([`Command::RequireAllocations`]), so a requirement may lag behind its partition.
//!
//! [`Command::RequireAllocations`]: crate::store::command::Command::RequireAllocations

use std::collections::{BTreeMap, BTreeSet};

use super::{
    allocation::{Uses, put, remove, resize},
    grant,
};
use crate::{
    allocations::{
        grant::{RevocationCause, covers},
        pool::{Allocation, AllocationState, Holder, RESOURCES_MAX},
        requirement::Requirement,
    },
    base::{
        key::{AllocationId, Key, PartitionId},
        level::{WITH_PASSED_UNITS, WITH_RESIZED_GRANTS},
        name::Name,
    },
    store::{
        apply::draft::Draft,
        record::{PartitionPolicy, Record},
        rejection::Rejection,
        reply::Reply,
        size,
        state::State,
    },
};

/// Reconciles the required allocations of `partitions`. The reply counts the partitions that were
/// affected.
pub(crate) fn require(draft: &mut Draft<'_>, partitions: &[PartitionId]) -> Reply {
    let state = draft.state();
    let mut deltas: BTreeMap<Name, PoolDelta> = BTreeMap::new();
    let mut uses = Uses::default();
    let mut changed = 0;

    let mut ordered = Vec::from_iter(BTreeSet::from_iter(partitions));
    if state.level() >= WITH_PASSED_UNITS {
        // A grant that cannot grow is lost, so the others first free what they no longer need.
        ordered.sort_by_cached_key(|id| !has_shrinking_grant(state, id));
    }

    for id in ordered {
        // One at a time, to stay within the limits of a command. The leader submits the partition again.
        if let Some(forfeited) = state.forfeited_by(id).next() {
            super::allocation::revoke_or_remove(draft, forfeited, RevocationCause::Released);
            changed += 1;
            continue;
        }
        let wanted = state.requirement(id);
        let has: Vec<_> = state.required_by(id).collect();
        let fits = |allocation: &AllocationId| {
            wanted.as_ref().is_some_and(|wanted| wanted.is(state, allocation))
        };
        let kept = has.iter().position(|allocation| fits(allocation));
        let resized = wanted.as_ref().filter(|_| kept.is_none()).and_then(|wanted| {
            has.iter().position(|allocation| try_resize(draft, &mut uses, allocation, wanted))
        });
        let kept = kept.or(resized);
        let gone = has.iter().enumerate().filter(|(at, _)| Some(*at) != kept);
        let gone: Vec<&AllocationId> = gone.map(|(_, allocation)| *allocation).collect();
        // It is replaced when its worker has let go.
        if gone.iter().any(|it| grant::revoke(draft, it, RevocationCause::Changed)) {
            changed += 1;
            continue;
        }
        let mut changes = !gone.is_empty() || resized.is_some();
        for allocation in &gone {
            remove(draft, allocation);
            deltas.entry(allocation.pool.clone()).or_default().ended += 1;
        }
        if let Some(wanted) = wanted.filter(|_| kept.is_none()) {
            let waited = gone.iter().filter_map(|it| waiting_since(state, it, &wanted)).min();
            let since_ms = waited.unwrap_or(state.time_ms());
            changes |= create_required(draft, &mut deltas, id, wanted, since_ms);
        }
        changed += u32::from(changes);
    }
    Reply::Changed { changed }
}

/// Returns whether a partition has been granted more than it now requires.
fn has_shrinking_grant(state: &State, partition: &PartitionId) -> bool {
    let Some(wanted) = state.requirement(partition) else { return false };
    let mut allocations = state.required_by(partition).filter_map(|id| state.allocation(id));
    allocations.any(|allocation| {
        allocation.grant().is_some()
            && allocation.amount != wanted.amount
            && covers(&allocation.amount, &wanted.amount)
    })
}

/// Resizes a grant to the wanted amount, if its pool and tenant are unchanged and there is
/// capacity. Returns whether it did.
fn try_resize(
    draft: &mut Draft<'_>,
    uses: &mut Uses,
    id: &AllocationId,
    wanted: &Requirement,
) -> bool {
    let state = draft.state();
    let is_same = id.pool == wanted.pool
        && state.allocation(id).is_some_and(|before| before.tenant == wanted.tenant);
    is_same && state.level() >= WITH_RESIZED_GRANTS && resize(draft, uses, id, &wanted.amount)
}

/// Returns when a waiting allocation began to wait, in milliseconds, if it is for the wanted pool
/// and tenant.
fn waiting_since(state: &State, id: &AllocationId, wanted: &Requirement) -> Option<u64> {
    let before = state.allocation(id).filter(|_| id.pool == wanted.pool)?;
    let waits = before.state == AllocationState::Waiting && before.tenant == wanted.tenant;
    waits.then_some(before.waiting_since_ms)
}

/// The number of allocations that the command has created and deleted in one pool so far.
#[derive(Default)]
struct PoolDelta {
    asked: u32,
    ended: u64,
}

/// Creates a partition's required allocation, unless that would exceed `allocations_max`. A
/// replacement for another allocation is always allowed.
fn create_required(
    draft: &mut Draft<'_>,
    deltas: &mut BTreeMap<Name, PoolDelta>,
    partition: &PartitionId,
    wanted: Requirement,
    since_ms: u64,
) -> bool {
    let Requirement { pool, tenant, amount } = wanted;
    let before = draft.state().pool_use(&pool).map_or(0, |in_use| in_use.allocations);
    let so_far = deltas.entry(pool.clone()).or_default();
    let count = (before + u64::from(so_far.asked) + 1).saturating_sub(so_far.ended);
    if count > draft.settings().allocations_max && count > before {
        return false;
    }
    let part = so_far.asked;
    so_far.asked += 1;
    let id = AllocationId { pool, number: draft.epoch().revision.get(), part };
    let allocation = Allocation {
        tenant,
        amount,
        priority: 0,
        holder: Holder::Partition(partition.clone()),
        waiting_since_ms: since_ms,
        state: AllocationState::Waiting,
        required: true,
    };
    put(draft, &Key::allocation(&id), allocation);
    true
}

/// Checks that each partition's demand is a valid amount for an allocation.
pub(crate) fn validate_demand(
    policy: &PartitionPolicy,
    partitions: &BTreeMap<Key, Record>,
) -> Result<(), Rejection> {
    if policy.pool.is_none() {
        return Ok(());
    }
    let kinds = partitions.values().map(|record| match record {
        Record::Partition(partition) => partition.demand.len(),
        _ => 0,
    });
    match kinds.max().filter(|kinds| *kinds > RESOURCES_MAX) {
        Some(kinds) => {
            let rule = format!("a partition needs at most {RESOURCES_MAX} resources, not {kinds}");
            Err(Rejection::invalid("policy.pool", rule))
        }
        None => Ok(()),
    }
}

/// Returns the accounted bytes of deleting a partition's required allocation and its load record.
/// `None` if the partition requires nothing.
pub(crate) fn removal_bytes(policy: &PartitionPolicy, record: &Record) -> Option<u64> {
    let (pool, tenant) = policy.source()?;
    let Record::Partition(partition) = record else { return None };
    if partition.demand.is_empty() {
        return None;
    }
    let id = AllocationId { pool: pool.clone(), number: u64::MAX, part: u32::MAX };
    Some(size::removal_of_requirement(&id, tenant, &partition.demand))
}
