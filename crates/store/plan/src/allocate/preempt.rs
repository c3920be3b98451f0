//! Preemption: frees capacity for a request within a guarantee by revoking grants of tenants that
//! exceed theirs.
//!
//! Enough can always be freed: the guarantees sum to at most the capacity, so what other tenants
//! hold beyond their guarantees covers any shortfall of a request within a guarantee.
//!
//! A request may also lack a resource that its guarantee does not cover. Nothing is revoked for that alone, but what the
//! victims free of it counts. If that is not enough, the request waits its turn.
//!
//! Invariants: a grant is revoked only for a resource in which its tenant exceeds its guarantee,
//! not counting grants that are already being revoked. If the holder requests it again, that
//! request is beyond the guarantee, so preemption cannot oscillate. The part of a revoked grant
//! that was within its tenant's guarantee does not count as freed for other tenants' requests. The
//! set of victims is minimal: sparing any one would leave some request short.

use std::{cmp::Reverse, ops::Range};

use quorate_core::{Resources, Revision};

use super::{
    fill::within_guarantee,
    input::{Context, GrantId, PoolView, StandingGrant},
    ledger::{Decisions, Ledger, QueuedRequest, add},
    outcome::{Revocation, RevocationReason, WaitReason},
    share::Share,
};

/// A grant that may be preempted.
struct Candidate<'a> {
    grant: &'a StandingGrant,
    account: usize,
    amount: Vec<u64>,
    /// If preempted: the part of the grant above its tenant's guarantee. Only that part counts as
    /// freed for requests.
    freed: Vec<u64>,
    /// Why the grant is preempted, or `None` if it is spared.
    taken: Option<VictimClass>,
}

/// Why a grant may be preempted, in order of preference. All candidates are tried on one ground
/// before the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum VictimClass {
    /// The tenant is above its fair share, and still has its guarantee without the grant.
    AboveFairShare,
    /// The tenant still has its guarantee without the grant.
    AboveGuarantee,
    /// The tenant is above its guarantee with the grant, and below it without.
    PartlyGuaranteed,
}

impl VictimClass {
    const ALL: [Self; 3] = [Self::AboveFairShare, Self::AboveGuarantee, Self::PartlyGuaranteed];
}

/// A grant that was chosen for preemption.
struct Victim {
    candidate: usize,
    reason: RevocationReason,
}

/// What a request still lacks, by resource.
#[derive(Clone, Copy)]
struct Lack<'a> {
    missing: &'a [u64],
    /// Whether the request's guarantee covers the resource. A victim must free one that it does.
    covered: &'a [bool],
}

/// The working state of the preemption phase.
struct Preemption<'a> {
    /// The preemptible grants by account, then lowest priority, smallest and newest first.
    candidates: Vec<Candidate<'a>>,
    /// For each account that has some: their positions, and its newest grant.
    by_account: Vec<(Range<usize>, (Revision, GrantId))>,
    /// What is granted beyond the capacity, unless a request has been charged with it.
    excess: Vec<u64>,
    /// Each tenant's usage once all revocations have completed.
    kept: Vec<Vec<u64>>,
    /// The total weight of the tenants with grants or requests.
    weights: u128,
    /// The capacity that revocations will free, less what is already promised to requests.
    pending_free: Vec<u64>,
    victims: Vec<Victim>,
    /// The values of `kept` and `pending_free` before any victim was chosen.
    before: (Vec<Vec<u64>>, Vec<u64>),
    /// The total shortfall of the requests that preemption serves.
    shortfall: Vec<u64>,
}

