//! Progressive filling: grants the requests within guarantees in turns, and those that go before the fair round.
//!
//! Invariant: available capacity only shrinks, so a request that does not fit when it is considered
//! would not fit later either.

use quorate_core::Resources;

use super::{
    ledger::{Decisions, Ledger, QueuedRequest, Queues},
    outcome::{GrantBasis, WaitReason},
    turns::Turns,
};

/// Removes the requests that can never fit in the pool from the queues, and records them as
/// waiting.
pub(super) fn defer_unsatisfiable<'a>(
    ledger: &Ledger<'_>,
    mut queues: Queues<'a>,
    decisions: &mut Decisions,
) -> Queues<'a> {
    for queue in &mut queues {
        queue.retain(|queued| match too_large(ledger, queued) {
            Some(reason) => {
                decisions.wait(queued, reason, Resources::default());
                false
            }
            None => true,
        });
    }
    queues
}

fn too_large(ledger: &Ledger<'_>, queued: &QueuedRequest<'_>) -> Option<WaitReason> {
    for (name, amount) in queued.request.amount.iter() {
        let resource = name.clone();
        match ledger.names.binary_search(&name) {
            Err(_) => return Some(WaitReason::NotInPool { resource }),
            Ok(at) if ledger.capacity[at] < amount => {
                let capacity = ledger.capacity[at];
                return Some(WaitReason::LargerThanPool { resource, capacity });
            }
            Ok(_) => {}
        }
    }
    None
}

/// Grants the requests that are within their tenant's guarantee and fit. Returns those that are
/// within the guarantee but do not fit, in the order considered, and the queues of all other
/// requests.
pub(super) fn serve_guarantees<'a>(
    ledger: &mut Ledger<'_>,
    queues: Queues<'a>,
    decisions: &mut Decisions,
) -> (Vec<QueuedRequest<'a>>, Queues<'a>) {
    let mut blocked = Vec::new();
    let mut others: Queues<'a> = queues.iter().map(|_| Vec::new()).collect();
    let mut turns = Turns::new(ledger, queues, None);
    while let Some(queued) = turns.next(ledger) {
        let account = queued.account;
        if !within_guarantee(ledger, &queued, &ledger.accounts[account].used) {
            others[account].push(queued);
        } else if ledger.obstacle(&queued).is_some() {
            blocked.push(queued);
        } else {
            decisions.grant(ledger, &queued, GrantBasis::Guarantee);
        }
        turns.requeue(ledger, account);
    }
    (blocked, others)
}

/// Returns whether a tenant with usage `used` stays within its guarantee after the grant: in all resources, or in some that
/// the others may accompany.
pub(super) fn within_guarantee(
    ledger: &Ledger<'_>,
    queued: &QueuedRequest<'_>,
    used: &[u64],
) -> bool {
    let is_covered = |at: usize| ledger.covers(queued, at, used);
    queued.resources().all(is_covered)
        || queued.resources().any(is_covered)
            && queued.resources().all(|at| is_covered(at) || ledger.may_accompany(queued, at, used))
}

/// Removes the requests that pass `test` from the queues, and returns them oldest first.
pub(super) fn extract<'a>(
    queues: &mut Queues<'a>,
    test: impl Fn(&QueuedRequest<'a>) -> bool,
) -> Vec<QueuedRequest<'a>> {
    let mut found: Vec<_> =
        queues.iter_mut().flat_map(|it| it.extract_if(.., |it| test(it))).collect();
    found.sort_by_key(|it| (it.request.arrival, it.request.id));
    found
}

/// Grants a request that goes before the fair round, or else reserves what is free for it.
pub(super) fn serve_first(
    ledger: &mut Ledger<'_>,
    queued: &QueuedRequest<'_>,
    may_grant: bool,
    decisions: &mut Decisions,
) {
    let obstacle = ledger.obstacle(queued);
    if obstacle.is_none() && may_grant {
        return decisions.grant(ledger, queued, GrantBasis::FairShare);
    }
    let may_reserve = !is_limited(obstacle.as_ref())
        && ledger.can_ever_fit(queued)
        && ledger.fits_with_own_reservations(queued);
    let holds = if may_reserve { ledger.reserve(queued) } else { Resources::default() };
    if let Some(reason) = obstacle {
        decisions.wait(queued, reason, holds);
    }
}

/// Returns whether a request waits for its own tenant, rather than for the pool.
pub(super) fn is_limited(obstacle: Option<&WaitReason>) -> bool {
    matches!(obstacle, Some(WaitReason::OverLimit { .. } | WaitReason::BehindGuaranteed { .. }))
}

/// Reinserts requests into their tenants' queues, in queue order.
pub(super) fn merge<'a>(mut queues: Queues<'a>, back: Vec<QueuedRequest<'a>>) -> Queues<'a> {
    for queued in back {
        queues[queued.account].push(queued);
    }
    for queue in &mut queues {
        queue.sort_by_key(QueuedRequest::place);
    }
    queues
}
