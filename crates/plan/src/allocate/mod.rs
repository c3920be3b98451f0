//! Fair allocation: which requests on a pool are granted, which wait, and what is taken back.
//!
//! Dominant resource fairness by progressive filling (A. Ghodsi et al., "Dominant Resource
//! Fairness: Fair Allocation of Multiple Resource Types", NSDI 2011, section 4.1, algorithm 1, and
//! section 4.3 for weights), with guarantees, limits, priorities, preemption and reservation.
//!
//! ```text
//! PoolView { pool, grants, requests, policy, now_ms } -> allocate -> AllocationPlan
//! Reclaim { grants, ended, idle_timeout_ms, now_ms }  -> reclaim  -> grants that fall away
//! ```
//!
//! The order, exactly. A tenant's requests queue by priority (higher first), then arrival, then
//! id. Tenants take turns by priority (higher first), then dominant share over weight (smaller
//! first), then name. A request that does not fit lets the next in the queue try.
//!
//! 1. Guarantees: requests with which the tenant stays within its guarantee, in turns.
//! 2. Preemption, for those of 1 that did not fit, in that order. Taken are grants of other tenants that
//!    have more than their guarantee of something that is lacking. First those of tenants above their fair
//!    share that have their guarantee without the grant; then those of other tenants of which the same
//!    holds; last those that are partly within the guarantee. Of each kind: of the tenant of lowest priority
//!    first, then lowest priority of the grant, then newest. Nothing is taken that does not make room. What
//!    is free is held for the request meanwhile. So a request within a guarantee is granted when the grace
//!    of what is taken for it is over, at the latest.
//! 3. The rest, in turns, but for what would use up a guarantee on which another request of its tenant
//!    waits. The first starving request of these that does not fit reserves what it can use of what is
//!    free, and those after it do without.
//!
//! The priority of a request counts only among its tenant's own: nobody gains on others by asking
//! with a high one. The fair share of a tenant is its weight over the weights of all tenants that
//! have or want something; filling may give more, because tenants need different resources.
//!
//! Invariants: grants and what is free add up to the capacity, after every decision; a tenant is
//! granted nothing beyond its limit; the order of the input lists does not matter. Shares are
//! compared exactly (see `share`). It costs O((grants + requests) (log tenants + resources)) beside
//! sorting the input, and with preemption O(grants) more for each request that preempts.
//!
//! What it does not do: take back a revocation that was announced. Must not know who watches over the end of a grace period: [`reclaim`] is told.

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

/// Decides on all requests that wait for a pool.
///
/// # Errors
/// [`AllocationError`] when the input contradicts itself; it names the field and the rule. A
/// request that can never be granted is no error: it waits, with that reason.
pub fn allocate(view: &PoolView<'_>) -> Result<AllocationPlan, AllocationError> {
    let (mut ledger, queues) = Ledger::open(view)?;
    let before: Vec<_> = ledger.accounts.iter().map(|account| account.used.clone()).collect();
    let mut decisions = Decisions::default();
    let queues = fill::turn_away(&ledger, queues, &mut decisions);
    let (blocked, queues) = fill::serve_guarantees(&mut ledger, queues, &mut decisions);
    let back = preempt::make_room(&mut ledger, blocked, view, &mut decisions);
    fill::serve_fairly(&mut ledger, fill::merge(queues, back), view, &mut decisions);
    Ok(decisions.finish(&ledger, &before))
}
