//! The accounting of a pool during one allocation pass: free, held (reserved) and used amounts, by
//! resource index.
//!
//! Invariants: used plus free equals the capacity plus the excess; held is at most free; resources and tenants are
//! indexed in name order.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_core::{Name, Resources, Revision};

use super::{
    error::AllocationError,
    input::{Context, GrantId, PoolView, RequestId, Tenant, WaitingRequest},
    outcome::{
        AllocationPlan, GrantBasis, NewGrant, Revocation, TenantShare, UngrantedRequest, WaitReason,
    },
    share::Share,
};

/// The pool's amounts, by resource index.
#[derive(Debug)]
pub(super) struct Ledger<'a> {
    pub(super) names: Vec<&'a Name>,
    pub(super) capacity: Vec<u64>,
    pub(super) free: Vec<u64>,
    /// What is granted beyond the capacity, which was lowered.
    pub(super) excess: Vec<u64>,
    /// What no request can wait for: permanent grants, and those within guarantees.
    lasting: Vec<u64>,
    /// For each resource, the amounts that are requested and by which accounts.
    wanted: Vec<BTreeSet<(u64, usize)>>,
    /// For each resource, the accounts that request it.
    waiters: Vec<BTreeSet<usize>>,
    /// The requests that earlier passes have revoked grants for.
    claimants: BTreeSet<RequestId>,
    reserved: Vec<u64>,
    /// For each resource, the first request that holds a reservation of it.
    holder: Vec<Option<RequestId>>,
    pub(super) accounts: Vec<Account<'a>>,
}

/// A tenant's amounts, by resource index.
#[derive(Debug)]
pub(super) struct Account<'a> {
    pub(super) tenant: &'a Tenant,
    pub(super) guarantee: Vec<u64>,
    limit: Vec<Option<u64>>,
    /// The sum of the tenant's grants.
    pub(super) used: Vec<u64>,
    /// The part of them that is never released.
    permanent: Vec<u64>,
    /// What is reserved for its requests.
    reserved: Vec<u64>,
    /// Its part of [`Ledger::lasting`].
    lasting: Vec<u64>,
    /// By resource, how far its weighted service exceeds the least of any tenant that requests the resource.
    lead: Vec<u128>,
    /// Its starving requests, and the resources that each is short of. Later requests do not get those.
    starving: Vec<(Place, Vec<usize>)>,
    /// The part of the guarantee that is committed to requests which await a revocation or hold a
    /// reservation. They are granted as soon as capacity is free.
    promised: Vec<u64>,
    /// The first request counted in `promised`.
    promised_to: Option<RequestId>,
}

/// A request with its amounts by resource index. Resources that the pool lacks are omitted.
#[derive(Debug)]
pub(super) struct QueuedRequest<'a> {
    pub(super) request: &'a WaitingRequest,
    pub(super) account: usize,
    pub(super) amount: Vec<u64>,
}

/// A request's sort key in its tenant's queue.
type Place = (Reverse<u32>, Revision, RequestId);

/// The requests of each tenant, in the order in which they are considered.
pub(super) type Queues<'a> = Vec<Vec<QueuedRequest<'a>>>;

impl<'a> Ledger<'a> {
    /// Validates the input, and builds the ledger and the request queues.
    pub(super) fn open(
        view: &PoolView<'a>,
        context: &Context,
    ) -> Result<(Self, Queues<'a>), AllocationError> {
        let capacity = &view.pool.capacity;
        let mut ledger = Self {
            names: capacity.iter().map(|(name, _)| name).collect(),
            capacity: capacity.iter().map(|(_, amount)| amount).collect(),
            free: capacity.iter().map(|(_, amount)| amount).collect(),
            excess: vec![0; capacity.len()],
            lasting: vec![0; capacity.len()],
            wanted: vec![BTreeSet::new(); capacity.len()],
            waiters: vec![BTreeSet::new(); capacity.len()],
            claimants: context.claimants.clone(),
            reserved: vec![0; capacity.len()],
            holder: vec![None; capacity.len()],
            accounts: Vec::new(),
        };
        ledger.open_accounts(view)?;
        let number: BTreeMap<&Name, usize> =
            ledger.accounts.iter().enumerate().map(|(at, one)| (&one.tenant.name, at)).collect();
        ledger.enter_grants(view, context, &number)?;
        let queues = ledger.queues(view, &number)?;
        for queued in queues.iter().flatten() {
            for at in queued.resources() {
                ledger.wanted[at].insert((queued.amount[at], queued.account));
                ledger.waiters[at].insert(queued.account);
            }
        }
        ledger.enter_service(context);
        Ok((ledger, queues))
    }

