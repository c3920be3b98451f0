//! The lifecycle of allocations: requested, granted, revoked, released, ended.
//!
//! ```text
//!            grant               revoke
//! waiting ------------> granted ---------> revoking
//!
//! revoking ---- its partition loses its owner -----> waiting
//! any state --- release, its session ends ---------> deleted
//! ```
//!
//! No deadline ends a grant, because its holder may still be using it. If it is idle, it is revoked, and a holder that does not
//! let go is evicted. It outlasts its deleted partition until the owner has released that. Below feature level 13, this holds only
//! for a lease ([`super::grant`]): any other grant waits again after its grace period, and is deleted if it is idle.
//!
//! An allocation that a partition requires ([`super::requirement`]) cannot be released, and is never idle. [`super::holding`] says
//! how a partition's grants pass from owner to owner.
//!
//! Invariants: no grant takes a pool above its capacity or a tenant above its limit, regardless
//! of who proposes it; each grant has a new epoch, the revision of the grant; a grant leaves its
//! session in the revision in which that ends.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    grant, holding,
    pool::{self, unknown},
    units::Picked,
};
use crate::{
    access::lost_pools::has_lost_pool,
    allocations::{
        grant::{AllocationStatus, RevocationCause, covers, tenant_of, units_of},
        pool::{Allocation, AllocationGrant, AllocationState, Holder, Preemption, validate_amount},
        sums::PoolUse,
    },
    base::{
        id::{Epoch, SessionId},
        key::{AllocationId, Key, LoadId, PartitionId},
        level::{WITH_LEASES, WITH_NEEDS, WITH_PASSED_UNITS, WITH_REMOVED_UNITS},
        name::Name,
        resources::Resources,
    },
    registry::apply::{handoff, ownership},
    sessions::apply::session,
    store::{
        apply::draft::Draft,
        command::{EndReason, GrantEnd, RequestAllocation, Revocation},
        record::{Load, Partition, PartitionState, Record},
        rejection::{Reason, Rejection},
        reply::Reply,
        size,
        state::State,
    },
};

/// Creates a waiting allocation for an amount of a pool's resources.
pub(crate) fn request(
    draft: &mut Draft<'_>,
    command: &RequestAllocation,
) -> Result<Reply, Rejection> {
    let RequestAllocation { pool, tenant, amount, .. } = command;
    validate_amount(amount)?;
    let known = draft.state().pool(pool).ok_or_else(|| unknown(pool))?;
    if !pool::admits_tenant(draft.state(), known, tenant) {
        let message = format!("pool {pool} has no tenant {tenant}");
        return Err(Rejection {
            field: "tenant".into(),
            ..Rejection::new(Reason::NotFound, message)
        });
    }

    if let Some(network) = command.holder.network()
        && has_lost_pool(draft.state(), network, pool)
    {
        let message =
            format!("the team of network {network} has lost the permission \"write pools:{pool}\"");
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }

    let id = enqueue(draft, command)?;
    Ok(Reply::RequestAllocation { id })
}

/// Creates the allocation of a request whose pool, tenant and amount are valid.
pub(crate) fn enqueue(
    draft: &mut Draft<'_>,
    RequestAllocation { pool, tenant, amount, priority, holder, epoch }: &RequestAllocation,
) -> Result<AllocationId, Rejection> {
    check_holder(draft, holder, *epoch)?;
    let count = draft.state().pool_use(pool).map_or(0, |in_use| in_use.allocations) + 1;
    let max = draft.settings().allocations_max;
    if count > max {
        return Err(Rejection::limit("pool", "allocations_max", count, max));
    }

    let id = AllocationId { pool: pool.clone(), number: draft.epoch().revision.get(), part: 0 };
    let allocation = Allocation {
        tenant: tenant.clone(),
        amount: amount.clone(),
        priority: *priority,
        holder: holder.clone(),
        waiting_since_ms: draft.state().time_ms(),
        state: AllocationState::Waiting,
        required: false,
    };
    put(draft, &Key::allocation(&id), allocation);
    Ok(id)
}

