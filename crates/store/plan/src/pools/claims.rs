//! Turns allocations into the allocator's input, and its plan back into commands.
//!
//! Half a pipeline finishes no message, so a network is one claim: it is granted when workers can take all its partitions, and
//! preempted as a whole. If it has grown, the remainder goes before the fair round.
//!
//! A grant keeps a unit that is removed from the pool. Such a unit takes no capacity, and revoking the grant would not free it
//! for anybody. So the allocator does not see it, and sees a guarantee and a limit of its tenant that are lower by as much.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_core::{
    Allocation, AllocationGrant, AllocationId, AllocationState, Name, Partition, PartitionId,
    PartitionState, Pool, Preemption, Resources, Revision, Revocation, State,
    internal::{
        lease::{DEFAULT_TENANT, can_restore, is_lease, removed_units, tenant_of, waits_for_grant},
        needs::WITH_NEEDS,
    },
};

use super::{
    PoolDecision,
    queue::{holder, network_of},
    subtract,
    takers::Takers,
    vacancies::unowned_in,
};
use crate::allocate::{
    self, AllocationError, AllocationPlan, AllocationPolicy, Context, GrantId, GrantOwner,
    PoolView, RequestId, RevocationReason, StandingGrant, WaitReason, WaitingRequest, allocate_in,
};

/// When a lease or a required allocation starves in a pool that has no threshold. Raw requests do not, as its operator has chosen.
const LEASE_STARVING_MS: u64 = 30_000;

pub(super) type Member<'a> = (AllocationId, &'a Allocation);

/// The allocator's input. A grant or request is identified by its position in `members`.
pub(super) struct Claims<'a> {
    state: &'a State,
    pub(super) pool: allocate::Pool,
    policy: AllocationPolicy,
    /// Whether requests that are no leases can starve.
    protects_raw: bool,
    /// The units of each grant that the pool no longer lists.
    removed: BTreeMap<AllocationId, Resources>,
    members: Vec<Vec<Member<'a>>>,
    grants: Vec<StandingGrant>,
    requests: Vec<WaitingRequest>,
    context: Context,
    /// The networks that have part of their grant: that part, and the remainder.
    partial: Vec<(GrantId, RequestId)>,
    /// The requests of whole networks, and their remainders.
    networks: Vec<RequestId>,
    /// The allocations that cannot be granted yet.
    pub(super) unready: Vec<(AllocationId, Unready)>,
}

/// The partition because of which an allocation cannot be granted, however much is free.
#[derive(Debug, Clone)]
pub(super) enum Unready {
    /// It has no owner, and the allocation is granted only to one.
    Unowned(PartitionId),
    /// Its owner must release it first.
    Releasing(PartitionId),
    /// No worker can take it.
    NoWorker(PartitionId),
    /// It has yet to get the allocation that it requires.
    Unrequested(PartitionId),
}

impl<'a> Claims<'a> {
    pub(super) fn new(state: &'a State, name: &Name, pool: &Pool) -> Self {
        let names = pool.tenants.keys().cloned().chain(Name::new(DEFAULT_TENANT));
        let tenants: BTreeMap<_, _> =
            names.filter_map(|name| Some((name.clone(), tenant_of(pool, &name)?))).collect();
        let tenants = tenants.into_iter().map(|(name, it)| allocate::Tenant {
            name,
            weight: it.weight,
            guarantee: it.guarantee,
            limit: it.limit,
            priority: it.priority,
        });
        let protects_raw = pool.policy.starving_after_ms > 0;
        let starving_after_ms =
            Some(if protects_raw { pool.policy.starving_after_ms } else { LEASE_STARVING_MS });
        let mut claims = Self {
            state,
            pool: allocate::Pool { capacity: pool.capacity.clone(), tenants: tenants.collect() },
            policy: AllocationPolicy { grace_ms: pool.policy.grace_ms, starving_after_ms },
            protects_raw,
            removed: removed_units(state, name),
            members: Vec::new(),
            grants: Vec::new(),
            requests: Vec::new(),
            context: Context { may_exceed: true, ..Context::default() },
            partial: Vec::new(),
            networks: Vec::new(),
            unready: Vec::new(),
        };
        claims.charge_removed_units();
        claims
    }