    fn open_accounts(&mut self, view: &PoolView<'a>) -> Result<(), AllocationError> {
        let mut tenants: Vec<&Tenant> = view.pool.tenants.iter().collect();
        tenants.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(pair) = tenants.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(AllocationError::DuplicateTenant { tenant: pair[0].name.clone() });
        }
        for tenant in &tenants {
            check_tenant(tenant)?;
        }
        let above = above_capacity(tenants.iter().map(|tenant| &tenant.guarantee), view);
        if let Some((resource, guaranteed, capacity)) = above {
            return Err(AllocationError::GuaranteesAboveCapacity {
                resource,
                guaranteed,
                capacity,
            });
        }
        for tenant in tenants {
            let account = Account {
                tenant,
                guarantee: self.dense(&tenant.guarantee),
                limit: self.names.iter().map(|name| tenant.limit.get(*name).copied()).collect(),
                used: vec![0; self.names.len()],
                permanent: vec![0; self.names.len()],
                reserved: vec![0; self.names.len()],
                lasting: Vec::new(),
                lead: vec![0; self.names.len()],
                starving: Vec::new(),
                promised: vec![0; self.names.len()],
                promised_to: None,
            };
            self.accounts.push(account);
        }
        Ok(())
    }

    fn enter_grants(
        &mut self,
        view: &PoolView<'a>,
        context: &Context,
        number: &BTreeMap<&Name, usize>,
    ) -> Result<(), AllocationError> {
        let above = above_capacity(view.grants.iter().map(|grant| &grant.amount), view);
        if let Some((resource, granted, capacity)) = above.filter(|_| !context.may_exceed) {
            return Err(AllocationError::GrantsAboveCapacity { resource, granted, capacity });
        }
        let mut ids = BTreeSet::new();
        for grant in view.grants {
            if !ids.insert(grant.id) {
                return Err(AllocationError::DuplicateGrant { grant: grant.id });
            }
            let Some(account) = number.get(&grant.tenant) else {
                return Err(AllocationError::UnknownGrantTenant {
                    grant: grant.id,
                    tenant: grant.tenant.clone(),
                });
            };
            let amount = self.dense(&grant.amount);
            if context.permanent.contains(&grant.id) {
                add(&mut self.accounts[*account].permanent, &amount);
            }
            (0..amount.len())
                .for_each(|at| self.excess[at] += amount[at].saturating_sub(self.free[at]));
            self.take(*account, &amount);
        }
        for account in &mut self.accounts {
            let lasting =
                |at: usize| account.used[at].min(account.guarantee[at]).max(account.permanent[at]);
            account.lasting = (0..self.names.len()).map(lasting).collect();
            add(&mut self.lasting, &account.lasting);
        }
        Ok(())
    }

    /// The totals of different resources have grown for different times. Only leads can be compared between them.
    fn enter_service(&mut self, context: &Context) {
        for (at, name) in self.names.iter().enumerate() {
            let Some(totals) = context.service.get(*name) else { continue };
            let total =
                |account: &Account<'_>| totals.get(&account.tenant.name).copied().unwrap_or(0);
            let least = self.waiters[at].iter().map(|waiter| total(&self.accounts[*waiter])).min();
            for account in &mut self.accounts {
                account.lead[at] = total(account).saturating_sub(least.unwrap_or(0));
            }
        }
    }

    fn queues(
        &self,
        view: &PoolView<'a>,
        number: &BTreeMap<&Name, usize>,
    ) -> Result<Queues<'a>, AllocationError> {
        let mut queues: Queues<'a> = self.accounts.iter().map(|_| Vec::new()).collect();
        let mut ids = BTreeSet::new();
        for request in view.requests {
            if !ids.insert(request.id) {
                return Err(AllocationError::DuplicateRequest { request: request.id });
            }
            let Some(account) = number.get(&request.tenant).copied() else {
                return Err(AllocationError::UnknownRequestTenant {
                    request: request.id,
                    tenant: request.tenant.clone(),
                });
            };
            let amount = self.dense(&request.amount);
            queues[account].push(QueuedRequest { request, account, amount });
        }
        for queue in &mut queues {
            queue.sort_by_key(QueuedRequest::place);
        }
        Ok(queues)
    }

    /// Converts amounts to a vector by resource index, dropping resources that the pool lacks.
    pub(super) fn dense(&self, amount: &Resources) -> Vec<u64> {
        self.names.iter().map(|name| amount.get(name)).collect()
    }

    /// Converts a vector by resource index to amounts by name.
    pub(super) fn sparse(&self, amount: &[u64]) -> Resources {
        self.names.iter().zip(amount).map(|(name, amount)| ((*name).clone(), *amount)).collect()
    }

    /// Returns the amount of `resource` that is free and not reserved.
    pub(super) fn available(&self, resource: usize) -> u64 {
        self.free[resource].saturating_sub(self.reserved[resource])
    }

    /// Returns how much more of a resource a tenant can be granted now.
    pub(super) fn available_to(&self, account: usize, resource: usize) -> u64 {
        let account = &self.accounts[account];
        let allowed =
            account.limit[resource].map(|limit| limit.saturating_sub(account.used[resource]));
        self.available(resource).min(allowed.unwrap_or(u64::MAX))
    }

    /// Returns a tenant's largest lead in service among these resources.
    pub(super) fn lead(&self, account: usize, resources: impl Iterator<Item = usize>) -> u128 {
        resources.map(|at| self.accounts[account].lead[at]).max().unwrap_or(0)
    }

    /// Returns a tenant's dominant share divided by its weight, for the usage `used`.
    pub(super) fn weighted_share(&self, account: usize, used: &[u64]) -> Share {
        Share::dominant(used, &self.capacity, self.accounts[account].tenant.weight)
    }

    /// Returns why a request cannot be granted now, or `None` if it can.
    pub(super) fn obstacle(&self, queued: &QueuedRequest<'_>) -> Option<WaitReason> {
        let full = self.over_limit(queued).or_else(|| self.shortage(queued));
        full.or_else(|| self.behind_guaranteed(queued)).or_else(|| self.behind_starving(queued))
    }

    /// Blocks a request that needs a resource which an earlier, starving one of its tenant is short of.
    pub(super) fn behind_starving(&self, queued: &QueuedRequest<'_>) -> Option<WaitReason> {
        let starving = &self.accounts[queued.account].starving;
        let ((.., request), _) = starving.iter().find(|(place, short)| {
            *place < queued.place() && short.iter().any(|at| queued.amount[*at] > 0)
        })?;
        Some(WaitReason::BehindStarving { request: *request })
    }

    /// Keeps the tenant's later requests from the resources that a starving one is short of.
    pub(super) fn hold_back_others(&mut self, queued: &QueuedRequest<'_>) {
        let is_short = |at: &usize| queued.amount[*at] > self.available_to(queued.account, *at);
        let short = queued.resources().filter(is_short).collect();
        self.accounts[queued.account].starving.push((queued.place(), short));
    }

    /// Returns whether a request would fit if all grants ended that it can wait for.
    pub(super) fn can_ever_fit(&self, queued: &QueuedRequest<'_>) -> bool {
        let account = &self.accounts[queued.account];
        queued.resources().all(|at| {
            let lasting = self.lasting[at]
                .saturating_sub(account.lasting[at])
                .saturating_add(account.permanent[at]);
            queued.amount[at] <= self.capacity[at].saturating_sub(lasting)
                && !account.exceeds_limit(queued, at, account.permanent[at])
        })
    }

    /// Returns whether the pool has room for a request together with what is reserved for its tenant's other requests.
    pub(super) fn fits_with_own_reservations(&self, queued: &QueuedRequest<'_>) -> bool {
        let reserved = &self.accounts[queued.account].reserved;
        queued.resources().all(|at| queued.added_to(reserved, at) <= self.capacity[at].into())
    }

    /// Returns whether the guarantee of a tenant with usage `used` covers a request's amount of a resource.
    pub(super) fn covers(&self, queued: &QueuedRequest<'_>, at: usize, used: &[u64]) -> bool {
        queued.added_to(used, at) <= self.accounts[queued.account].guarantee[at].into()
    }

    /// Returns whether a request that its guarantee covers in some resource may also have this one, which it does not cover.
    ///
    /// Where others wait for the resource, the tenant gets no larger a share of it than of the guaranteed one. That is not
    /// judged again once grants were revoked for the request, since their holders then wait too.
    pub(super) fn may_accompany(
        &self,
        queued: &QueuedRequest<'_>,
        at: usize,
        used: &[u64],
    ) -> bool {
        if self.accounts[queued.account].exceeds_limit(queued, at, used[at]) {
            return false;
        }
        let others = self.waiters[at].iter().filter(|it| **it != queued.account);
        let others = || others.clone().map(|it| &self.accounts[*it]);
        let share = |at: usize| Share::new(queued.added_to(used, at), self.capacity[at].into());
        let mut covered = queued.resources().filter(|it| self.covers(queued, *it, used));

        self.is_plentiful(queued, at)
            || others().all(|it| it.used[at] >= it.guarantee[at])
                && (others().next().is_none()
                    || self.claimants.contains(&queued.request.id)
                    || covered.any(|it| share(at) <= share(it)))
    }

    /// Returns whether a request can have a resource without leaving another tenant's request short of it.
    fn is_plentiful(&self, queued: &QueuedRequest<'_>, at: usize) -> bool {
        let available = self.available(at);
        let Some(left) = available.checked_sub(queued.amount[at]) else { return false };
        let mut displaced = self.wanted[at].range((left + 1, 0)..=(available, usize::MAX));
        displaced.all(|(_, account)| *account == queued.account)
    }

    /// Blocks a request whose grant would push its tenant's promised requests beyond the guarantee.
    fn behind_guaranteed(&self, queued: &QueuedRequest<'_>) -> Option<WaitReason> {
        let account = &self.accounts[queued.account];
        let request = account.promised_to?;
        let used_up = (0..self.names.len()).any(|at| {
            let (amount, promised) = (queued.amount[at], account.promised[at]);
            let after = u128::from(account.used[at]) + u128::from(amount) + u128::from(promised);
            amount > 0 && promised > 0 && after > u128::from(account.guarantee[at])
        });
        used_up.then_some(WaitReason::BehindGuaranteed { request })
    }

    /// Commits part of the tenant's remaining guarantee to a request.
    pub(super) fn promise(&mut self, queued: &QueuedRequest<'_>) {
        let account = &mut self.accounts[queued.account];
        for at in queued.resources() {
            let promised = account.promised[at].saturating_add(queued.amount[at]);
            if account.used[at].saturating_add(promised) <= account.guarantee[at] {
                account.promised[at] = promised;
            }
        }
        account.promised_to = account.promised_to.or(Some(queued.request.id));
    }

    fn over_limit(&self, queued: &QueuedRequest<'_>) -> Option<WaitReason> {
        let account = &self.accounts[queued.account];
        let at =
            queued.resources().find(|at| account.exceeds_limit(queued, *at, account.used[*at]))?;
        Some(WaitReason::OverLimit { resource: self.names[at].clone(), limit: account.limit[at]? })
    }

    /// Returns which resource is too scarce for a request. A resource that is in use is reported in
    /// preference to one that is reserved, and one that no preemption would free to one that is guaranteed.
    pub(super) fn shortage(&self, queued: &QueuedRequest<'_>) -> Option<WaitReason> {
        let lacks = |at: &usize| queued.amount[*at] > self.free[*at];
        let used = &self.accounts[queued.account].used;
        let lacking = queued.resources().filter(lacks);
        if let Some(at) = lacking.min_by_key(|at| self.covers(queued, *at, used)) {
            return Some(WaitReason::PoolFull { resource: self.names[at].clone() });
        }
        let at = (0..self.names.len()).find(|at| queued.amount[*at] > self.available(*at))?;
        let resource = self.names[at].clone();
        Some(match self.holder[at] {
            Some(request) => WaitReason::Reserved { resource, request },
            None => WaitReason::PoolFull { resource },
        })
    }

    /// Charges a grant to an account. The amount must fit.
    pub(super) fn take(&mut self, account: usize, amount: &[u64]) {
        for (at, amount) in amount.iter().enumerate() {
            self.free[at] = self.free[at].saturating_sub(*amount);
            let used = &mut self.accounts[account].used[at];
            *used = used.saturating_add(*amount);
        }
    }

    /// Reserves as much of the request's amount as is available, and returns the reserved amount.
    pub(super) fn reserve(&mut self, queued: &QueuedRequest<'_>) -> Resources {
        let mut holds = vec![0; self.names.len()];
        for (at, reserved) in holds.iter_mut().enumerate() {
            *reserved = queued.amount[at].min(self.available(at));
            self.reserved[at] = self.reserved[at].saturating_add(*reserved);
            if *reserved > 0 && self.holder[at].is_none() {
                self.holder[at] = Some(queued.request.id);
            }
        }
        add(&mut self.accounts[queued.account].reserved, &holds);
        self.sparse(&holds)
    }
}