fn check_holder(draft: &Draft<'_>, holder: &Holder, epoch: Option<Epoch>) -> Result<(), Rejection> {
    match (holder, epoch) {
        (Holder::Session(_), Some(_)) => {
            Err(Rejection::invalid("epoch", "only of an allocation that a partition holds"))
        }
        (Holder::Session(id), None) => session::require(draft, *id),
        (Holder::Partition(id), Some(epoch)) => {
            live(draft, id)?;
            ownership::guard(draft, id, epoch)
        }
        (Holder::Partition(id), None) => live(draft, id),
    }
}

/// Checks that the partition exists and is still part of its network.
fn live(draft: &Draft<'_>, id: &PartitionId) -> Result<(), Rejection> {
    match partition(draft, id) {
        Some(partition) if partition.state != PartitionState::Deleted => Ok(()),
        _ => Err(Rejection::new(Reason::NotFound, format!("no partition {id}"))),
    }
}

/// Grants waiting allocations in order. Skips those that do not fit or are no longer waiting.
pub(crate) fn grant(draft: &mut Draft<'_>, ids: &[AllocationId]) -> Reply {
    let state = draft.state();
    let epoch = draft.epoch();
    let at_ms = state.time_ms();
    let Uses { mut pools, mut units } = Uses::default();
    let mut capacities: BTreeMap<SessionId, SessionCapacity> = BTreeMap::new();
    let mut changed = 0;

    for id in ids {
        let key = Key::allocation(id);
        let Some(allocation) = allocation(draft, &key) else { continue };
        let Some(session) = grantee_session(draft, &allocation) else { continue };
        let in_use = pools
            .entry(id.pool.clone())
            .or_insert_with(|| state.pool_use(&id.pool).cloned().unwrap_or_default());
        if allocation.state != AllocationState::Waiting
            || !fits(draft, id, &allocation, in_use, &units)
        {
            continue;
        }

        // An allocation held by a session already counts against that session's limits.
        if matches!(allocation.holder, Holder::Partition(_))
            && session != AllocationGrant::NO_SESSION
        {
            let capacity =
                capacities.entry(session).or_insert_with(|| SessionCapacity::of(draft, session));
            if !capacity.take(size::release_size_of_allocation(&key, &allocation)) {
                continue;
            }
        }

        let grant = AllocationGrant { epoch, session, at_ms };
        let granted =
            Allocation { state: AllocationState::Granted(grant), ..(*allocation).clone() };
        in_use.grant(&granted);
        put(draft, &key, granted);

        debug_assert!(
            grant::status(draft, id).units.is_empty(),
            "a waiting allocation has no units"
        );
        units.assign(draft, id, &allocation.amount);
        debug_assert!(
            super::units::has_all_units(draft, id, &allocation.amount),
            "a grant that fits the capacity finds enough free units"
        );
        changed += 1;
    }
    Reply::Changed { changed }
}

/// The running usage of pools while a command changes grants.
#[derive(Default)]
pub(crate) struct Uses {
    pools: BTreeMap<Name, PoolUse>,
    units: Picked,
}

/// Changes the amount of a grant if the pool's capacity and the tenant's limit allow it. Returns
/// whether it did. A grant that is in use keeps its units, since its commands were told them when they started.
pub(crate) fn resize(
    draft: &mut Draft<'_>,
    uses: &mut Uses,
    id: &AllocationId,
    amount: &Resources,
) -> bool {
    let key = Key::allocation(id);
    let Some(before) = allocation(draft, &key) else { return false };
    let AllocationState::Granted(grant) = before.state else { return false };

    let mut named = units_of(draft.state(), &id.pool).into_iter().flat_map(|units| units.keys());
    let changes_units = named.any(|resource| amount.get(resource) != before.amount.get(resource));
    if changes_units && before.session().is_some() && grant::awaits_holder(draft, id) {
        return false;
    }

    debug_assert!(grant.epoch < draft.epoch(), "a resized grant has a higher epoch");
    let grant = AllocationGrant { epoch: draft.epoch(), ..grant };
    let state = AllocationState::Granted(grant);
    let after = Allocation { amount: amount.clone(), state, ..(*before).clone() };

    // The new amount replaces the old one, so it has to fit only with the other grants.
    let in_use = uses
        .pools
        .entry(id.pool.clone())
        .or_insert_with(|| draft.state().pool_use(&id.pool).cloned().unwrap_or_default());
    in_use.take_back(&before);
    let shrinks = draft.state().level() >= WITH_LEASES && covers(&before.amount, amount);
    if !shrinks && !fits(draft, id, &after, in_use, &uses.units) {
        in_use.grant(&before);
        return false;
    }

    in_use.grant(&after);
    put(draft, &key, after);
    uses.units.assign(draft, id, amount);
    debug_assert!(
        draft.state().level() < WITH_PASSED_UNITS || super::units::has_all_units(draft, id, amount),
        "a resized grant that fits the capacity finds enough free units"
    );
    true
}

