//! Reconciles the allocations that partitions require from pools.
//!
//! Invariants: a partition has at most one required allocation, with the amount, pool and tenant
//! that applied when it was created; the command is idempotent; allocations requested by clients
//! are left alone, unless their network has lost the pool; a waiting allocation whose amount changes keeps its waiting time; a grant is
//! resized if its pool has the capacity (`allocation::resize`). The leader decides when to
//! reconcile ([`Command::RequireAllocations`]), so a requirement may lag behind its partition. Such a partition is not assigned.
//!
//! An allocation is replaced only while its partition has no owner. The owner of a shard is asked to release it when its new
//! needs can be met and the gate admits that. The owner of a network's partition is asked immediately, because it runs the new processes as soon as it sees them.
//!
//! [`Command::RequireAllocations`]: crate::store::command::Command::RequireAllocations

use std::collections::{BTreeMap, BTreeSet};

use super::{
    allocation::{self, Uses, put, remove, resize},
    grant, holding,
    pool::NEW_POLICY,
};
use crate::{
    access::lost_pools::has_lost_pool,
    allocations::{
        grant::{RevocationCause, covers},
        needs::Needs,
        pool::{Allocation, AllocationState, Holder, RESOURCES_MAX},
        requirement::{Adjustment, Requirement},
    },
    base::{
        key::{AllocationId, Key, PartitionId},
        level::{WITH_NEEDS, WITH_PASSED_UNITS, WITH_RESIZED_GRANTS},
        name::Name,
    },
    registry::apply::{handoff, ownership},
    store::{
        apply::draft::Draft,
        record::{Partition, PartitionPolicy, PartitionState, Record},
        rejection::Rejection,
        reply::Reply,
        size,
        state::State,
    },
};

/// Reconciles `partitions` with their needs. The reply counts the partitions that were affected.
pub(crate) fn require(draft: &mut Draft<'_>, partitions: &[PartitionId]) -> Reply {
    let state = draft.state();
    let mut deltas: BTreeMap<Name, PoolDelta> = BTreeMap::new();
    let mut uses = Uses::default();
    let mut changed = 0;

    let mut ordered = Vec::from_iter(BTreeSet::from_iter(partitions));
    if state.level() >= WITH_PASSED_UNITS {
        // A grant that cannot grow is lost, so the others first free what they no longer need.
        ordered.sort_by_cached_key(|id| !shrinks(state, id, state.requirement(id).as_ref()));
    }

    for id in ordered {
        // One at a time, to stay within the limits of a command. The leader submits the partition again.
        if let Some(forfeited) = state.forfeited_by(id).next() {
            allocation::revoke_or_remove(draft, forfeited, RevocationCause::Released);
            changed += 1;
            continue;
        }
        if state.level() < WITH_NEEDS {
            changed += u32::from(replace(draft, &mut uses, &mut deltas, id));
            continue;
        }

        let mut has_changed = true;
        match state.adjustment(id) {
            None => continue,
            Some(Adjustment::Replace) => {
                has_changed = state.needs(id).is_some_and(|needs| record(draft, id, &needs));
                has_changed |= replace(draft, &mut uses, &mut deltas, id);
            }
            Some(Adjustment::Relabel(needs)) => {
                record(draft, id, &needs);
                holding::set_outdated(draft, id, false);
            }
            Some(Adjustment::Outdated(is_outdated)) => {
                holding::set_outdated(draft, id, is_outdated);
                if is_outdated {
                    holding::pace(draft, id);
                }
            }
            Some(Adjustment::Refit) => refit(draft, &mut uses, id, state.requirement(id).as_ref()),
            Some(Adjustment::Revoke) => revoke(draft, id, RevocationCause::Released),
        }
        changed += u32::from(has_changed);
    }
    Reply::Changed { changed }
}

