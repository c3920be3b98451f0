//! The fair round: grants requests in turns, and reserves capacity for those that starve.
//!
//! Invariant: what a tenant holds or awaits of one resource does not decide whether its request for others may reserve them.

use std::{cmp::Reverse, collections::BTreeSet, mem::take};

use quorate_core::{Resources, Revision};

use super::{
    fill::{is_limited, serve_first},
    heads::heads,
    input::{PoolView, RequestId},
    ledger::{Decisions, Ledger, QueuedRequest, Queues, add},
    outcome::GrantBasis,
    turns::{FairShare, Turns},
};

/// The head of a queue. Heads are served in the order of these fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    /// Its tenant's lead in service, in the contested resources.
    lead: u128,
    since_ms: u64,
    arrival: Revision,
    id: RequestId,
    account: usize,
    starves: bool,
    /// Those of its resources that do not suffice for the waiting requests.
    contested: Vec<usize>,
}

impl Head {
    fn is_rival_of(&self, other: &Self) -> bool {
        self.account != other.account
            && self.contested.iter().any(|at| other.contested.contains(at))
    }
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

/// Serves the head of a queue first if it starves, and it is its tenant's turn. Returns all heads that starve.
///
/// Age alone must not decide: in a long queue every request is old, and the weights would count for nothing. It is a tenant's
/// turn if it is below its fair share in the head's contested resources. Only other such tenants with less service in those
/// go before it. What a tenant holds or awaits of other resources does not count.
fn serve_starving(
    ledger: &mut Ledger<'_>,
    queues: &mut Queues<'_>,
    (view, fair): (&PoolView<'_>, &FairShare),
    decisions: &mut Decisions,
) -> BTreeSet<RequestId> {
    let all = rank_heads(ledger, queues, view);
    let starving: BTreeSet<_> =
        all.iter().filter(|head| head.starves).map(|head| head.id).collect();
    // The starving heads that are still to be considered, and the other heads whose turn comes before theirs.
    let mut pending = starving.clone();
    let mut ahead = Vec::<&Head>::new();

    for head in &all {
        pending.remove(&head.id);
        let Some(queued) = queues[head.account].iter().find(|queued| queued.request.id == head.id)
        else {
            continue;
        };
        let is_below = head.contested.iter().all(|at| fair.is_below_in(ledger, head.account, *at));
        if !is_below || is_limited(ledger.obstacle(queued).as_ref()) {
            continue;
        }
        if !head.starves {
            ahead.push(head);
            continue;
        }

        let rivals = ahead.extract_if(.., |other| other.is_rival_of(head));
        let first = extract_rivals(queues, rivals, &pending);
        take_turns(ledger, first, fair, &starving, decisions);

        let queue = &mut queues[head.account];
        let Some(queued) = remove(queue, head.id) else { continue };
        ledger.hold_back_others(&queued);
        let is_granted = ledger.obstacle(&queued).is_none();
        serve_first(ledger, &queued, true, decisions);
        if is_granted {
            reserve_for_overtaken(ledger, queue, &queued, &starving, view, decisions);
        }
    }
    starving
}

/// Removes the requests of the rivals' tenants for the resources in which those have had less service. A request behind one of
/// the `pending` heads stays.
fn extract_rivals<'a, 'h>(
    queues: &mut Queues<'a>,
    rivals: impl Iterator<Item = &'h Head>,
    pending: &BTreeSet<RequestId>,
) -> Queues<'a> {
    let mut extracted: Queues<'a> = queues.iter().map(|_| Vec::new()).collect();
    for rival in rivals {
        let queue = &mut queues[rival.account];
        let end = queue.iter().position(|queued| pending.contains(&queued.request.id));
        let found = queue.extract_if(..end.unwrap_or(queue.len()), |queued| {
            rival.contested.iter().any(|at| queued.amount[*at] > 0)
        });
        extracted[rival.account].extend(found);
        extracted[rival.account].sort_by_key(QueuedRequest::place);
    }
    extracted
}

/// Keeps the reservation of a starving request that `granted` has overtaken by its priority.
fn reserve_for_overtaken(
    ledger: &mut Ledger<'_>,
    queue: &mut Vec<QueuedRequest<'_>>,
    granted: &QueuedRequest<'_>,
    former_heads: &BTreeSet<RequestId>,
    view: &PoolView<'_>,
    decisions: &mut Decisions,
) {
    let overtaken = heads(ledger, queue).into_iter().find(|next| {
        next.request.arrival < granted.request.arrival
            && view.starves(next.request)
            && !former_heads.contains(&next.request.id)
            && lacks_only_capacity(ledger, next)
    });
    if let Some(id) = overtaken.map(|next| next.request.id)
        && let Some(next) = remove(queue, id)
    {
        ledger.hold_back_others(&next);
        serve_first(ledger, &next, false, decisions);
    }
}

/// Returns the heads of all queues, in the order in which they are served.
fn rank_heads(ledger: &Ledger<'_>, queues: &Queues<'_>, view: &PoolView<'_>) -> BTreeSet<Head> {
    let all: Vec<_> = queues.iter().flat_map(|queue| heads(ledger, queue)).collect();
    let demand_of_heads = demand(ledger, all.iter().copied());
    let demand_of_queues = demand(ledger, queues.iter().flatten());

    let mut ranked = BTreeSet::new();
    for queued in all {
        let exceeded_by = |demand: &[u64]| -> Vec<usize> {
            queued.resources().filter(|at| demand[*at] > ledger.available(*at)).collect()
        };
        // If there is enough for all heads, the requests behind them can still take it.
        let mut contested = exceeded_by(&demand_of_heads);
        if contested.is_empty() {
            contested = exceeded_by(&demand_of_queues);
        }
        ranked.insert(Head {
            lead: ledger.lead(queued.account, contested.iter().copied()),
            since_ms: queued.request.since_ms,
            arrival: queued.request.arrival,
            id: queued.request.id,
            account: queued.account,
            starves: view.starves(queued.request),
            contested,
        });
    }
    ranked
}

fn demand<'q, 'a: 'q>(
    ledger: &Ledger<'_>,
    requests: impl Iterator<Item = &'q QueuedRequest<'a>>,
) -> Vec<u64> {
    let mut demand = vec![0; ledger.names.len()];
    for queued in requests {
        add(&mut demand, &queued.amount);
    }
    demand
}

/// Returns whether a request waits for the pool, and for nothing of its own tenant.
fn lacks_only_capacity(ledger: &Ledger<'_>, queued: &QueuedRequest<'_>) -> bool {
    ledger.shortage(queued).is_some()
        && !is_limited(ledger.obstacle(queued).as_ref())
        && ledger.behind_starving(queued).is_none()
}

fn remove<'a>(queue: &mut Vec<QueuedRequest<'a>>, id: RequestId) -> Option<QueuedRequest<'a>> {
    let at = queue.iter().position(|queued| queued.request.id == id)?;
    Some(queue.remove(at))
}