/// Handles requests that are within a guarantee but do not fit. Reserves free capacity for those
/// that preemption can serve, and for starving ones. Returns those that are now beyond the
/// guarantee because other requests of their tenant used it up.
pub(super) fn preempt<'a>(
    ledger: &mut Ledger<'_>,
    blocked: Vec<QueuedRequest<'a>>,
    (view, context): (&PoolView<'_>, &Context),
    decisions: &mut Decisions,
) -> Vec<QueuedRequest<'a>> {
    let mut back = Vec::new();
    if blocked.is_empty() && context.unclaimed.is_empty() {
        return back;
    }
    let mut preemption = Preemption::new(ledger, view);
    let mut promised: Vec<Vec<u64>> = ledger.accounts.iter().map(|one| one.used.clone()).collect();
    let mut served = Vec::new();
    for queued in blocked {
        if !within_guarantee(ledger, &queued, &promised[queued.account]) {
            back.push(queued);
            continue;
        }
        let promised = &mut promised[queued.account];
        let covered: Vec<_> =
            (0..promised.len()).map(|at| ledger.covers(&queued, at, promised)).collect();
        if preemption.serve(ledger, &queued, &covered) {
            add(promised, &queued.amount);
            let holds = ledger.reserve(&queued);
            ledger.promise(&queued);
            served.push((queued, holds));
        } else if queued.resources().all(|at| covered[at])
            && let Some(reason) = ledger.shortage(&queued)
        {
            add(promised, &queued.amount);
            let mut holds = Resources::default();
            if view.starves(queued.request) {
                holds = ledger.reserve(&queued);
                ledger.promise(&queued);
            }
            decisions.wait(&queued, reason, holds);
        } else {
            back.push(queued);
        }
    }
    preemption.spare(ledger);
    let until_ms = preemption.until_ms(view);
    for (queued, holds) in served {
        decisions.wait(&queued, WaitReason::AwaitsRevocation { until_ms }, holds);
    }
    decisions.restored = preemption.restore(ledger, view, context);
    decisions.revocations = preemption.revocations(view);
    back
}

impl<'a> Preemption<'a> {
    fn new(ledger: &Ledger<'_>, view: &PoolView<'a>) -> Self {
        let mut kept: Vec<Vec<u64>> = ledger.accounts.iter().map(|one| one.used.clone()).collect();
        let mut pending_free = vec![0; ledger.names.len()];
        let mut active = vec![false; ledger.accounts.len()];
        let mut candidates = Vec::new();
        let account = |name| ledger.accounts.binary_search_by(|one| one.tenant.name.cmp(name)).ok();
        for request in view.requests {
            account(&request.tenant).into_iter().for_each(|at| active[at] = true);
        }
        for grant in view.grants {
            let Some(account) = account(&grant.tenant) else { continue };
            active[account] = true;
            let amount = ledger.dense(&grant.amount);
            if grant.grace_end_ms.is_some() {
                add(&mut pending_free, &amount);
                subtract(&mut kept[account], &amount);
            } else {
                let freed = vec![0; amount.len()];
                candidates.push(Candidate { grant, account, amount, freed, taken: None });
            }
        }
        candidates.sort_by_key(|candidate| {
            let (grant, size) =
                (candidate.grant, Share::dominant(&candidate.amount, &ledger.capacity, 1));
            (candidate.account, grant.priority, size, Reverse((grant.revision, grant.id)))
        });
        let mut end = 0;
        let by_account = candidates.chunk_by(|a, b| a.account == b.account).filter_map(|own| {
            end += own.len();
            Some((
                end - own.len()..end,
                own.iter().map(|it| (it.grant.revision, it.grant.id)).max()?,
            ))
        });
        let (by_account, excess) = (by_account.collect(), ledger.excess.clone());
        let weights = ledger.accounts.iter().zip(active).filter(|(_, active)| *active);
        let weights = weights.map(|(one, _)| u128::from(one.tenant.weight)).sum();
        let (before, shortfall) =
            ((kept.clone(), pending_free.clone()), vec![0; pending_free.len()]);
        Self {
            candidates,
            by_account,
            excess,
            kept,
            weights,
            pending_free,
            victims: Vec::new(),
            before,
            shortfall,
        }
    }

