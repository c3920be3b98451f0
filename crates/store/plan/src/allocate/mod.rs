//! Fair allocation: decides which requests on a pool are granted, which wait, and which grants are
//! revoked.
//!
//! Dominant resource fairness by progressive filling (A. Ghodsi et al., "Dominant Resource
//! Fairness: Fair Allocation of Multiple Resource Types", NSDI 2011, section 4.1, algorithm 1, and
//! section 4.3 for weights), with guarantees, limits, priorities, preemption and reservation.
//!
//! ```text
//! PoolView { pool, grants, requests, policy, now_ms } -> allocate -> AllocationPlan
//! Reclaim { grants, ended, idle_timeout_ms, now_ms }  -> reclaim  -> grants to reclaim
//! ```
//!
//! A tenant's requests queue by priority (higher first), then arrival. Tenants take turns by priority (higher first), then
//! as `turns` describes. A request that does not fit does not block the next one in its queue, unless it starves.
//!
//! 1. Guarantees: requests that keep their tenant within its guarantee are granted, in turns.
//! 2. Preemption, for the requests of phase 1 that did not fit, in the same order. Victims are
//!    grants of other tenants that exceed their guarantee in a resource that is short. First come
//!    grants of tenants above their fair share that still have their guarantee without the grant;
//!    then those of other tenants that still have it; last those that are partly within the
//!    guarantee. Within each class, the tenant with the lowest priority and then the largest share
//!    gives its smallest sufficient grant of the lowest priority. Meanwhile, free capacity is
//!    reserved for the request. A request within a guarantee is therefore granted at the latest
//!    when its victims end.
//! 3. The remainders of networks that have part of their grant.
//! 4. For each tenant priority: the starving requests that are next in their queue (`heads`) and whose
//!    turn it is are granted, or reserve the free capacity that they can use. Then all others are
//!    granted in turns, except those that would use up a guarantee that another request of their
//!    tenant waits for.
//!
//! A request's priority matters only within its tenant, so a tenant gains nothing over others by
//! inflating it.
//!
//! Invariants: grants plus free capacity equal the capacity after every decision; a tenant is never
//! granted more than its limit; the order of the input lists does not matter. Shares are compared
//! exactly (see `share`). The cost is O((grants + requests) (log tenants + resources)) plus sorting
//! the input, and O(grants) more for each victim.
//!
//! This module must not know how grace periods are
//! timed: the caller passes the current time to [`reclaim`].

mod error;
mod fill;
mod heads;
mod input;
mod ledger;
mod outcome;
mod preempt;
mod reclaim;
mod round;
mod share;
mod turns;

pub(crate) use input::Context;
use ledger::{Decisions, Ledger};

pub use error::AllocationError;
pub use input::{
    AllocationPolicy, GrantId, GrantOwner, Pool, PoolView, RequestId, StandingGrant, Tenant,
    WaitingRequest,
};
pub use outcome::{
    AllocationPlan, GrantBasis, NewGrant, Revocation, RevocationReason, TenantShare,
    UngrantedRequest, WaitReason,
};
pub use reclaim::{Reclaim, ReclaimReason, ReclaimedGrant, reclaim};

/// Decides which of a pool's waiting requests to grant, and which grants to revoke for them.
///
/// # Errors
/// [`AllocationError`] if the input is inconsistent; it names the field and the rule. A request
/// that can never be granted is not an error: it waits, with that reason.
pub fn allocate(view: &PoolView<'_>) -> Result<AllocationPlan, AllocationError> {
    allocate_in(view, &Context::default()).map(|(plan, _)| plan)
}

/// Like [`allocate`]. Also returns the grants whose revocation is cancelled.
pub(crate) fn allocate_in(
    view: &PoolView<'_>,
    context: &Context,
) -> Result<(AllocationPlan, Vec<GrantId>), AllocationError> {
    let (mut ledger, queues) = Ledger::open(view, context)?;
    let before: Vec<_> = ledger.accounts.iter().map(|account| account.used.clone()).collect();
    let mut decisions = Decisions::default();
    let mut queues = fill::defer_unsatisfiable(&ledger, queues, &mut decisions);
    let unready =
        fill::extract(&mut queues, |it| context.remainders.get(&it.request.id) == Some(&false));
    let (blocked, queues) = fill::serve_guarantees(&mut ledger, queues, &mut decisions);
    let back = preempt::preempt(&mut ledger, blocked, (view, context), &mut decisions);
    let mut queues = fill::merge(queues, back);
    for queued in fill::extract(&mut queues, |it| context.remainders.contains_key(&it.request.id)) {
        fill::serve_first(&mut ledger, &queued, true, &mut decisions);
    }
    unready.iter().for_each(|queued| fill::serve_first(&mut ledger, queued, false, &mut decisions));
    round::serve_fairly(&mut ledger, queues, view, &mut decisions);
    let restored = std::mem::take(&mut decisions.restored);
    Ok((decisions.finish(&ledger, &before), restored))
}
