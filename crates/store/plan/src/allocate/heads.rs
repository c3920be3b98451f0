//! The heads of a tenant's queue: the requests that no earlier one of that tenant stands in the way of.
//!
//! Only a head is protected from starvation. A queue can have several, because a request that waits for a licence is no reason
//! for a later one to wait for GPUs, even if both also need memory of which there is enough.
//!
//! Invariant: no two heads of a queue ask for the same set of resources.

use super::ledger::{Ledger, QueuedRequest, add};

/// Returns the heads of one tenant's queue, in its order.
pub(super) fn heads<'q, 'a>(
    ledger: &Ledger<'_>,
    queue: &'q [QueuedRequest<'a>],
) -> Vec<&'q QueuedRequest<'a>> {
    let mut heads: Vec<&QueuedRequest<'_>> = Vec::new();
    // By resource: whether an earlier request waits for it, and how much the earlier ones that fit would take.
    let mut is_awaited = vec![false; ledger.names.len()];
    let mut taken = vec![0; ledger.names.len()];

    for queued in queue.iter().filter(|queued| ledger.can_ever_fit(queued)) {
        if queued.resources().any(|at| is_awaited[at]) {
            continue;
        }

        let left = |at: usize| ledger.available_to(queued.account, at) - taken[at];
        let short: Vec<_> =
            queued.resources().filter(|at| queued.amount[*at] > left(*at)).collect();
        let is_first = !heads.iter().any(|head| head.resources().eq(queued.resources()));
        if is_first && short.iter().all(|at| taken[*at] == 0) {
            heads.push(queued);
        }

        if short.is_empty() {
            add(&mut taken, &queued.amount);
        }
        for at in short {
            is_awaited[at] = true;
        }
    }
    heads
}