/// Fits the grants of a network that this command has changed. Its owners would otherwise run the new processes on the old grants.
pub(crate) fn refit_network(draft: &mut Draft<'_>, network: &Name, policy: &PartitionPolicy) {
    let state = draft.state();
    if state.level() < WITH_NEEDS {
        return;
    }

    let mut owned = Vec::new();
    for (id, _) in state.all_in::<Partition>(network) {
        let Some(partition) = ownership::partition(draft, &Key::partition(&id)) else { continue };
        if partition.owner.is_none() || partition.state == PartitionState::Deleted {
            continue;
        }

        let needs = Needs::in_network(state, policy, &id, &partition);
        let is_lost = needs.pool.as_ref().is_some_and(|it| has_lost_pool(state, network, &it.pool));
        if is_lost || !holding::has_worker_units(draft, &id, &partition) {
            revoke(draft, &id, RevocationCause::Changed);
        } else if !holding::is_revoked(draft, &id) {
            let wanted = state.requirement_for(&id, needs);
            owned.push((id, wanted));
        }
    }

    owned.sort_by_cached_key(|(id, wanted)| !shrinks(state, id, wanted.as_ref()));
    let mut uses = Uses::default();
    for (id, wanted) in &owned {
        refit(draft, &mut uses, id, wanted.as_ref());
    }
}

/// Gives the owner of a network's partition the `wanted` grant by resizing the one that it has, or else asks it to release.
fn refit(draft: &mut Draft<'_>, uses: &mut Uses, id: &PartitionId, wanted: Option<&Requirement>) {
    let state = draft.state();
    let fits = match (state.required_by(id).next(), wanted) {
        (None, None) => true,
        (Some(required), Some(wanted)) if wanted.is(state, required) => {
            let found = state.allocation(required);
            found.is_some_and(|it| matches!(it.state, AllocationState::Granted(_)))
        }
        (Some(required), Some(wanted)) => try_resize(draft, uses, required, wanted),
        _ => false,
    };
    if !fits {
        revoke(draft, id, RevocationCause::Changed);
    }
}

/// Makes the owner of a partition release it, and revokes its grant if it has one.
fn revoke(draft: &mut Draft<'_>, id: &PartitionId, cause: RevocationCause) {
    let state = draft.state();
    let mut until_ms = None;
    for required in state.required_by(id) {
        let Some(found) = state.allocation(required) else { continue };
        holding::take_back(draft, required, &grant::without_claimant(required, found), cause);
        if let AllocationState::Revoking { until_ms: earlier_ms, .. } = found.state {
            until_ms = Some(earlier_ms);
        }
    }

    // An owner without a grant keeps nobody waiting, so it is not evicted. It gets the time that a pool gives by default.
    let default_ms = state.time_ms().saturating_add(NEW_POLICY.grace_ms);
    holding::revoke(draft, id, until_ms.unwrap_or(default_ms));
}

/// Copies the worker's part of its needs into a partition's record. Returns whether that has changed.
fn record(draft: &mut Draft<'_>, id: &PartitionId, needs: &Needs) -> bool {
    let Some(partition) = draft.state().partition(id) else { return false };
    let differs = !needs.are_recorded_in(partition);
    if differs {
        ownership::put(draft, &Key::partition(id), needs.recorded_in(Partition::clone(partition)));
    }
    differs
}

/// Gives a partition the allocation that it requires, by resizing or replacing the one that it has. Returns whether anything changed.
fn replace(
    draft: &mut Draft<'_>,
    uses: &mut Uses,
    deltas: &mut BTreeMap<Name, PoolDelta>,
    id: &PartitionId,
) -> bool {
    let state = draft.state();
    let wanted = state.requirement(id);
    let before = state.required_by(id).next();

    if let Some(before) = before {
        if let Some(wanted) = &wanted {
            if wanted.is(state, before) {
                return false;
            }
            if try_resize(draft, uses, before, wanted) {
                return true;
            }
        }
        // A lease is replaced when its worker has let go.
        if grant::revoke(draft, before, RevocationCause::Changed) {
            return true;
        }
        remove(draft, before);
        deltas.entry(before.pool.clone()).or_default().ended += 1;
    }

    let Some(wanted) = wanted else { return before.is_some() };
    let waited = before.and_then(|before| waiting_since(state, before, &wanted));
    // A shard keeps its place in the gate, so that no others follow it into the queue.
    if state.partition(id).is_some_and(|partition| !partition.processes.is_empty()) {
        handoff::abandon(draft, id);
    }
    create_required(draft, deltas, id, wanted, waited.unwrap_or(state.time_ms()))
        || before.is_some()
}

/// Returns whether a partition has been granted more than it now requires.
fn shrinks(state: &State, partition: &PartitionId, wanted: Option<&Requirement>) -> bool {
    let Some(wanted) = wanted else { return false };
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
