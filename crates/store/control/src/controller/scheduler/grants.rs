//! Proposes grants, from an index of the unassigned partitions. Pure.
//!
//! Updated incrementally, so that the cost of a reconcile pass depends on the changes and not on the size of the state. Each scope
//! is planned by itself: partitions that fit nowhere are not tried again until something in their own scope has changed.
//!
//! A pass proposes a limited number of grants, those of small scopes first. So the failover of a few partitions does not wait until
//! a million new ones have owners.
//!
//! It can be rebuilt from the state, except for one hint: the worker that was asked to release a partition, which the next grant
//! should avoid.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
};

use quorate_core::{
    Grant, Key, Kind, Name, Owner, Partition, PartitionId, PartitionState, Record,
    RecordValue as _, Replicas, Revision, SessionId, Set, State, Worker, WorkerState,
    internal::{needs::Clearance, network_of_key, policy, shard_set::is_filling, unsettled},
};
use quorate_plan::{
    cluster::{ClusterView, Wish},
    internal::{Scope, Selection},
};
use quorate_replica::store::Overdue;

use super::attempt::{Attempt, Failure, Waiting};
use crate::controller::{
    changes::{self, Changed},
    followed::{Followed, PolicyChanges},
};

/// Maximum number of grants in one pass. Changes in other scopes wait for these, which takes a fraction of a second.
pub(super) const PASS_GRANTS_MAX: usize = 4_000;
/// Maximum number of workers in one of several commands. Each gets a message and sends a report, and clients wait behind those.
pub(super) const WORKERS_MAX: usize = 16;

/// Incremental index of unassigned partitions and the workers that could own them.
#[derive(Debug)]
pub(super) struct Ledger {
    /// The last revision included in the index.
    seen: Revision,
    /// The partitions without an owner, except those that wait for a pool. Invariant: no inner map is empty.
    waiting: Waiting,
    /// The partitions that were removed and added again, and still have their former owners. Those need not be avoided.
    returning: BTreeSet<PartitionId>,
    /// The workers that accept partitions.
    active: BTreeSet<Name>,
    /// Their sessions whose keep-alives are overdue. These get nothing: their workers are probably dead or cut off, and a grant
    /// would cost the state that the last owner may still have.
    overdue: Overdue,
    /// Number of partitions that each worker owns, including those being released.
    owned: BTreeMap<Name, u64>,
    /// Cached input for placement.
    pub(super) views: Followed<ClusterView>,
    /// The scopes in which the last attempt granted nothing, and no worker, partition or policy record has changed since.
    failures: BTreeMap<Scope, Failure>,
    /// Followed only while there are such.
    policies: PolicyChanges,
    /// The planned grants that did not fit into their pass. They are dropped when anything but grants changes their scope.
    postponed: BTreeMap<Scope, VecDeque<Grant>>,
}

impl Ledger {
    /// Builds the index with a full scan of the workers and partitions.
    pub(super) fn of(state: &State) -> Self {
        let mut ledger = Self {
            seen: state.revision(),
            waiting: Waiting::new(),
            returning: BTreeSet::new(),
            active: BTreeSet::new(),
            overdue: Overdue::default(),
            owned: BTreeMap::new(),
            views: Followed::of(state),
            failures: BTreeMap::new(),
            policies: PolicyChanges::default(),
            postponed: BTreeMap::new(),
        };
        for (name, _) in state.live_workers().filter(|(_, it)| it.state == WorkerState::Active) {
            ledger.active.insert(name);
        }
        // A new leader grants nothing before this scan has ended. Neighboring shards mostly have the same owner.
        let partitions = state.records_of(Kind::Partition);
        let mut owners =
            partitions.filter_map(|(_, it)| owner(Partition::of(&it.value))).peekable();
        while let Some(worker) = owners.next() {
            let owned = ledger.owned.entry(worker.clone()).or_default();
            *owned += 1 + iter::from_fn(|| owners.next_if_eq(&worker)).count() as u64;
        }

        let unsettled = unsettled::<Partition>(state).filter_map(|(key, ..)| key.as_partition());
        ledger.follow_clearance(state, unsettled);
        let removed = policy::active(state).filter(|(_, facts)| facts.must_release);
        ledger.returning = removed.map(|(id, _)| id.clone()).collect();
        ledger
    }

