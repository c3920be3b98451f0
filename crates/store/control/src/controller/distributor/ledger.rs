//! Tracks which pools need reconciling and when grants expire. Pure.
//!
//! Updated incrementally, so that the cost of a reconcile pass depends on the changes and not on
//! the size of the state. It can be rebuilt from the state, except for the tenants' service and the time since which a grant
//! is idle. A new ledger restarts the idle timers, so a leader change reclaims nothing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Allocation, AllocationId, AllocationState, EndReason, GrantEnd, Key, Kind, Load, LoadId, Name,
    Pool, PoolUnits, Record, RecordValue as _, Revision, State,
    internal::{
        is_evicted,
        lease::{ALLOWANCE_MS, awaits_holder},
        policy,
    },
};
use quorate_plan::{
    allocate::AllocationError,
    internal::{PoolDecision, PoolQueue},
};

use crate::controller::changes::{self, Changed};

/// Index of dirty pools and of the deadlines of revoked and idle grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ledger {
    /// The last revision included in the index.
    seen: Revision,
    /// Pools that changed and may have something to grant.
    dirty: BTreeSet<Name>,
    /// The allocations of each pool that has some.
    queues: BTreeMap<Name, PoolQueue>,
    /// Revoked grants, ordered by when they end or their holders are evicted.
    revoking: BTreeSet<(u64, AllocationId)>,
    /// The idle grants of each pool.
    idle: BTreeMap<Name, Idle>,
    /// When each pool is due although nothing changes: a restart grace ends then.
    due_ms: BTreeMap<Name, u64>,
    /// The digest of the policy records. Pins and holds take no revision.
    policies: u64,
}

/// The idle grants of one pool. The allocation number identifies them, because all were requested
/// individually.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Idle {
    /// Pairs of (idle since, in milliseconds; allocation number), oldest first.
    order: BTreeSet<(u64, u64)>,
    /// The same times, by allocation number.
    since: BTreeMap<u64, u64>,
}

impl Idle {
    fn add(&mut self, number: u64, since_ms: u64) {
        if self.since.contains_key(&number) {
            return;
        }
        self.since.insert(number, since_ms);
        self.order.insert((since_ms, number));
    }

    fn remove(&mut self, number: u64) {
        if let Some(since_ms) = self.since.remove(&number) {
            self.order.remove(&(since_ms, number));
        }
    }
}

impl Ledger {
    /// Builds the index with a full scan of the state. Idle timers start at `now_ms`.
    pub(super) fn of(state: &State, now_ms: u64) -> Self {
        let mut ledger = Self {
            seen: state.revision(),
            dirty: BTreeSet::new(),
            queues: BTreeMap::new(),
            revoking: BTreeSet::new(),
            idle: BTreeMap::new(),
            due_ms: BTreeMap::new(),
            policies: policy::digest(state),
        };
        for kind in [Kind::Pool, Kind::Allocation] {
            for (key, record) in state.records_of(kind) {
                ledger.add(state, key, None, Some(&record.value), now_ms);
            }
        }
        ledger.drop_enforced(state);
        ledger
    }

    /// Applies the changes since `seen`, or rebuilds the index if they are no longer in the
    /// history.
    pub(super) fn follow(&mut self, state: &State, now_ms: u64) {
        let Some(changes) = changes::since(state, self.seen) else {
            *self = Self::of(state, now_ms);
            return;
        };
        let policies = policy::digest(state);
        let mut has_new_room = std::mem::replace(&mut self.policies, policies) != policies;
        for Changed { key, before, after, time_ms } in changes {
            self.add(state, key, before, after, time_ms);
            has_new_room |= concerns_room(key);
        }
        if has_new_room {
            let pools = self.queues.iter().filter(|(_, queue)| queue.depends_on_workers());
            self.dirty.extend(pools.map(|(pool, _)| pool.clone()));
        }
        let due = self.due_ms.iter().filter(|(_, at_ms)| **at_ms <= now_ms);
        self.dirty.extend(due.map(|(pool, _)| pool.clone()));
        self.seen = state.revision();
        self.drop_enforced(state);
    }

    fn drop_enforced(&mut self, state: &State) {
        while self
            .revoking
            .first()
            .is_some_and(|(_, id)| ended(state, id, EndReason::GraceOver).is_none())
        {
            self.revoking.pop_first();
        }
    }

