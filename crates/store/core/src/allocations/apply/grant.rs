//! The commands of leases.
//!
//! ```text
//!   granted --revoked--> revoking --the holder lets go--> ended
//!      ^                  |    \
//!      +----restored------+     +--grace and allowance are over--> the session is evicted, and expires
//! ```
//!
//! Invariant: only its holder, or the end of its session or its partition's ownership, ends the grant of a lease.

use std::sync::Arc;

use super::{
    allocation::{self, allocation},
    holding, pool,
};
use crate::{
    allocations::{
        grant::{
            ALLOWANCE_MS, Acquire, AllocationStatus, DEFAULT_TENANT, Job, PoolCommand,
            RevocationCause, USES_MAX, Use, awaits_all_holders, can_restore, covers, is_lease,
            tenant_of,
        },
        pool::{Allocation, AllocationState, Holder, Pool, Preemption, validate_amount},
    },
    base::{
        id::{Epoch, SessionId},
        key::{AllocationId, Key},
        level::WITH_NEEDS,
    },
    sessions::apply::{
        eviction::{self, Eviction},
        session,
    },
    store::{
        apply::draft::Draft,
        command::RequestAllocation,
        kind::RecordValue as _,
        record::Record,
        rejection::{Reason, Rejection},
        reply::Reply,
    },
};

pub(crate) fn run(draft: &mut Draft<'_>, command: &PoolCommand) -> Result<Reply, Rejection> {
    match command {
        PoolCommand::Create(name, change) => pool::create(draft, name, change),
        PoolCommand::CreateIfAbsent(name, change) => pool::create_if_absent(draft, name, change),
        PoolCommand::Set(name, change) => pool::set(draft, name, change),
        PoolCommand::Acquire(request) => acquire(draft, request, None),
        PoolCommand::AcquireFor(request, job) => acquire(draft, request, Some(job)),
        PoolCommand::Report(session, uses) => report(draft, *session, uses),
        PoolCommand::Restore(grants) => {
            let mut changed = 0;
            for (id, epoch) in grants {
                changed += u32::from(restore(draft, id, *epoch));
            }
            Ok(Reply::Changed { changed })
        }
        PoolCommand::Enforce(id) => enforce(draft, id),
        PoolCommand::Return(grants) => Ok(holding::give_back(draft, grants)),
    }
}

fn acquire(
    draft: &mut Draft<'_>,
    request: &Acquire,
    job: Option<&Job>,
) -> Result<Reply, Rejection> {
    let Acquire { pool, tenant, amount, priority, session } = request.clone();

    // A session has one lease per pool, so a retry gets the same allocation.
    let state = draft.state();
    let mut held = state.bound_to(session).into_iter().flatten().filter_map(Key::as_allocation);
    let is_own = |id: &AllocationId| {
        id.pool == pool
            && is_lease(state, id)
            && state.allocation(id).is_some_and(|allocation| !allocation.required)
    };
    if let Some(id) = held.find(is_own) {
        return Ok(Reply::RequestAllocation { id });
    }

    validate_amount(&amount)?;
    if let Some(job) = job {
        job.validate()?;
    }
    check_satisfiable(state.pool(&pool).ok_or_else(|| pool::unknown(&pool))?, request)?;

    let holder = Holder::Session(session);
    let leased = amount.clone();
    let request = RequestAllocation { pool, tenant, amount, priority, holder, epoch: None };
    let id = allocation::enqueue(draft, &request)?;
    update(draft, &id, |status| {
        status.leased = leased;
        status.job = job.cloned();
    });
    Ok(Reply::RequestAllocation { id })
}

/// Rejects a request that would wait until the pool is changed.
fn check_satisfiable(pool: &Pool, request: &Acquire) -> Result<(), Rejection> {
    let Acquire { pool: name, tenant, amount, .. } = request;
    let list =
        |names: Vec<&str>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };

    let is_known = pool.tenants.is_empty() || pool.tenants.contains_key(tenant);
    let entitlements = if is_known { tenant_of(pool, tenant) } else { None };
    let Some(entitlements) = entitlements else {
        let known = list(pool.tenants.keys().take(10).map(|tenant| tenant.as_str()).collect());
        let message = match tenant.as_str() {
            DEFAULT_TENANT => {
                format!("a request to pool {name} must name a tenant; it has {known}")
            }
            _ => format!("pool {name} has no tenant {tenant}; it has {known}"),
        };
        return Err(Rejection {
            field: "tenant".into(),
            ..Rejection::new(Reason::NotFound, message)
        });
    };

    for (resource, asked) in amount.iter() {
        let message = match (pool.capacity.get(resource), entitlements.limit.get(resource)) {
            (0, _) => {
                let known =
                    list(pool.capacity.iter().map(|(resource, _)| resource.as_str()).collect());
                format!("pool {name} has no resource {resource}; it has {known}")
            }
            (most, _) if asked > most => {
                format!("pool {name} has only {most} {resource}, not {asked}")
            }
            (_, Some(most)) if asked > *most => {
                format!("tenant {tenant} is limited to {most} {resource}, not {asked}")
            }
            _ => continue,
        };
        let rejection = Rejection::new(Reason::CapacityExceeded, message);
        return Err(Rejection { field: "amount".into(), ..rejection });
    }
    Ok(())
}