    /// Applies the changes since `seen`, or rebuilds the index if they are no longer in the
    /// history.
    pub(super) fn follow(&mut self, state: &State) {
        let Some(changes) = changes::since(state, self.seen) else {
            *self = Self::of(state);
            return;
        };
        self.views.follow(state);

        let mut unowned = changes::recleared(state, self.seen);
        for change in changes {
            self.retry_after(&change);
            match change.key.kind {
                Kind::Worker => self.worker(change.key, change.after),
                Kind::Partition => unowned.extend(self.partition(&change)),
                _ => {}
            }
        }
        self.follow_clearance(state, unowned);
        self.seen = state.revision();

        let scopes = self.views.scopes();
        self.failures.retain(|scope, failure| failure.selection == scopes.select(scope));
        if self.failures.is_empty() {
            self.policies = PolicyChanges::default();
        } else {
            for scope in self.policies.follow(state, scopes) {
                self.failures.remove(&scope);
            }
        }
    }

    /// Returns whether an attempt to grant partitions may succeed.
    pub(super) fn has_work(&self, state: &State, now_ms: u64) -> bool {
        self.due(now_ms.max(state.time_ms())).next().is_some()
    }

    /// Finds out which of the workers that the next attempts can choose are overdue.
    pub(super) fn check_sessions(
        &mut self,
        state: &State,
        now_ms: u64,
        overdue: impl FnOnce(Vec<SessionId>) -> Overdue,
    ) {
        let mut sessions = Vec::new();
        for selection in self.due_scopes(now_ms.max(state.time_ms())).values() {
            let workers = selection.live_workers(state).into_iter().map(|(_, worker)| worker);
            let active = workers.filter(|worker| worker.state == WorkerState::Active);
            sessions.extend(active.filter_map(|worker| worker.session));
        }

        self.overdue = if sessions.is_empty() { Overdue::default() } else { overdue(sessions) };
    }

    /// Returns whether a partition may be waiting for a worker that is overdue.
    pub(super) fn awaits_keep_alive(&self) -> bool {
        !self.waiting.is_empty() && !self.overdue.silent.is_empty()
    }

    /// Computes the next grants, scope by scope. `state` must be the one last passed to `follow`.
    pub(super) fn grants(&mut self, state: &State, now_ms: u64) -> Vec<Grant> {
        let now_ms = now_ms.max(state.time_ms());
        let due = self.due_scopes(now_ms);
        self.postponed.retain(|scope, _| due.contains_key(scope));
        let mut due: Vec<_> = due.into_iter().collect();
        due.retain(|(scope, selection)| !self.awaits_more(state, scope, selection));
        let sizes = self.waiting_by_scope();
        due.sort_by_key(|(scope, _)| sizes.get(scope).copied());

        let mut grants = Vec::new();
        for (scope, selection) in due {
            let room = PASS_GRANTS_MAX.saturating_sub(grants.len());
            if room == 0 {
                break;
            }
            let mut planned = self.plan(state, &scope, selection, now_ms);
            // The networks with a pool, whose partitions get their owners together, are in the shared scope.
            let count =
                if scope == Scope::Shared { planned.len() } else { planned.len().min(room) };
            grants.extend(planned.drain(..count));
            if !planned.is_empty() {
                self.postponed.insert(scope, planned);
            }
        }

        if !self.failures.is_empty() {
            self.policies = PolicyChanges::since(state);
        }
        grants
    }

    /// Returns whether commands are under way that leave more partitions of a scope without an owner: those that fill a new set, or
    /// the expiries of its workers. They go first, so that each worker gets its shards in one message, and reports in one write.
    fn awaits_more(&self, state: &State, scope: &Scope, selection: &Selection) -> bool {
        let expiring = &self.overdue.expiring;
        let is_expiring = |worker: &Worker| worker.session.is_some_and(|id| expiring.contains(&id));
        matches!(scope, Scope::Sets(set) if is_filling(state, set))
            || !expiring.is_empty()
                && selection.live_workers(state).iter().any(|(_, worker)| is_expiring(worker))
    }