    /// Tries to cover a request from available capacity and revocations, choosing victims as
    /// needed. On success, the capacity used is unavailable to later requests. On failure, nothing
    /// changes. `covered` says in which resources the request is within its guarantee.
    fn serve(&mut self, ledger: &Ledger<'_>, queued: &QueuedRequest<'_>, covered: &[bool]) -> bool {
        let lacks: Vec<u64> = (0..queued.amount.len())
            .map(|at| match queued.amount[at] {
                0 => 0,
                amount => {
                    amount.saturating_sub(ledger.available(at)).saturating_add(self.excess[at])
                }
            })
            .collect();
        let mut missing = lacks.clone();
        subtract(&mut missing, &self.pending_free);
        let victims_before = self.victims.len();
        for class in VictimClass::ALL {
            while let Some((at, resource)) =
                self.choose(ledger, queued, class, Lack { missing: &missing, covered })
            {
                let candidate = &mut self.candidates[at];
                let before = self.kept[candidate.account].clone();
                subtract(&mut self.kept[candidate.account], &candidate.amount);
                candidate.freed = freed(
                    &before,
                    &self.kept[candidate.account],
                    &ledger.accounts[candidate.account].guarantee,
                );
                candidate.taken = Some(class);
                subtract(&mut missing, &candidate.freed);
                let (request, tenant) = (queued.request.id, queued.request.tenant.clone());
                let reason = RevocationReason::Preempted {
                    request,
                    tenant,
                    resource: ledger.names[resource].clone(),
                };
                self.victims.push(Victim { candidate: at, reason });
            }
        }
        if missing.iter().any(|missing| *missing > 0) {
            for victim in self.victims.drain(victims_before..) {
                let candidate = &mut self.candidates[victim.candidate];
                candidate.taken = None;
                add(&mut self.kept[candidate.account], &candidate.amount);
            }
            return false;
        }
        for victim in &self.victims[victims_before..] {
            add(&mut self.pending_free, &self.candidates[victim.candidate].freed);
        }
        subtract(&mut self.pending_free, &lacks);
        add(&mut self.shortfall, &lacks);
        queued.resources().for_each(|at| self.excess[at] = 0);
        true
    }

    /// Returns the next victim of a class, and a missing resource that it frees. Its tenant is chosen first, so that one
    /// tenant's priorities affect no other.
    fn choose(
        &self,
        ledger: &Ledger<'_>,
        queued: &QueuedRequest<'_>,
        class: VictimClass,
        lack: Lack<'_>,
    ) -> Option<(usize, usize)> {
        if lack.missing.iter().all(|it| *it == 0) {
            return None;
        }
        let tenants = self.by_account.iter().filter_map(|(range, newest)| {
            let account = self.candidates[range.start].account;
            let share = ledger.weighted_share(account, &self.kept[account]);
            let is_exempt = account == queued.account
                || class == VictimClass::AboveFairShare && share <= Share::new(1, self.weights);
            (!is_exempt).then(|| {
                (
                    (ledger.accounts[account].tenant.priority, Reverse((share, *newest))),
                    range.clone(),
                )
            })
        });
        let mut tenants: Vec<_> = tenants.collect();
        tenants.sort_by_key(|(order, _)| *order);
        tenants.into_iter().find_map(|(_, range)| self.choose_among(ledger, range, class, lack))
    }

    /// Of one tenant's grants with the lowest priority, returns the smallest that frees all that is missing, or else the largest.
    fn choose_among(
        &self,
        ledger: &Ledger<'_>,
        range: Range<usize>,
        class: VictimClass,
        Lack { missing, covered }: Lack<'_>,
    ) -> Option<(usize, usize)> {
        let mut largest: Option<(usize, usize)> = None;
        for at in range.filter(|at| self.candidates[*at].taken.is_none()) {
            let Candidate { grant, account, amount, .. } = &self.candidates[at];
            let best = largest.map(|(at, _)| &self.candidates[at]);
            if best.is_some_and(|it| it.grant.priority < grant.priority) {
                break;
            }
            let (kept, guarantee) = (&self.kept[*account], &ledger.accounts[*account].guarantee);
            let frees = |at: usize| amount[at].min(kept[at].saturating_sub(guarantee[at]));
            let needed = || (0..amount.len()).filter(|at| amount[*at] > 0 && missing[*at] > 0);
            let qualifies = class == VictimClass::PartlyGuaranteed
                || needed().all(|at| frees(at) == amount[at]);
            let Some(resource) = needed().find(|at| qualifies && covered[*at] && frees(*at) > 0)
            else {
                continue;
            };
            if (0..amount.len()).all(|at| frees(at) >= missing[at]) {
                return Some((at, resource));
            }
            if best.is_none_or(|it| it.amount != *amount) {
                largest = Some((at, resource));
            }
        }
        largest
    }