    /// Adds the sum of a tenant's grants to sets. No plan that [seeks victims](Self::seeks_victims) is valid with it.
    pub(super) fn add_sum(&mut self, tenant: &Name, amount: &Resources) {
        let id = GrantId(self.members.len() as u64);
        self.context.permanent.insert(id);
        self.grants.push(StandingGrant {
            id,
            tenant: tenant.clone(),
            amount: amount.clone(),
            priority: 0,
            revision: Revision(0),
            owner: GrantOwner::Session(AllocationGrant::NO_SESSION),
            idle_since_ms: None,
            grace_end_ms: None,
        });
        self.members.push(Vec::new());
    }

    /// Adds the claims of these allocations. Those of sets must be for partitions that a worker can take.
    pub(super) fn add_all<'i>(
        &mut self,
        ids: impl Iterator<Item = &'i AllocationId>,
        takers: &mut Takers<'a>,
    ) {
        let state = self.state;
        let mut networks = BTreeMap::<_, Vec<Member<'a>>>::new();
        for id in ids {
            let Some(allocation) = state.allocation(id) else { continue };
            let member = (id.clone(), &**allocation);
            match network_of(state, allocation) {
                Some(network) => {
                    networks.entry((network, &allocation.tenant)).or_default().push(member)
                }
                None => self.add(member),
            }
        }

        for ((network, _), members) in networks {
            if waits_for_grant(state, network) {
                self.add_network(network, members, takers);
            } else {
                members.into_iter().for_each(|member| self.add(member));
            }
        }
        self.inherit_waits();
    }

    /// Subtracts the removed units that each tenant still uses from its guarantee and its limit.
    fn charge_removed_units(&mut self) {
        for (id, removed) in &self.removed {
            let Some(allocation) = self.state.allocation(id) else { continue };
            let tenants = &mut self.pool.tenants;
            let Some(tenant) = tenants.iter_mut().find(|tenant| tenant.name == allocation.tenant)
            else {
                continue;
            };
            subtract(&mut tenant.guarantee, removed);
            for (resource, limit) in &mut tenant.limit {
                *limit = limit.saturating_sub(removed.get(resource));
            }
        }
    }

    /// Returns how much of the pool's capacity these grants take.
    fn occupied_by(&self, members: &[Member<'_>]) -> Resources {
        let mut amount = sum(members);
        for removed in members.iter().filter_map(|(id, _)| self.removed.get(id)) {
            subtract(&mut amount, removed);
        }
        amount
    }

    /// Lets a request that overtakes older ones of its tenant starve when they do. Otherwise a tenant whose first request is
    /// always new would never reserve anything.
    fn inherit_waits(&mut self) {
        self.requests.sort_by_cached_key(|it| {
            (it.tenant.clone(), it.priority, Reverse((it.arrival, it.id)))
        });
        for queue in self.requests.chunk_by_mut(|a, b| a.tenant == b.tenant) {
            let mut oldest_ms = u64::MAX;
            for request in queue.iter_mut().filter(|it| it.since_ms < u64::MAX) {
                oldest_ms = oldest_ms.min(request.since_ms);
                request.since_ms = oldest_ms;
            }
        }
    }

    /// Notes the requests that grants were revoked for.
    pub(super) fn mark_claimants(&mut self, ids: &BTreeSet<AllocationId>) {
        let is_claimant =
            |it: &RequestId| self.members(it.0).iter().any(|(id, _)| ids.contains(id));
        self.context.claimants = self.requests.iter().map(|it| it.id).filter(is_claimant).collect();
    }

    /// Returns whether the request that a grant is being revoked for still waits, and still has its guarantee.
    fn is_claimed(&self, why: &Preemption) -> bool {
        let Some(claimant) = self.state.allocation(&why.request) else { return false };
        let tenant = self.pool.tenants.iter().find(|it| it.name == claimant.tenant);
        let guarantee = tenant.map_or(0, |it| it.guarantee.get(&why.resource));
        // A network may also preempt to end a deadlock.
        claimant.grant().is_none()
            && (claimant.required || claimant.amount.get(&why.resource) <= guarantee)
    }

    /// Returns the allocations of a grant or request.
    pub(super) fn members(&self, id: u64) -> &[Member<'a>] {
        usize::try_from(id).ok().and_then(|at| self.members.get(at)).map_or(&[], Vec::as_slice)
    }

    fn add_network(&mut self, network: &Name, members: Vec<Member<'a>>, takers: &mut Takers<'a>) {
        let (waiting, held): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|(_, it)| it.grant().is_none());
        let (granted, revoking): (Vec<_>, Vec<_>) =
            held.into_iter().partition(|(_, it)| matches!(it.state, AllocationState::Granted(_)));
        let leaving = revoking.first().and_then(|(_, allocation)| holder(allocation));
        self.add_grant(revoking);
        let grant = self.add_grant(granted);
        if waiting.is_empty() {
            return;
        }

        let obstacle = match leaving {
            Some(partition) if grant.is_none() => Some(Unready::Releasing(partition.clone())),
            _ => self.network_obstacle(network, &waiting, takers),
        };
        if let Some(obstacle) = &obstacle {
            self.unready.extend(waiting.iter().map(|(id, _)| (id.clone(), obstacle.clone())));
            if grant.is_none() {
                return;
            }
        }

        let request = RequestId(self.members.len() as u64);
        self.add_request(waiting);
        self.networks.extend(obstacle.is_none().then_some(request));
        if let Some(grant) = grant {
            self.context.remainders.insert(request, obstacle.is_none());
            self.partial.push((grant, request));
        }
    }

    /// Returns what keeps the waiting allocations of a network from being granted, other than the pool.
    fn network_obstacle(
        &self,
        network: &Name,
        waiting: &[Member<'a>],
        takers: &mut Takers<'a>,
    ) -> Option<Unready> {
        let state = self.state;
        let obstacle = waiting.iter().find_map(|(_, allocation)| self.obstacle(allocation));
        if obstacle.is_some() || state.level() < WITH_NEEDS {
            return obstacle;
        }

        // The requests of a large network are made by several commands.
        let mut ids = state.all_in::<Partition>(network).map(|(id, _)| id);
        match ids.find(|id| !state.requirement_is_met(id)) {
            Some(id) => Some(Unready::Unrequested(id)),
            None => takers.misfit(network).map(Unready::NoWorker),
        }
    }

    /// Adds the claim of one allocation.
    fn add(&mut self, member: Member<'a>) {
        if member.1.grant().is_some() {
            self.add_grant(vec![member]);
        } else if let Some(obstacle) = self.obstacle(member.1) {
            self.unready.push((member.0, obstacle));
        } else {
            self.add_request(vec![member]);
        }
    }

    fn add_grant(&mut self, members: Vec<Member<'a>>) -> Option<GrantId> {
        let (id, (_, first)) = (GrantId(self.members.len() as u64), members.first()?);
        let grant = first.grant()?;
        let revocation = |it: &'a Allocation| match &it.state {
            AllocationState::Revoking { until_ms, why, .. } => Some((*until_ms, why)),
            _ => None,
        };
        let amount = self.occupied_by(&members);
        let is_needed = |why: &Preemption| amount.get(&why.resource) > 0 && self.is_claimed(why);
        let is_unclaimed = |(id, it): &Member<'a>| {
            revocation(it).is_some_and(|(_, why)| can_restore(self.state, id) && !is_needed(why))
        };
        let grace_end_ms = members.iter().filter_map(|(_, it)| Some(revocation(it)?.0)).max();
        let is_unclaimed = members.iter().all(is_unclaimed);
        self.context.unclaimed.extend(is_unclaimed.then_some(id));
        self.context.permanent.extend((first.required && grace_end_ms.is_none()).then_some(id));
        self.grants.push(StandingGrant {
            id,
            tenant: first.tenant.clone(),
            amount,
            priority: first.priority,
            revision: grant.epoch.revision,
            owner: GrantOwner::Session(grant.session),
            idle_since_ms: None,
            grace_end_ms,
        });
        self.members.push(members);
        Some(id)
    }

    fn add_request(&mut self, members: Vec<Member<'a>>) {
        let Some((id, first)) = members.first() else { return };
        let can_starve =
            self.protects_raw || self.precedes_owner(first) || is_lease(self.state, id);
        self.requests.push(WaitingRequest {
            id: RequestId(self.members.len() as u64),
            tenant: first.tenant.clone(),
            amount: sum(&members),
            priority: first.priority,
            arrival: Revision(id.number),
            since_ms: if can_starve { first.waiting_since_ms } else { u64::MAX },
        });
        self.members.push(members);
    }

    /// Returns why the ownership of its partition keeps an allocation waiting. A required one is granted before the assignment,
    /// and one that was requested by hand after it.
    fn obstacle(&self, allocation: &Allocation) -> Option<Unready> {
        let id = holder(allocation)?;
        let partition = self.state.partition(id);
        let is_owned =
            partition.is_some_and(|it| it.owner.is_some() && it.state != PartitionState::Deleted);
        if self.precedes_owner(allocation) {
            is_owned.then(|| Unready::Releasing(id.clone()))
        } else {
            (!is_owned).then(|| Unready::Unowned(id.clone()))
        }
    }

    fn precedes_owner(&self, allocation: &Allocation) -> bool {
        allocation.required && self.state.level() >= WITH_NEEDS
    }

    /// Returns whether `plan` revokes a grant, or leaves a request waiting that a guarantee could justify.
    pub(super) fn seeks_victims(&self, plan: &AllocationPlan) -> bool {
        let waiting: BTreeSet<RequestId> = plan.waiting.iter().map(|it| it.request).collect();
        let is_guaranteed = |request: &WaitingRequest| {
            // Both are in name order.
            let mut tenants = self.pool.tenants.iter().zip(&plan.shares);
            tenants.find(|(tenant, _)| tenant.name == request.tenant).is_some_and(
                |(tenant, share)| {
                    request.amount.iter().any(|(resource, amount)| {
                        share.before.get(resource).saturating_add(amount)
                            <= tenant.guarantee.get(resource)
                    })
                },
            )
        };
        !plan.revocations.is_empty()
            || self.requests.iter().any(|it| waiting.contains(&it.id) && is_guaranteed(it))
    }

    /// Returns the requests that `plan` grants or preempts for, although earlier ones take the workers that they need.
    pub(super) fn without_workers(
        &self,
        plan: &AllocationPlan,
        takers: &mut Takers<'a>,
    ) -> BTreeSet<RequestId> {
        let preempting = plan
            .waiting
            .iter()
            .filter(|waiting| matches!(waiting.reason, WaitReason::AwaitsRevocation { .. }));
        let mut preempting: Vec<RequestId> = preempting.map(|waiting| waiting.request).collect();
        preempting.sort_by_key(|request| !self.context.claimants.contains(request));

        let mut vacancies = None;
        let mut postponed = BTreeSet::new();
        for request in plan.grants.iter().map(|grant| grant.request).chain(preempting) {
            let Some((_, first)) = self.members(request.0).first() else { continue };
            let Some(id) = holder(first).filter(|_| self.precedes_owner(first)) else { continue };
            let vacancies = vacancies.get_or_insert_with(|| takers.left().clone());
            let has_place = match network_of(self.state, first) {
                Some(network) => vacancies.take_all(&unowned_in(self.state, network)).is_ok(),
                None => vacancies.take(id).is_some(),
            };
            if !has_place {
                postponed.insert(request);
            }
        }
        postponed
    }

    pub(super) fn requests(&self) -> &[WaitingRequest] {
        &self.requests
    }

    pub(super) fn allocate(
        &mut self,
        service: &BTreeMap<Name, BTreeMap<Name, u128>>,
        now_ms: u64,
    ) -> Result<(AllocationPlan, Vec<GrantId>), AllocationError> {
        self.context.service.clone_from(service);
        let Self { pool, grants, requests, policy, .. } = &*self;
        allocate_in(&PoolView { pool, grants, requests, policy: *policy, now_ms }, &self.context)
    }

    /// Converts a plan, without what it does for the `postponed` requests.
    pub(super) fn decision(
        &self,
        plan: &AllocationPlan,
        restored: &[GrantId],
        postponed: &BTreeSet<RequestId>,
    ) -> PoolDecision {
        let granted = |id: GrantId| {
            self.members(id.0).iter().filter_map(|(id, it)| Some((id.clone(), it.grant()?.epoch)))
        };
        let preempted = plan.revocations.iter().map(|it| {
            let RevocationReason::Preempted { request, resource, .. } = &it.reason;
            (it.grant, *request, resource.clone())
        });
        let preempted = preempted.filter(|(_, request, _)| !postponed.contains(request));
        let revocations =
            preempted.chain(self.deadlock(plan)).filter_map(|(grant, request, resource)| {
                let (request, claimant) = self.members(request.0).first()?;
                let why = Preemption {
                    request: request.clone(),
                    tenant: claimant.tenant.clone(),
                    resource,
                };
                Some(granted(grant).map(move |(id, epoch)| Revocation {
                    id,
                    epoch,
                    why: why.clone(),
                }))
            });
        PoolDecision {
            grants: plan
                .grants
                .iter()
                .filter(|it| !postponed.contains(&it.request))
                .flat_map(|it| self.members(it.request.0))
                .map(|(id, _)| id.clone())
                .collect(),
            revocations: revocations.flatten().collect(),
            restored: restored.iter().flat_map(|it| granted(*it)).collect(),
            ..PoolDecision::default()
        }
    }

    /// Finds the newest partial grant that other networks keep from being completed, while it keeps one of them waiting.
    fn deadlock(&self, plan: &AllocationPlan) -> Option<(GrantId, RequestId, Name)> {
        let is_settled = plan.grants.is_empty() && plan.revocations.is_empty();
        if self.partial.is_empty()
            || !is_settled
            || self.grants.iter().any(|it| it.grace_end_ms.is_some())
        {
            return None;
        }
        let mut permanent = Resources::default();
        self.grants
            .iter()
            .filter(|it| self.context.permanent.contains(&it.id))
            .for_each(|it| permanent.add(&it.amount, 1));
        let lacks = |request: RequestId, freed: &Resources| {
            let room = |it: &Name| {
                self.pool
                    .capacity
                    .get(it)
                    .saturating_add(freed.get(it))
                    .saturating_sub(permanent.get(it))
            };
            sum(self.members(request.0))
                .iter()
                .find(|(it, amount)| *amount > room(it))
                .map(|(it, _)| it.clone())
        };
        let none = Resources::default();
        let stuck = self.partial.iter().filter(|(_, remainder)| lacks(*remainder, &none).is_some());
        let victims = stuck.filter_map(|(grant, remainder)| {
            let freed = self.occupied_by(self.members(grant.0));
            let mut others =
                self.networks.iter().filter(|it| *it != remainder && lacks(**it, &freed).is_none());
            others.find_map(|it| Some((*grant, *it, lacks(*it, &none)?)))
        });
        victims.max_by_key(|(grant, ..)| {
            self.members(grant.0).first().map(|(id, _)| (id.number, id.part))
        })
    }
}

fn sum(members: &[Member<'_>]) -> Resources {
    let mut sum = Resources::default();
    members.iter().for_each(|(_, it)| sum.add(&it.amount, 1));
    sum
}
