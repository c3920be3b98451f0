//! Progressive filling: picks the next tenant to serve, and grants its requests.
//!
//! Invariant: available capacity only shrinks, so a request that does not fit when it is considered
//! would not fit later either. Each request is considered once in the guarantee phase and once in
//! the fair-share phase.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
};

use quorate_core::Resources;

use super::{
    input::PoolView,
    ledger::{Decisions, Ledger, QueuedRequest, Queues},
    outcome::{GrantBasis, WaitReason},
    share::Share,
};

/// Scheduling key of a tenant: higher priority first, then smaller weighted dominant share, then
/// name.
type Turn = Reverse<(Reverse<u32>, Share, usize)>;

/// A priority queue of tenants, each with its own request queue.
struct Turns<'a> {
    heap: BinaryHeap<Turn>,
    queues: Vec<VecDeque<QueuedRequest<'a>>>,
}

impl<'a> Turns<'a> {
    fn new(ledger: &Ledger<'_>, queues: Queues<'a>) -> Self {
        let queues: Vec<VecDeque<_>> = queues.into_iter().map(VecDeque::from).collect();
        let heap = (0..queues.len())
            .filter(|account| !queues[*account].is_empty())
            .map(|account| turn(ledger, account));
        Self { heap: heap.collect(), queues }
    }

    /// Pops the next tenant, given the grants so far, and returns the head of its queue.
    fn next(&mut self) -> Option<QueuedRequest<'a>> {
        let Reverse((_, _, account)) = self.heap.pop()?;
        self.queues[account].pop_front()
    }

    /// Requeues a tenant with its updated share, if it has requests left.
    fn requeue(&mut self, ledger: &Ledger<'_>, account: usize) {
        if !self.queues[account].is_empty() {
            self.heap.push(turn(ledger, account));
        }
    }
}

fn turn(ledger: &Ledger<'_>, account: usize) -> Turn {
    let of = &ledger.accounts[account];
    Reverse((Reverse(of.tenant.priority), ledger.weighted_share(account, &of.used), account))
}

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
    let mut turns = Turns::new(ledger, queues);
    while let Some(queued) = turns.next() {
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

/// Returns whether a tenant with usage `used` stays within its guarantee after the grant, in every
/// resource that the request asks for.
pub(super) fn within_guarantee(
    ledger: &Ledger<'_>,
    queued: &QueuedRequest<'_>,
    used: &[u64],
) -> bool {
    let guarantee = &ledger.accounts[queued.account].guarantee;
    queued.amount.iter().zip(used).zip(guarantee).all(|((amount, used), guarantee)| {
        *amount == 0 || u128::from(*used) + u128::from(*amount) <= u128::from(*guarantee)
    })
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

/// Grants the requests that fit, in fair-share order. The first starving request that does not fit
/// reserves free capacity.
pub(super) fn serve_fairly(
    ledger: &mut Ledger<'_>,
    queues: Queues<'_>,
    view: &PoolView<'_>,
    decisions: &mut Decisions,
) {
    let mut reserved = false;
    let mut turns = Turns::new(ledger, queues);
    while let Some(queued) = turns.next() {
        match ledger.obstacle(&queued) {
            None => decisions.grant(ledger, &queued, GrantBasis::FairShare),
            Some(reason) => {
                let limited = matches!(
                    reason,
                    WaitReason::OverLimit { .. } | WaitReason::BehindGuaranteed { .. }
                );
                let mut holds = Resources::default();
                if !reserved && !limited && view.starves(queued.request) {
                    holds = ledger.reserve(&queued);
                    reserved = true;
                }
                decisions.wait(&queued, reason, holds);
            }
        }
        turns.requeue(ledger, queued.account);
    }
}