    /// Returns the grants of a scope: those that an earlier pass has postponed, or else those of a new attempt.
    fn plan(
        &mut self,
        state: &State,
        scope: &Scope,
        selection: Selection,
        now_ms: u64,
    ) -> VecDeque<Grant> {
        let postponed = self.postponed.remove(scope);
        let is_overdue = |grant: &Grant| self.overdue.silent.contains(&grant.owner.session);
        if let Some(planned) = postponed.filter(|planned| !planned.iter().any(is_overdue)) {
            return planned;
        }

        let silent = &self.overdue.silent;
        let attempt = Attempt::new(state, selection, &self.waiting, &self.owned, silent);
        if self.failures.get(scope).is_some_and(|failure| attempt.repeats(failure, now_ms)) {
            return VecDeque::new();
        }
        match attempt.run(&mut self.views, scope, now_ms) {
            Ok(granted) => {
                self.failures.remove(scope);
                granted.into()
            }
            Err(failure) => {
                self.failures.insert(scope.clone(), failure);
                VecDeque::new()
            }
        }
    }

    /// Counts the waiting partitions of each scope.
    fn waiting_by_scope(&self) -> BTreeMap<Scope, usize> {
        let mut sizes = BTreeMap::new();
        for (name, wishes) in &self.waiting {
            *sizes.entry(self.views.scopes().of_network(name).clone()).or_default() += wishes.len();
        }
        sizes
    }

    /// Returns when a hold may end although the state does not change.
    pub(super) fn held_until_ms(&self) -> Option<u64> {
        self.failures.values().filter_map(|failure| failure.until_ms).min()
    }

    /// Returns the scope of each set and network with waiting partitions, unless an attempt there is sure to fail again.
    fn due(&self, now_ms: u64) -> impl Iterator<Item = &Scope> {
        let scopes = self.waiting.keys().map(|name| self.views.scopes().of_network(name));
        scopes.filter(move |scope| self.failures.get(scope).is_none_or(|it| it.may_end(now_ms)))
    }

    fn due_scopes(&self, now_ms: u64) -> BTreeMap<Scope, Selection> {
        let selected = |scope: &Scope| (scope.clone(), self.views.scopes().select(scope));
        self.due(now_ms).map(selected).collect()
    }

    /// Forgets the failures that a change may have ended, and the postponed grants that it may have outdated.
    fn retry_after(&mut self, change: &Changed<'_>) {
        if self.failures.is_empty() && self.postponed.is_empty() {
            return;
        }
        let key = change.key;
        if change.is_placement_setting() || matches!(key.kind, Kind::Role | Kind::Account) {
            self.failures.clear();
            self.postponed.clear();
            return;
        }

        let network = match key.kind {
            Kind::Partition => key.as_partition().map(|id| id.network),
            Kind::Replicas => key.id::<Replicas>().map(|id| id.network),
            Kind::Set => key.id::<Set>(),
            _ if changes::is_options(key) => network_of_key(&key.bytes),
            _ => None,
        };
        let scopes = self.views.scopes();
        let of_workers = change.workers().map(|worker| scopes.of_worker(worker));
        for scope in of_workers.chain(network.as_ref().map(|name| scopes.of_network(name))) {
            self.failures.remove(scope);
            if !matches!(key.kind, Kind::Partition | Kind::Replicas) {
                self.postponed.remove(scope);
            }
        }
    }

    /// Makes those of `ids` wait for a worker that are unowned and may be assigned, and no others.
    fn follow_clearance(&mut self, state: &State, ids: impl IntoIterator<Item = PartitionId>) {
        let mut clearance = Clearance::of(state);
        for id in ids {
            let scope = self.views.scopes().of_network(&id.network);
            self.failures.remove(scope);
            self.postponed.remove(scope);
            let unowned = state.partition(&id).filter(|it| it.state == PartitionState::Unassigned);
            match unowned.filter(|_| clearance.awaited(&id).is_none()) {
                None => _ = self.stop_waiting(&id),
                Some(partition) => {
                    let wish = || Wish { target: partition.target.clone(), avoid: None };
                    let waiting = self.waiting.entry(id.network.clone()).or_default();
                    waiting.entry(id).or_insert_with(wish);
                }
            }
        }
    }