    /// Decides on a pool, as of the state that was followed last.
    pub(super) fn decide(
        &mut self,
        state: &State,
        pool: &Name,
        now_ms: u64,
    ) -> Result<PoolDecision, AllocationError> {
        self.due_ms.remove(pool);
        let Some(queue) = self.queues.get_mut(pool) else { return Ok(PoolDecision::default()) };
        let decision = queue.decide(state, pool, now_ms)?;
        self.due_ms.extend(decision.next_ms.map(|at_ms| (pool.clone(), at_ms)));
        Ok(decision)
    }

    /// Returns whether a pool is dirty or a grant has expired.
    pub(super) fn has_work(&self, state: &State, now_ms: u64) -> bool {
        !self.dirty.is_empty() || !self.due(state, now_ms, 1).is_empty()
    }

    /// Removes and returns up to `max` dirty pools. A pool becomes dirty again when it changes.
    pub(super) fn take_dirty(&mut self, max: usize) -> BTreeSet<Name> {
        let others = self.dirty.iter().nth(max).cloned();
        let others = others.map(|first| self.dirty.split_off(&first)).unwrap_or_default();
        std::mem::replace(&mut self.dirty, others)
    }

    /// Marks a pool dirty again because a decision on it was not applied.
    pub(super) fn mark_dirty(&mut self, pool: &Name) {
        self.dirty.insert(pool.clone());
    }

    /// Returns up to `most` grants that have expired.
    pub(super) fn due(&self, state: &State, now_ms: u64, most: usize) -> Vec<GrantEnd> {
        let mut ends = Vec::new();
        let over = self.revoking.iter().take_while(|(until_ms, _)| *until_ms <= now_ms);
        ends.extend(over.filter_map(|(_, id)| ended(state, id, EndReason::GraceOver)).take(most));
        for (pool, idle) in &self.idle {
            let Some(timeout_ms) = idle_timeout(state, pool) else { continue };
            let due = idle
                .order
                .iter()
                .take_while(|(since, _)| since.saturating_add(timeout_ms) <= now_ms);
            for (_, number) in due.take(most.saturating_sub(ends.len())) {
                let id = AllocationId { pool: pool.clone(), number: *number, part: 0 };
                ends.extend(ended(state, &id, EndReason::Idle));
            }
        }
        ends
    }

    /// Returns when to reconcile even without a change: at the next known grant expiry, or
    /// immediately (0) while a pool is dirty.
    pub(super) fn next_ms(&self, state: &State) -> Option<u64> {
        if !self.dirty.is_empty() {
            return Some(0);
        }
        let over = self.revoking.first().map(|(until_ms, _)| *until_ms);
        let idle = self.idle.iter().filter_map(|(pool, idle)| {
            Some(idle.order.first()?.0.saturating_add(idle_timeout(state, pool)?))
        });
        idle.chain(over).chain(self.due_ms.values().copied()).min()
    }

    fn add(
        &mut self,
        state: &State,
        key: &Key,
        before: Option<&Record>,
        after: Option<&Record>,
        time_ms: u64,
    ) {
        match key.kind {
            Kind::Pool => self.pool(key, before, after, time_ms),
            // A unit that replaces a granted one is free, although the capacity is the same.
            Kind::PoolUnits => self.dirty.extend(key.id::<PoolUnits>()),
            Kind::Allocation => self.allocation(state, key, before, after, time_ms),
            Kind::Load => self.load(state, key, after, time_ms),
            Kind::Partition => self.partition(state, key),
            // `wait_for_grant` may have changed.
            Kind::Entry if changes::is_options(key) => {
                self.dirty.extend(state.pools_named().cloned())
            }
            _ => {}
        }
    }

    fn partition(&mut self, state: &State, key: &Key) {
        let Some(partition) = key.as_partition() else { return };
        for id in state.allocations_of(&partition) {
            self.note(state, id);
        }
        // A network depends on the workers of all its partitions, including those that take nothing from the pool.
        self.dirty.extend(changes::pool_of_network(state, &partition.network).cloned());
    }

    fn note(&mut self, state: &State, id: &AllocationId) {
        let queue = self.queues.entry(id.pool.clone()).or_default();
        queue.note(state, id);
        if queue.is_empty() {
            self.queues.remove(&id.pool);
        }
    }

    /// A new idle timeout restarts the timers: holders measure their use only as often as the old one needed, if at all.
    fn pool(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>, time_ms: u64) {
        let Some(name) = key.id::<Pool>() else { return };
        let timeout = |it: Option<&Record>| Some(Pool::of(it?)?.policy.idle_timeout_ms);
        if timeout(before) != timeout(after)
            && let Some(idle) = self.idle.get_mut(&name)
        {
            std::mem::take(idle).since.into_keys().for_each(|number| idle.add(number, time_ms));
        }
        self.dirty.insert(name);
    }