    /// Spares the victims without which every request still fits, starting with the least
    /// preferred. Repeats until none is spared, because the remaining victims may then count for
    /// more.
    fn spare(&mut self, ledger: &Ledger<'_>) {
        let mut order: Vec<usize> =
            self.victims.iter().rev().map(|victim| victim.candidate).collect();
        order.sort_by_key(|at| Reverse(self.candidates[*at].taken));
        loop {
            let mut surplus = self.count(ledger);
            let before = order.len();
            for candidate in &order {
                let candidate = &mut self.candidates[*candidate];
                if candidate.freed.iter().zip(&surplus).all(|(freed, spare)| freed <= spare) {
                    subtract(&mut surplus, &candidate.freed);
                    candidate.taken = None;
                }
            }
            let candidates = &self.candidates;
            self.victims.retain(|victim| candidates[victim.candidate].taken.is_some());
            order.retain(|candidate| candidates[*candidate].taken.is_some());
            if order.len() == before {
                return;
            }
        }
    }

    /// Recomputes `freed` for each victim in order, and returns the surplus that no request needs.
    fn count(&mut self, ledger: &Ledger<'_>) -> Vec<u64> {
        let (mut kept, mut pending_free) = self.before.clone();
        for victim in &self.victims {
            let Candidate { account, amount, freed: counts, .. } =
                &mut self.candidates[victim.candidate];
            let before = kept[*account].clone();
            subtract(&mut kept[*account], amount);
            *counts = freed(&before, &kept[*account], &ledger.accounts[*account].guarantee);
            add(&mut pending_free, counts);
        }
        subtract(&mut pending_free, &self.shortfall);
        pending_free
    }

    /// Returns the unclaimed revocations that no other request counts on.
    fn restore(
        &mut self,
        ledger: &Ledger<'_>,
        view: &PoolView<'_>,
        context: &Context,
    ) -> Vec<GrantId> {
        let mut surplus = self.count(ledger);
        let mut unclaimed: Vec<_> =
            view.grants.iter().filter(|it| context.unclaimed.contains(&it.id)).collect();
        unclaimed.sort_by_key(|it| (it.revision, it.id));
        unclaimed.retain(|grant| {
            let amount = ledger.dense(&grant.amount);
            let is_spare =
                (0..amount.len()).all(|at| self.shortfall[at] == 0 || amount[at] <= surplus[at]);
            if is_spare {
                subtract(&mut surplus, &amount);
            }
            is_spare
        });
        unclaimed.into_iter().map(|it| it.id).collect()
    }

    fn until_ms(&self, view: &PoolView<'_>) -> u64 {
        let under_way = view.grants.iter().filter_map(|grant| grant.grace_end_ms).max();
        let begins = (!self.victims.is_empty()).then(|| grace_end_ms(view));
        under_way.max(begins).unwrap_or(view.now_ms)
    }

    fn revocations(self, view: &PoolView<'_>) -> Vec<Revocation> {
        let revocation = |victim: Victim| {
            let grant = self.candidates[victim.candidate].grant;
            Revocation {
                grant: grant.id,
                tenant: grant.tenant.clone(),
                grace_end_ms: grace_end_ms(view),
                reason: victim.reason,
            }
        };
        self.victims.into_iter().map(revocation).collect()
    }
}

/// Returns what other tenants gain when a tenant's usage drops from `kept` to `left`: only the part
/// above its guarantee.
fn freed(kept: &[u64], left: &[u64], guarantee: &[u64]) -> Vec<u64> {
    let parts = kept.iter().zip(left).zip(guarantee);
    parts.map(|((kept, left), guarantee)| kept.saturating_sub(*left.max(guarantee))).collect()
}

fn grace_end_ms(view: &PoolView<'_>) -> u64 {
    view.now_ms.saturating_add(view.policy.grace_ms)
}

fn subtract(from: &mut [u64], amount: &[u64]) {
    from.iter_mut().zip(amount).for_each(|(from, amount)| *from = from.saturating_sub(*amount));
}