    fn stop_waiting(&mut self, id: &PartitionId) -> Option<Wish> {
        let waiting = self.waiting.get_mut(&id.network)?;
        let wish = waiting.remove(id);
        if waiting.is_empty() {
            self.waiting.remove(&id.network);
        }
        wish
    }

    fn worker(&mut self, key: &Key, after: Option<&Record>) {
        let Some(name) = key.id::<Worker>() else { return };
        if after.and_then(Worker::of).is_some_and(|worker| worker.state == WorkerState::Active) {
            self.active.insert(name);
        } else {
            self.active.remove(&name);
        }
    }

    /// Updates the number of partitions that the former and the next owner have.
    fn count(&mut self, before: Option<&Partition>, after: Option<&Partition>) {
        if let Some(owner) = owner(before)
            && let Some(owned) = self.owned.get_mut(owner)
        {
            *owned -= 1;
            if *owned == 0 {
                self.owned.remove(owner);
            }
        }
        if let Some(owner) = owner(after) {
            *self.owned.entry(owner.clone()).or_default() += 1;
        }
    }

    /// Returns the partition if the change leaves it unowned.
    fn partition(&mut self, change: &Changed<'_>) -> Option<PartitionId> {
        let id = change.key.as_partition()?;
        let before = change.before.and_then(Partition::of);
        let after = change.after.and_then(Partition::of);
        self.count(before, after);

        let is_new = self.returning.remove(&id)
            || before.is_some_and(|partition| partition.state == PartitionState::Deleted);
        if is_new && after.is_some_and(|partition| partition.state == PartitionState::Releasing) {
            self.returning.insert(id.clone());
        }
        let known = self.stop_waiting(&id).and_then(|wish| wish.avoid);
        let partition = after.filter(|partition| partition.state == PartitionState::Unassigned)?;

        // If it was released for new needs, its worker is as good as any.
        let has_new_needs = before.is_some_and(|old| {
            old.demand != partition.demand || old.requires != partition.requires
        });
        let asked = before.filter(|it| it.state == PartitionState::Releasing && !is_new);
        // A worker that has released it in order to stop may well get it back.
        let avoid = owner(asked).filter(|it| self.active.contains(it)).cloned().or(known);
        let wish =
            Wish { target: partition.target.clone(), avoid: avoid.filter(|_| !has_new_needs) };
        self.waiting.entry(id.network.clone()).or_default().insert(id.clone(), wish);
        Some(id)
    }
}

/// Divides the grants of a pass into commands of at most `size`. If they all fit into one, nothing is worth a second fsync.
pub(super) fn batches<'a>(state: &State, grants: &'a [Grant], size: usize) -> Vec<&'a [Grant]> {
    if grants.len() <= size {
        return grants.chunks(size).collect();
    }

    let (mut batches, mut rest) = (Vec::new(), grants);
    while !rest.is_empty() {
        // Only the grants of sets are ordered by worker.
        let is_of_set = |grant: &Grant| state.get(&Key::set(&grant.partition.network)).is_some();
        let is_same_run = |a: &Grant, b: &Grant| a.owner.worker == b.owner.worker || !is_of_set(b);
        let runs = rest[..size.min(rest.len())].chunk_by(is_same_run);
        let (batch, later) = rest.split_at(runs.take(WORKERS_MAX).map(<[Grant]>::len).sum());
        batches.push(batch);
        rest = later;
    }
    batches
}

fn owner(partition: Option<&Partition>) -> Option<&Name> {
    let Owner { worker, .. } = partition?.owner.as_ref()?;
    Some(worker)
}

/// Ignores the caches `views`, `failures` and `postponed`.
#[cfg(test)]
impl PartialEq for Ledger {
    fn eq(&self, other: &Self) -> bool {
        let parts = |it: &Self| (it.seen, it.waiting.clone(), it.active.clone(), it.owned.clone());
        parts(self) == parts(other)
    }
}

#[cfg(test)]
impl Ledger {
    /// Clears the hints that cannot be rebuilt from the state.
    pub(super) fn forget_hints(&mut self) {
        self.waiting.values_mut().flat_map(BTreeMap::values_mut).for_each(|wish| wish.avoid = None);
    }

    /// Returns whether any worker accepts partitions.
    pub(super) fn has_active_workers(&self) -> bool {
        !self.active.is_empty()
    }
}