/// Returns the session that a grant would be bound to. `None` if the holding partition cannot take a grant now.
fn grantee_session(draft: &Draft<'_>, allocation: &Allocation) -> Option<SessionId> {
    match &allocation.holder {
        Holder::Session(session) => Some(*session),
        Holder::Partition(id) => {
            let partition = partition(draft, id)?;
            if partition.state == PartitionState::Deleted {
                return None;
            }
            match (&partition.owner, draft.state().level() >= WITH_NEEDS) {
                (None, is_granted_first) => is_granted_first.then_some(AllocationGrant::NO_SESSION),
                // An owner's units never change, so it must release the partition first.
                (Some(_), true) if allocation.required => None,
                (Some(owner), _) => Some(owner.session),
            }
        }
    }
}

/// Returns whether granting `asked` stays within the pool's capacity and the tenant's limit.
fn fits(
    draft: &Draft<'_>,
    id: &AllocationId,
    asked: &Allocation,
    in_use: &PoolUse,
    units: &Picked,
) -> bool {
    let Some(pool) = draft.state().pool(&id.pool) else { return false };
    let Some(tenant) = tenant_of(pool, &asked.tenant) else { return false };

    // The total of the grants may include removed units, so the free units decide on a resource that has names.
    let named =
        units_of(draft.state(), &id.pool).filter(|_| draft.state().level() >= WITH_REMOVED_UNITS);
    if named.is_some() && !units.suffice(draft, id, &asked.amount) {
        return false;
    }

    let is_named = |resource: &Name| named.is_some_and(|units| units.contains_key(resource));
    let capacity = |resource: &Name| (!is_named(resource)).then(|| pool.capacity.get(resource));
    let limit = |resource: &Name| tenant.limit.get(resource).copied();
    let of_tenant = in_use.tenants.get(&asked.tenant);
    in_use.granted.exceeded(&asked.amount, capacity).is_none()
        && of_tenant.is_none_or(|usage| usage.granted.exceeded(&asked.amount, limit).is_none())
}

/// The number of records and bytes that can still be bound to a session.
struct SessionCapacity {
    records: u64,
    bytes: u64,
}

impl SessionCapacity {
    fn of(draft: &Draft<'_>, session: SessionId) -> Self {
        let (records, bytes) = draft.held(session);
        let settings = draft.settings();
        Self {
            records: settings.session_records_max.saturating_sub(records),
            bytes: settings.session_record_bytes_max.saturating_sub(bytes),
        }
    }

    fn take(&mut self, bytes: u64) -> bool {
        let fits = self.records > 0 && self.bytes >= bytes;
        if fits {
            self.records -= 1;
            self.bytes -= bytes;
        }
        fits
    }
}

/// Releases a granted allocation, or withdraws a waiting one. A granted lease is revoked instead.
pub(crate) fn release(
    draft: &mut Draft<'_>,
    id: &AllocationId,
    epoch: Option<Epoch>,
) -> Result<Reply, Rejection> {
    let key = Key::allocation(id);
    let Some(found) = allocation(draft, &key) else {
        let Some(epoch) = epoch else {
            return Err(Rejection::new(Reason::NotFound, format!("no allocation {id}")));
        };
        let message = format!("allocation {id} is gone, and its epoch {epoch} with it");
        return Err(Rejection::new(Reason::StaleEpoch, message));
    };
    check_epoch(id, &found, epoch)?;

    if let Holder::Partition(partition) = &found.holder
        && found.required
        && is_needed(draft.state(), id, partition)
    {
        let user = pool::user(draft.state(), &partition.network);
        let message = format!("{user} requires allocation {id} for {partition}");
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }

    // This command is how the holder of a raw request lets go. The holder of a lease ends its session instead.
    if grant::status(draft, id).is_lease() {
        revoke_or_remove(draft, id, RevocationCause::Released);
    } else {
        remove(draft, id);
    }
    Ok(Reply::Done)
}