fn report(draft: &mut Draft<'_>, session: SessionId, uses: &[Use]) -> Result<Reply, Rejection> {
    if uses.len() > USES_MAX {
        return Err(Rejection::invalid("uses", format!("at most {USES_MAX}")));
    }
    session::require(draft, session)?;

    let mut changed = 0;
    for Use { id, basis, amount } in uses {
        let key = Key::allocation(id);
        let Some(found) = allocation(draft, &key) else { continue };
        if !found.required || found.session() != Some(session) {
            continue;
        }

        // A report is void if the worker sent it before it saw the last change to the grant.
        let status_key = Key::of::<AllocationStatus>(id);
        let is_unseen = |key: &Key| draft.get(key).is_some_and(|record| record.modified > *basis);
        if is_unseen(&key) || is_unseen(&status_key) {
            continue;
        }

        match found.state {
            AllocationState::Granted(_) if covers(&found.amount, amount) => {
                // An empty status stays, so that older reports remain void.
                let status = AllocationStatus { leased: amount.clone(), ..status(draft, id) };
                draft.put(&status_key, Record::AllocationStatus(Arc::new(status)));
            }
            // From feature level 13, the worker lets go by releasing the partition.
            AllocationState::Revoking { .. }
                if amount.is_empty() && draft.state().level() < WITH_NEEDS =>
            {
                allocation::requeue(draft, id);
            }
            _ => continue,
        }
        changed += 1;
    }
    Ok(Reply::Changed { changed })
}

/// Returns whether no deadline ends the grant of an allocation, including uncommitted changes.
pub(crate) fn awaits_holder(draft: &Draft<'_>, id: &AllocationId) -> bool {
    status(draft, id).is_lease() || awaits_all_holders(draft.state())
}

/// Asks the holder of a grant to let go, for another cause than a preemption. Returns false if nothing waits for the holder.
pub(crate) fn revoke(draft: &mut Draft<'_>, id: &AllocationId, cause: RevocationCause) -> bool {
    let Some(found) = allocation(draft, &Key::allocation(id)) else { return false };
    let is_in_use = found.grant().is_some() && found.session().is_some();
    if !is_in_use || !awaits_holder(draft, id) {
        return false;
    }

    allocation::begin_revocation(draft, id, &found, without_claimant(id, &found));
    update(draft, id, |status| status.cause = Some(cause));
    true
}

/// The record of a revocation must name a claimant. If no other request needs the resources, it names itself.
pub(crate) fn without_claimant(id: &AllocationId, found: &Allocation) -> Preemption {
    let (resource, _) = found.amount.iter().next().expect("an allocation's amount is never empty");
    Preemption { request: id.clone(), tenant: found.tenant.clone(), resource: resource.clone() }
}

fn restore(draft: &mut Draft<'_>, id: &AllocationId, epoch: Epoch) -> bool {
    let key = Key::allocation(id);
    let Some(found) = allocation(draft, &key) else { return false };
    let AllocationState::Revoking { grant, .. } = found.state else { return false };
    if grant.epoch != epoch || !can_restore(draft.state(), id) {
        return false;
    }

    let state = AllocationState::Granted(grant);
    allocation::put(draft, &key, Allocation { state, ..(*found).clone() });
    update(draft, id, |status| status.cause = None);
    true
}

/// Evicts the holder of a revoked grant that is overdue. The grant lasts until the session has
/// expired, because the holder may use it until then.
fn enforce(draft: &mut Draft<'_>, id: &AllocationId) -> Result<Reply, Rejection> {
    let state = draft.state();
    if awaits_holder(draft, id)
        && let Some(allocation) = state.allocation(id)
        && let AllocationState::Revoking { grant, until_ms, .. } = &allocation.state
        && until_ms.saturating_add(ALLOWANCE_MS) <= state.time_ms()
    {
        return eviction::evict(draft, &Eviction::Session(grant.session));
    }
    Ok(Reply::Changed { changed: 0 })
}

/// Returns the status of an allocation, including uncommitted changes.
pub(crate) fn status(draft: &Draft<'_>, id: &AllocationId) -> AllocationStatus {
    let record = draft.get(&Key::of::<AllocationStatus>(id));
    record.and_then(|record| AllocationStatus::of(&record.value)).cloned().unwrap_or_default()
}

/// Changes the status of an allocation. Writes nothing if it stays the same.
pub(crate) fn update(
    draft: &mut Draft<'_>,
    id: &AllocationId,
    change: impl FnOnce(&mut AllocationStatus),
) {
    let before = status(draft, id);
    let mut after = before.clone();
    change(&mut after);
    if after != before {
        draft.put(&Key::of::<AllocationStatus>(id), Record::AllocationStatus(Arc::new(after)));
    }
}
