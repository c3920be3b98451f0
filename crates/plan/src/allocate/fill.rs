//! Progressive filling: grants requests in turns, and reserves capacity for those that starve.
//!
//! Invariant: available capacity only shrinks, so a request that does not fit when it is considered
//! would not fit later either.

use std::{cmp::Reverse, collections::BTreeSet, mem::take};

use quorate_core::Resources;

use super::{
    input::{PoolView, RequestId},
    ledger::{Decisions, Ledger, QueuedRequest, Queues, add},
    outcome::{GrantBasis, WaitReason},
    turns::{FairShare, Turns},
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
    let may_reserve = !is_limited(obstacle.as_ref()) && ledger.can_ever_fit(queued);
    let holds = if may_reserve { ledger.reserve(queued) } else { Resources::default() };
    if let Some(reason) = obstacle {
        decisions.wait(queued, reason, holds);
    }
}

/// Returns whether a request waits for its own tenant, rather than for the pool.
fn is_limited(obstacle: Option<&WaitReason>) -> bool {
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

/// Grants the requests that fit: by tenant priority, and within it first to the starving, then in fair-share order.
pub(super) fn serve_fairly(
    ledger: &mut Ledger<'_>,
    mut all: Queues<'_>,
    view: &PoolView<'_>,
    decisions: &mut Decisions,
) {
    let priority =
        |ledger: &Ledger<'_>, account: usize| Reverse(ledger.accounts[account].tenant.priority);
    let priorities: BTreeSet<_> =
        all.iter().filter_map(|it| Some(priority(ledger, it.first()?.account))).collect();
    for next in priorities {
        let of_next = |(account, queue): (usize, &mut Vec<_>)| {
            if priority(ledger, account) == next { take(queue) } else { Vec::new() }
        };
        let mut queues: Queues<'_> = all.iter_mut().enumerate().map(of_next).collect();
        let fair = FairShare::of(ledger, &queues);
        let starving = serve_starving(ledger, &mut queues, (view, &fair), decisions);
        take_turns(ledger, queues, &fair, &starving, decisions);
    }
}

/// Decides on all requests in `queues`, in fair-share order.
fn take_turns(
    ledger: &mut Ledger<'_>,
    queues: Queues<'_>,
    fair: &FairShare,
    starving: &BTreeSet<RequestId>,
    decisions: &mut Decisions,
) {
    let mut turns = Turns::new(ledger, queues, Some(fair));
    while let Some(queued) = turns.next(ledger) {
        match ledger.obstacle(&queued) {
            None => decisions.grant(ledger, &queued, GrantBasis::FairShare),
            Some(reason) => {
                if starving.contains(&queued.request.id) {
                    ledger.hold_back_others(&queued);
                }
                decisions.wait(&queued, reason, Resources::default());
            }
        }
        turns.requeue(ledger, queued.account);
    }
}

/// Serves each tenant's next request first if it starves, and it is that tenant's turn. Returns all that starve.
///
/// Age alone must not decide: in a long queue every request is old, and the weights would count for nothing. It is a tenant's
/// turn if it is below its fair share in the contested resources: those that do not suffice for all these requests. Only
/// other such tenants with less service go before it.
fn serve_starving(
    ledger: &mut Ledger<'_>,
    queues: &mut Queues<'_>,
    (view, fair): (&PoolView<'_>, &FairShare),
    decisions: &mut Decisions,
) -> BTreeSet<RequestId> {
    let heads = queues.iter().filter_map(|queue| {
        let at = queue.iter().position(|it| ledger.can_ever_fit(it))?;
        let QueuedRequest { request, account, .. } = queue[at];
        Some((
            (ledger.accounts[account].service, request.since_ms, request.arrival, request.id),
            account,
            at,
        ))
    });
    let heads: BTreeSet<_> = heads.collect();
    let mut demand = vec![0; ledger.names.len()];
    heads.iter().for_each(|(_, account, at)| add(&mut demand, &queues[*account][*at].amount));
    let is_contested: Vec<_> =
        (0..demand.len()).map(|at| demand[at] > ledger.available(at)).collect();

    let mut ahead = Vec::new();
    let mut starving = BTreeSet::new();
    for (_, account, at) in heads {
        let head = &queues[account][at];
        let contested: Vec<_> = head.resources().filter(|it| is_contested[*it]).collect();
        let is_below = match contested.is_empty() {
            true => fair.is_below(ledger, account),
            false => contested.iter().all(|it| fair.is_below_in(ledger, account, *it)),
        };
        let competes = is_below && !is_limited(ledger.obstacle(head).as_ref());
        if !view.starves(head.request) {
            if competes && !contested.is_empty() {
                ahead.push(account);
            }
            continue;
        }
        starving.insert(head.request.id);
        if !competes {
            continue;
        }

        if !ahead.is_empty() {
            let mut first: Queues<'_> = queues.iter().map(|_| Vec::new()).collect();
            for other in ahead.drain(..) {
                first[other] = take(&mut queues[other]);
            }
            take_turns(ledger, first, fair, &starving, decisions);
        }
        let head = queues[account].remove(at);
        ledger.hold_back_others(&head);
        let is_granted = ledger.obstacle(&head).is_none();
        serve_first(ledger, &head, true, decisions);
        if is_granted {
            reserve_for_overtaken(ledger, &mut queues[account], &head, view, decisions);
        }
    }
    starving
}

/// Keeps the reservation of a starving request that `granted` has overtaken by its priority.
fn reserve_for_overtaken(
    ledger: &mut Ledger<'_>,
    queue: &mut Vec<QueuedRequest<'_>>,
    granted: &QueuedRequest<'_>,
    view: &PoolView<'_>,
    decisions: &mut Decisions,
) {
    let Some(at) = queue.iter().position(|it| ledger.can_ever_fit(it)) else { return };
    let next = &queue[at];
    let is_overtaken = next.request.arrival < granted.request.arrival && view.starves(next.request);
    if is_overtaken
        && ledger.shortage(next).is_some()
        && !is_limited(ledger.obstacle(next).as_ref())
    {
        let next = queue.remove(at);
        ledger.hold_back_others(&next);
        serve_first(ledger, &next, false, decisions);
    }
}