/// Returns whether a required allocation must stay. From feature level 13, only the leader replaces one that no longer matches.
fn is_needed(state: &State, id: &AllocationId, partition: &PartitionId) -> bool {
    state.level() >= WITH_NEEDS
        || state.requirement(partition).is_some_and(|wanted| wanted.is(state, id))
}

/// The epoch fence of a release: the caller names the epoch of the current grant, or no epoch if
/// the allocation waits. So a late request cannot end a grant that its sender has not seen.
fn check_epoch(
    id: &AllocationId,
    allocation: &Allocation,
    claimed: Option<Epoch>,
) -> Result<(), Rejection> {
    let current = allocation.grant().map(|grant| grant.epoch);
    let message = match (current, claimed) {
        (None, None) => return Ok(()),
        (Some(now), Some(epoch)) if now == epoch => return Ok(()),
        (Some(now), Some(epoch)) => {
            format!("allocation {id} is granted in epoch {now}, not in {epoch}")
        }
        (Some(now), None) => format!("allocation {id} is granted, in epoch {now}"),
        (None, Some(epoch)) => format!("allocation {id} waits, and has no epoch {epoch}"),
    };
    Err(Rejection::new(Reason::StaleEpoch, message))
}

/// Deletes an allocation. A granted lease or raw request is only revoked, because its holder may still be using it.
pub(crate) fn revoke_or_remove(draft: &mut Draft<'_>, id: &AllocationId, cause: RevocationCause) {
    let is_revoked = grant::revoke(draft, id, cause);
    if !is_revoked {
        remove(draft, id);
    }
}

/// Asks holders to release their grants within the pool's grace period.
pub(crate) fn revoke(draft: &mut Draft<'_>, revocations: &[Revocation]) -> Reply {
    let mut changed = 0;
    for Revocation { id, epoch, why } in revocations {
        let key = Key::allocation(id);
        let Some(allocation) = allocation(draft, &key) else { continue };
        let AllocationState::Granted(grant) = allocation.state else { continue };
        if grant.epoch != *epoch {
            continue;
        }

        changed += if draft.state().level() >= WITH_NEEDS {
            holding::take_back_together(draft, id, why, RevocationCause::Preempted)
        } else {
            holding::take_back(draft, id, why, RevocationCause::Preempted).into()
        };
    }
    Reply::Changed { changed }
}

/// Starts the grace period of a grant, unless it has begun.
pub(crate) fn begin_revocation(
    draft: &mut Draft<'_>,
    id: &AllocationId,
    found: &Allocation,
    why: Preemption,
) {
    let AllocationState::Granted(grant) = found.state else { return };
    let until_ms = grace_end_ms(draft.state(), &id.pool);
    let state = AllocationState::Revoking { grant, until_ms, why };
    put(draft, &Key::allocation(id), Allocation { state, ..found.clone() });
}

/// Returns the end of a grace period that begins now.
pub(crate) fn grace_end_ms(state: &State, pool: &Name) -> u64 {
    state.time_ms().saturating_add(state.pool(pool).map_or(0, |pool| pool.policy.grace_ms))
}

/// Ends grants that are idle or whose grace period has expired.
pub(crate) fn end(draft: &mut Draft<'_>, ends: &[GrantEnd]) -> Reply {
    let mut changed = 0;
    for GrantEnd { id, epoch, why } in ends {
        let key = Key::allocation(id);
        let Some(allocation) = allocation(draft, &key) else { continue };
        let Some(grant) = allocation.grant() else { continue };
        if grant.epoch != *epoch {
            continue;
        }

        // The holder may use such a grant for as long as its session is valid.
        let is_awaited = grant::awaits_holder(draft, id);
        match why {
            EndReason::GraceOver if !is_awaited && is_over(draft, &allocation) => {
                requeue(draft, id)
            }
            EndReason::Idle if is_idle(draft, id, &allocation, grant) => {
                revoke_or_remove(draft, id, RevocationCause::Idle);
            }
            _ => continue,
        }
        changed += 1;
    }
    Reply::Changed { changed }
}

