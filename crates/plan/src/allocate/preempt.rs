//! Preemption: frees capacity for a request within a guarantee by revoking grants of tenants that
//! exceed theirs.
//!
//! Enough can always be freed: the guarantees sum to at most the capacity, so what other tenants
//! hold beyond their guarantees covers any shortfall of a request within a guarantee.
//!
//! Invariants: a grant is revoked only for a resource in which its tenant exceeds its guarantee,
//! not counting grants that are already being revoked. If the holder requests it again, that
//! request is beyond the guarantee, so preemption cannot oscillate. The part of a revoked grant
//! that was within its tenant's guarantee does not count as freed for other tenants' requests. The
//! set of victims is minimal: sparing any one would leave some request short.

use std::cmp::Reverse;

use quorate_core::Resources;

use super::{
    fill::within_guarantee,
    input::{PoolView, StandingGrant},
    ledger::{Decisions, Ledger, QueuedRequest},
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

/// The working state of the preemption phase.
struct Preemption<'a> {
    /// The preemptible grants, in order of preference.
    candidates: Vec<Candidate<'a>>,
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
    view: &PoolView<'_>,
    decisions: &mut Decisions,
) -> Vec<QueuedRequest<'a>> {
    let mut back = Vec::new();
    if blocked.is_empty() {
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
        add(&mut promised[queued.account], &queued.amount);
        if preemption.serve(ledger, &queued) {
            let holds = ledger.reserve(&queued);
            ledger.promise(&queued);
            served.push((queued, holds));
        } else if let Some(reason) = ledger.shortage(&queued) {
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
            let (tenant, grant) = (ledger.accounts[candidate.account].tenant, candidate.grant);
            (tenant.priority, grant.priority, Reverse(grant.revision), Reverse(grant.id))
        });
        let weights = ledger.accounts.iter().zip(active).filter(|(_, active)| *active);
        let weights = weights.map(|(one, _)| u128::from(one.tenant.weight)).sum();
        let (before, shortfall) =
            ((kept.clone(), pending_free.clone()), vec![0; pending_free.len()]);
        Self { candidates, kept, weights, pending_free, victims: Vec::new(), before, shortfall }
    }

    /// Tries to cover a request from available capacity and revocations, choosing victims as
    /// needed. On success, the capacity used is unavailable to later requests. On failure, nothing
    /// changes.
    fn serve(&mut self, ledger: &Ledger<'_>, queued: &QueuedRequest<'_>) -> bool {
        let lacks: Vec<u64> = (0..queued.amount.len())
            .map(|at| queued.amount[at].saturating_sub(ledger.available(at)))
            .collect();
        let mut missing = lacks.clone();
        subtract(&mut missing, &self.pending_free);
        let (victims_before, kept_before) = (self.victims.len(), self.kept.clone());
        let count = self.candidates.len();
        let tries = VictimClass::ALL.into_iter();
        let tries = tries.flat_map(|class| (0..count).map(move |at| (class, at)));
        for (class, at) in tries {
            if missing.iter().all(|missing| *missing == 0) {
                break;
            }
            self.consider(ledger, queued, (class, at), &mut missing);
        }
        if missing.iter().any(|missing| *missing > 0) {
            for victim in self.victims.drain(victims_before..) {
                self.candidates[victim.candidate].taken = None;
            }
            self.kept = kept_before;
            return false;
        }
        for victim in &self.victims[victims_before..] {
            add(&mut self.pending_free, &self.candidates[victim.candidate].freed);
        }
        subtract(&mut self.pending_free, &lacks);
        add(&mut self.shortfall, &lacks);
        true
    }

    /// Makes a candidate a victim if it frees a missing resource and qualifies on `class`.
    fn consider(
        &mut self,
        ledger: &Ledger<'_>,
        queued: &QueuedRequest<'_>,
        (class, at): (VictimClass, usize),
        missing: &mut [u64],
    ) {
        let Candidate { account, amount, taken, .. } = &self.candidates[at];
        let (account, kept) = (*account, &self.kept[*account]);
        if taken.is_some() || account == queued.account {
            return;
        }
        let guarantee = &ledger.accounts[account].guarantee;
        let mut left = kept.clone();
        subtract(&mut left, amount);
        let freed = freed(kept, &left, guarantee);
        let needed = (0..amount.len()).filter(|at| amount[*at] > 0 && missing[*at] > 0);
        let needed: Vec<usize> = needed.collect();
        let Some(first) = needed.iter().copied().find(|at| freed[*at] > 0) else { return };
        let has_guarantee = || needed.iter().all(|at| left[*at] >= guarantee[*at]);
        let holds = match class {
            VictimClass::AboveFairShare => {
                has_guarantee()
                    && ledger.weighted_share(account, kept) > Share::new(1, self.weights)
            }
            VictimClass::AboveGuarantee => has_guarantee(),
            VictimClass::PartlyGuaranteed => true,
        };
        if !holds {
            return;
        }
        subtract(missing, &freed);
        self.kept[account] = left;
        self.candidates[at].taken = Some(class);
        self.candidates[at].freed = freed;
        let (request, tenant) = (queued.request.id, queued.request.tenant.clone());
        let resource = ledger.names[first].clone();
        let reason = RevocationReason::Preempted { request, tenant, resource };
        self.victims.push(Victim { candidate: at, reason });
    }

    /// Spares the victims without which every request still fits, starting with the least
    /// preferred. Repeats until none is spared, because the remaining victims may then count for
    /// more.
    fn spare(&mut self, ledger: &Ledger<'_>) {
        let mut order: Vec<usize> = self.victims.iter().map(|victim| victim.candidate).collect();
        order.sort_unstable_by_key(|at| Reverse((self.candidates[*at].taken, *at)));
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

fn add(to: &mut [u64], amount: &[u64]) {
    to.iter_mut().zip(amount).for_each(|(to, amount)| *to = to.saturating_add(*amount));
}

fn subtract(from: &mut [u64], amount: &[u64]) {
    from.iter_mut().zip(amount).for_each(|(from, amount)| *from = from.saturating_sub(*amount));
}