impl Account<'_> {
    fn exceeds_limit(&self, queued: &QueuedRequest<'_>, at: usize, used: u64) -> bool {
        self.limit[at].is_some_and(|limit| {
            u128::from(used) + u128::from(queued.amount[at]) > u128::from(limit)
        })
    }
}

impl QueuedRequest<'_> {
    /// Returns the resources that it asks for.
    pub(super) fn resources(&self) -> impl Iterator<Item = usize> {
        (0..self.amount.len()).filter(|at| self.amount[*at] > 0)
    }

    /// Returns a tenant's usage of a resource after the grant.
    fn added_to(&self, used: &[u64], at: usize) -> u128 {
        u128::from(used[at]) + u128::from(self.amount[at])
    }

    /// Returns the request's sort key in its tenant's queue.
    pub(super) fn place(&self) -> Place {
        let request = self.request;
        (Reverse(request.priority), request.arrival, request.id)
    }
}

pub(super) fn add(to: &mut [u64], amount: &[u64]) {
    to.iter_mut().zip(amount).for_each(|(to, amount)| *to = to.saturating_add(*amount));
}

fn check_tenant(tenant: &Tenant) -> Result<(), AllocationError> {
    let name = || tenant.name.clone();
    if tenant.weight == 0 {
        return Err(AllocationError::ZeroWeight { tenant: name() });
    }
    for (resource, limit) in &tenant.limit {
        let (guarantee, limit) = (tenant.guarantee.get(resource), *limit);
        if guarantee > limit {
            let resource = resource.clone();
            return Err(AllocationError::GuaranteeAboveLimit {
                tenant: name(),
                resource,
                guarantee,
                limit,
            });
        }
    }
    Ok(())
}