fn is_over(draft: &Draft<'_>, allocation: &Allocation) -> bool {
    matches!(allocation.state, AllocationState::Revoking { until_ms, .. }
        if until_ms <= draft.state().time_ms())
}

fn is_idle(
    draft: &Draft<'_>,
    id: &AllocationId,
    allocation: &Allocation,
    grant: &AllocationGrant,
) -> bool {
    let timeout = draft.state().pool(&id.pool).map_or(0, |pool| pool.policy.idle_timeout_ms);
    let age = draft.state().time_ms().saturating_sub(grant.at_ms);
    let load = draft.get(&Key::load(&LoadId::Allocation(id.clone()))).map(|record| &record.value);
    let used = matches!(load, Some(Record::Load(Load { load_ppm })) if *load_ppm > 0);
    timeout > 0 && age >= timeout && !used && !allocation.required && allocation.session().is_some()
}

/// Handles the end of the session that an allocation or its grant is bound to.
pub(crate) fn session_ended(draft: &mut Draft<'_>, key: &Key) {
    let Some(allocation) = allocation(draft, key) else { return };
    let Some(id) = key.as_allocation() else { return };
    match allocation.holder {
        Holder::Session(_) => remove(draft, &id),
        Holder::Partition(_) => debug_assert!(
            allocation.session().is_none(),
            "a session's partitions end before its allocations, and take their grants along"
        ),
    }
}

/// Deletes the allocations of a deleted partition. A grant stays while its owner may be using it.
pub(crate) fn partition_gone(draft: &mut Draft<'_>, partition: &PartitionId) {
    for id in draft.state().allocations_of(partition) {
        let is_in_use =
            allocation(draft, &Key::allocation(id)).is_some_and(|it| it.session().is_some());
        if !(is_in_use && grant::awaits_holder(draft, id)) {
            remove(draft, id);
        }
    }
}

/// Ends a grant and returns the allocation to waiting, with its waiting time reset. That of a deleted partition is deleted.
pub(crate) fn requeue(draft: &mut Draft<'_>, id: &AllocationId) {
    let key = Key::allocation(id);
    let Some(allocation) = allocation(draft, &key) else { return };
    if allocation.grant().is_none() {
        return;
    }

    if let Holder::Partition(holder) = &allocation.holder
        && live(draft, holder).is_err()
    {
        remove(draft, id);
        return;
    }

    if let Holder::Partition(holder) = &allocation.holder
        && allocation.required
    {
        handoff::abandon(draft, holder);
    }

    let waiting_since_ms = draft.state().time_ms();
    let state = AllocationState::Waiting;
    put(draft, &key, Allocation { waiting_since_ms, state, ..(*allocation).clone() });
    forget_grant(draft, id);
}

pub(crate) fn remove(draft: &mut Draft<'_>, id: &AllocationId) {
    draft.delete(&Key::allocation(id));
    forget_grant(draft, id);
}

fn forget_grant(draft: &mut Draft<'_>, id: &AllocationId) {
    draft.delete(&Key::load(&LoadId::Allocation(id.clone())));
    draft.delete(&Key::of::<AllocationStatus>(id));
}

pub(crate) fn put(draft: &mut Draft<'_>, key: &Key, allocation: Allocation) {
    if let Holder::Session(holder) = allocation.holder {
        debug_assert!(
            allocation.grant().is_none_or(|grant| grant.session == holder),
            "an allocation that a session holds is granted to that session"
        );
    }
    draft.put(key, Record::Allocation(Arc::new(allocation)));
}

pub(crate) fn allocation(draft: &Draft<'_>, key: &Key) -> Option<Arc<Allocation>> {
    match &draft.get(key)?.value {
        Record::Allocation(allocation) => Some(allocation.clone()),
        _ => None,
    }
}

fn partition<'a>(draft: &'a Draft<'_>, id: &PartitionId) -> Option<&'a Partition> {
    match &draft.get(&Key::partition(id))?.value {
        Record::Partition(partition) => Some(partition),
        _ => None,
    }
}