    fn allocation(
        &mut self,
        state: &State,
        key: &Key,
        before: Option<&Record>,
        after: Option<&Record>,
        time_ms: u64,
    ) {
        let Some(id) = key.as_allocation() else { return };
        if let Some(AllocationState::Revoking { until_ms, .. }) = state_of(before) {
            self.revoking.remove(&(*until_ms, id.clone()));
            self.revoking.remove(&(until_ms.saturating_add(ALLOWANCE_MS), id.clone()));
            self.dirty.insert(id.pool.clone());
        }
        self.note(state, &id);
        match state_of(after) {
            Some(AllocationState::Granted(_)) => {
                // A resized grant may have freed capacity, and a new one may have made a revocation needless. One to a partition
                // has taken room on the workers, which other requests may have counted on.
                let amount =
                    |record: Option<&Record>| Some(Allocation::of(record?)?.amount.clone());
                let was_granted = matches!(state_of(before), Some(AllocationState::Granted(_)));
                if was_granted && amount(before) != amount(after)
                    || self.queues.get(&id.pool).is_some_and(PoolQueue::depends_on_workers)
                    || self.revoking.iter().any(|(_, it)| it.pool == id.pool)
                {
                    self.dirty.insert(id.pool.clone());
                }
                self.unused(state, &id, time_ms);
            }
            Some(AllocationState::Revoking { until_ms, why, .. }) => {
                if let Some(queue) = self.queues.get_mut(&id.pool) {
                    queue.note_claimant(&why.request);
                }
                let allowance_ms = if awaits_holder(state, &id) { ALLOWANCE_MS } else { 0 };
                self.revoking.insert((until_ms.saturating_add(allowance_ms), id.clone()));
                self.unused(state, &id, time_ms);
            }
            // A request is waiting, or capacity was freed.
            _ => {
                self.used(&id);
                self.dirty.insert(id.pool);
            }
        }
    }

    fn load(&mut self, state: &State, key: &Key, after: Option<&Record>, time_ms: u64) {
        let Some(LoadId::Allocation(id)) = key.id::<Load>() else { return };
        match after {
            Some(Record::Load(Load { load_ppm: 0 })) if can_be_idle(state, &id) => {
                self.idle.entry(id.pool).or_default().add(id.number, time_ms);
            }
            _ => self.used(&id),
        }
    }

    /// Marks a grant as idle unless a load is reported for it. Required allocations are never idle.
    fn unused(&mut self, state: &State, id: &AllocationId, time_ms: u64) {
        if !can_be_idle(state, id) {
            return self.used(id);
        }
        let load = state.get(&Key::load(&LoadId::Allocation(id.clone()))).map(|it| &it.value);
        if !matches!(load, Some(Record::Load(Load { load_ppm })) if *load_ppm > 0) {
            self.idle.entry(id.pool.clone()).or_default().add(id.number, time_ms);
        }
    }

    fn used(&mut self, id: &AllocationId) {
        if let Some(idle) = self.idle.get_mut(&id.pool) {
            idle.remove(id.number);
            if idle.since.is_empty() {
                self.idle.remove(&id.pool);
            }
        }
    }
}

/// Returns whether a record decides which worker can take a partition.
fn concerns_room(key: &Key) -> bool {
    use Kind::{Account, Network, Partition, Role, Set, Setting, Worker};
    matches!(key.kind, Worker | Partition | Set | Network | Setting | Role | Account)
}

/// Returns the end of an allocation's current grant. The holder of an overdue lease is evicted only once.
fn ended(state: &State, id: &AllocationId, why: EndReason) -> Option<GrantEnd> {
    let grant = state.allocation(id)?.grant()?;
    let is_enforced =
        why == EndReason::GraceOver && awaits_holder(state, id) && is_evicted(state, grant.session);
    (!is_enforced).then(|| GrantEnd { id: id.clone(), epoch: grant.epoch, why })
}

/// Returns whether a grant ends, or is revoked, if it stays unused.
fn can_be_idle(state: &State, id: &AllocationId) -> bool {
    state.allocation(id).is_some_and(|it| match it.state {
        AllocationState::Granted(_) => !it.required,
        AllocationState::Revoking { .. } => !it.required && !awaits_holder(state, id),
        _ => false,
    })
}

fn idle_timeout(state: &State, pool: &Name) -> Option<u64> {
    let timeout_ms = state.pool(pool)?.policy.idle_timeout_ms;
    (timeout_ms > 0).then_some(timeout_ms)
}

fn state_of(record: Option<&Record>) -> Option<&AllocationState> {
    match record {
        Some(Record::Allocation(allocation)) => Some(&allocation.state),
        _ => None,
    }
}