/// Returns the first resource whose sum over `amounts` exceeds the capacity, with that sum and the
/// capacity.
fn above_capacity<'a>(
    amounts: impl Iterator<Item = &'a Resources>,
    view: &PoolView<'_>,
) -> Option<(Name, u128, u64)> {
    let mut sums: BTreeMap<&Name, u128> = BTreeMap::new();
    for (name, amount) in amounts.flat_map(Resources::iter) {
        *sums.entry(name).or_default() += u128::from(amount);
    }
    let capacity = |name: &Name| view.pool.capacity.get(name);
    let above = sums.into_iter().find(|(name, sum)| *sum > u128::from(capacity(name)));
    above.map(|(name, sum)| (name.clone(), sum, capacity(name)))
}

/// The decisions made so far in this pass.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    grants: Vec<NewGrant>,
    pub(super) revocations: Vec<Revocation>,
    /// The grants whose revocation is cancelled.
    pub(super) restored: Vec<GrantId>,
    waiting: Vec<UngrantedRequest>,
}

impl Decisions {
    /// Grants a request. The request must fit.
    pub(super) fn grant(
        &mut self,
        ledger: &mut Ledger<'_>,
        queued: &QueuedRequest<'_>,
        basis: GrantBasis,
    ) {
        ledger.take(queued.account, &queued.amount);
        self.grants.push(NewGrant {
            request: queued.request.id,
            tenant: queued.request.tenant.clone(),
            amount: queued.request.amount.clone(),
            basis,
        });
    }

