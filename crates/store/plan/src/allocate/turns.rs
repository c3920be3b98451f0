//! The order in which tenants are served.
//!
//! The tenant with the smallest weighted dominant share is next. But grants are indivisible: with one licence and weights of 3
//! and 1, both shares are 0 whenever it is free. So a grant that would carry that tenant past its fair share goes to the
//! tenant with the least service so far, among those below their fair shares.
//!
//! Invariant: no name decides the order.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
};

use quorate_core::Revision;

use super::{
    input::RequestId,
    ledger::{Ledger, QueuedRequest, Queues},
    share::Share,
};

/// The fair share of the waiting tenants of one priority.
pub(super) struct FairShare {
    /// The capacity that no other tenant uses.
    contested: Vec<u64>,
    /// The share of it that one unit of weight is due.
    level: Share,
    /// By resource: what the tenants that do not request it leave of it, and the weight of those that do.
    by_resource: Vec<(u64, u128)>,
}

impl FairShare {
    pub(super) fn of(ledger: &Ledger<'_>, queues: &Queues<'_>) -> Self {
        let (mut contested, mut weights) = (ledger.capacity.clone(), 0);
        for (account, queue) in ledger.accounts.iter().zip(queues) {
            if queue.is_empty() {
                contested
                    .iter_mut()
                    .zip(&account.used)
                    .for_each(|(it, used)| *it = it.saturating_sub(*used));
            } else {
                weights += u128::from(account.tenant.weight);
            }
        }
        let of_resource = |at: usize| {
            let mut left = ledger.capacity[at];
            let mut weights = 0;
            for (account, queue) in ledger.accounts.iter().zip(queues) {
                match queue.iter().any(|it| it.amount[at] > 0) {
                    true => weights += u128::from(account.tenant.weight),
                    false => left = left.saturating_sub(account.used[at]),
                }
            }
            (left, weights)
        };
        let by_resource = (0..contested.len()).map(of_resource).collect();
        Self { contested, level: Share::new(1, weights), by_resource }
    }

    /// Like [`Self::is_below`], in one resource and among the tenants that request it.
    pub(super) fn is_below_in(&self, ledger: &Ledger<'_>, account: usize, at: usize) -> bool {
        let account = &ledger.accounts[account];
        let (left, weights) = self.by_resource[at];
        Share::dominant(&[account.used[at]], &[left], account.tenant.weight)
            < Share::new(1, weights)
    }

    pub(super) fn is_below(&self, ledger: &Ledger<'_>, account: usize) -> bool {
        let account = &ledger.accounts[account];
        Share::dominant(&account.used, &self.contested, account.tenant.weight) < self.level
    }

    fn is_passed_by(&self, ledger: &Ledger<'_>, queued: &QueuedRequest<'_>) -> bool {
        let account = &ledger.accounts[queued.account];
        let after: Vec<_> =
            account.used.iter().zip(&queued.amount).map(|(a, b)| a.saturating_add(*b)).collect();
        Share::dominant(&after, &self.contested, account.tenant.weight) > self.level
    }
}

/// A tenant's priority, weighted share and lead in service, the age of its next request, and its account.
type Turn = (Reverse<u32>, Share, u128, (Revision, RequestId), usize);

/// The tenants that have requests left, each with its own queue.
pub(super) struct Turns<'a, 'f> {
    by_share: BTreeSet<Turn>,
    /// Those below their fair shares.
    by_service: BTreeSet<(u128, Turn)>,
    fair: Option<&'f FairShare>,
    queues: Vec<VecDeque<QueuedRequest<'a>>>,
}

impl<'a, 'f> Turns<'a, 'f> {
    /// With a fair share, all tenants must have one priority.
    pub(super) fn new(
        ledger: &Ledger<'_>,
        queues: Queues<'a>,
        fair: Option<&'f FairShare>,
    ) -> Self {
        let queues = queues.into_iter().map(VecDeque::from).collect();
        let mut turns =
            Self { by_share: BTreeSet::new(), by_service: BTreeSet::new(), fair, queues };
        (0..turns.queues.len()).for_each(|account| turns.requeue(ledger, account));
        turns
    }

    /// Takes the next tenant's first request. Call [`Self::requeue`] when it is decided.
    pub(super) fn next(&mut self, ledger: &Ledger<'_>) -> Option<QueuedRequest<'a>> {
        let first = *self.by_share.first()?;
        let head = self.queues[first.4].front()?;
        let is_split = self
            .fair
            .is_some_and(|it| it.is_below(ledger, head.account) && it.is_passed_by(ledger, head));
        let turn = self.by_service.first().filter(|_| is_split).map_or(first, |(_, turn)| *turn);
        self.by_share.remove(&turn);
        self.by_service.remove(&(turn.2, turn));
        self.queues[turn.4].pop_front()
    }

    /// Queues a tenant with its current share, if it has requests left.
    pub(super) fn requeue(&mut self, ledger: &Ledger<'_>, account: usize) {
        let Some(next) = self.queues[account].front() else { return };
        let request = next.request;
        let lead = ledger.lead(account, next.resources());
        let of = &ledger.accounts[account];
        let share = ledger.weighted_share(account, &of.used);
        let turn =
            (Reverse(of.tenant.priority), share, lead, (request.arrival, request.id), account);
        self.by_share.insert(turn);
        if self.fair.is_some_and(|it| it.is_below(ledger, account)) {
            self.by_service.insert((lead, turn));
        }
    }
}
