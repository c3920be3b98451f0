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
//! The exact order: a tenant's requests queue by priority (higher first), then arrival, then id.
//! Tenants take turns by priority (higher first), then dominant share divided by weight (smaller
//! first), then name. A request that does not fit does not block the next one in its queue.
//!
//! 1. Guarantees: requests that keep their tenant within its guarantee are granted, in turns.
//! 2. Preemption, for the requests of phase 1 that did not fit, in the same order. Victims are
//!    grants of other tenants that exceed their guarantee in a resource that is short. First come
//!    grants of tenants above their fair share that still have their guarantee without the grant;
//!    then those of other tenants that still have it; last those that are partly within the
//!    guarantee. Within each class: lowest tenant priority first, then lowest grant priority, then
//!    newest. Only grants that free needed capacity are revoked. Meanwhile, free capacity is
//!    reserved for the request. A request within a guarantee is therefore granted at the latest
//!    when the grace periods of its victims end.
//! 3. All other requests, in turns, except those that would use up a guarantee that another request
//!    of their tenant waits for. The first starving request that does not fit reserves the free
//!    capacity that it can use, which later requests cannot take.
//!
//! A request's priority matters only within its tenant, so a tenant gains nothing over others by
//! inflating it. A tenant's fair share is its weight divided by the total weight of all tenants
//! with grants or requests. Filling may give it more, because tenants need different resources.
//!
//! Invariants: grants plus free capacity equal the capacity after every decision; a tenant is never
//! granted more than its limit; the order of the input lists does not matter. Shares are compared
//! exactly (see `share`). The cost is O((grants + requests) (log tenants + resources)) plus sorting
//! the input, and O(grants) more for each request that preempts.
//!
//! An announced revocation is never cancelled. This module must not know how grace periods are
//! timed: the caller passes the current time to [`reclaim`].

mod error;
mod fill;
mod input;
mod ledger;
mod outcome;
mod preempt;
mod reclaim;
mod share;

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

#[expect(deprecated, reason = "released paths")]
pub use crate::compat::{Reclaimed, Waiting};

/// Decides which of a pool's waiting requests to grant, and which grants to revoke for them.
///
/// # Errors
/// [`AllocationError`] if the input is inconsistent; it names the field and the rule. A request
/// that can never be granted is not an error: it waits, with that reason.
pub fn allocate(view: &PoolView<'_>) -> Result<AllocationPlan, AllocationError> {
    let (mut ledger, queues) = Ledger::open(view)?;
    let before: Vec<_> = ledger.accounts.iter().map(|account| account.used.clone()).collect();
    let mut decisions = Decisions::default();
    let queues = fill::defer_unsatisfiable(&ledger, queues, &mut decisions);
    let (blocked, queues) = fill::serve_guarantees(&mut ledger, queues, &mut decisions);
    let back = preempt::preempt(&mut ledger, blocked, view, &mut decisions);
    fill::serve_fairly(&mut ledger, fill::merge(queues, back), view, &mut decisions);
    Ok(decisions.finish(&ledger, &before))
}