    /// Records that a request keeps waiting, and what is reserved for it.
    pub(super) fn wait(
        &mut self,
        queued: &QueuedRequest<'_>,
        reason: WaitReason,
        holds: Resources,
    ) {
        let (request, tenant) = (queued.request.id, queued.request.tenant.clone());
        self.waiting.push(UngrantedRequest { request, tenant, reason, holds });
    }

    /// Builds the plan. `before` is each tenant's usage at the start of the pass.
    pub(super) fn finish(mut self, ledger: &Ledger<'_>, before: &[Vec<u64>]) -> AllocationPlan {
        self.waiting.sort_by_key(|waiting| waiting.request);
        let capacity = ledger.sparse(&ledger.capacity);
        let shares = ledger.accounts.iter().zip(before).map(|(account, before)| {
            let (before, after) = (ledger.sparse(before), ledger.sparse(&account.used));
            TenantShare {
                tenant: account.tenant.name.clone(),
                before_ppm: before.dominant_share_ppm(&capacity),
                after_ppm: after.dominant_share_ppm(&capacity),
                before,
                after,
            }
        });
        AllocationPlan {
            shares: shares.collect(),
            free: ledger.sparse(&ledger.free),
            grants: self.grants,
            revocations: self.revocations,
            waiting: self.waiting,
        }
    }
}
