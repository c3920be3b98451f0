//! Proposes grants, from an index of unassigned partitions and candidate workers. Pure.
//!
//! Updated incrementally, so that the cost of a reconcile pass depends on the changes and not on
//! the size of the state. It can be rebuilt from the state, except for one hint: the worker that
//! was asked to release a partition, which the next grant should avoid.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Grant, Key, KeyRange, Kind, Name, Owner, Partition, PartitionId, PartitionState, Record,
    Revision, SessionId, State, Worker, WorkerState,
    internal::{
        needs::{Clearance, WITH_NEEDS},
        policy,
        replicas::last_copy,
        room::Room,
        shard_set::set_of,
    },
};
use quorate_plan::{
    cluster::{Candidate, ClusterView, Wish},
    internal::{Holds, Scope, grant_within, place_together},
};

use crate::controller::{
    changes::{self, Changed},
    followed::Followed,
};

/// Incremental index of unassigned partitions and the workers that could own them.
#[derive(Debug)]
pub(super) struct Ledger {
    /// The last revision included in the index.
    seen: Revision,
    /// The partitions without an owner, except those that wait for a pool.
    waiting: BTreeMap<PartitionId, Wish>,
    /// The partitions that were removed and added again, and still have their former owners. Those need not be avoided.
    returning: BTreeSet<PartitionId>,
    /// The workers that accept partitions.
    active: BTreeMap<Name, SessionId>,
    /// Their sessions whose keep-alives are overdue. These get nothing: their workers are probably dead or cut off, and a grant
    /// would cost the state that the last owner may still have.
    overdue: BTreeSet<SessionId>,
    /// The drained workers. One may take back what it has just released.
    drained: BTreeSet<Name>,
    /// Number of partitions that each worker owns, including those being released.
    owned: BTreeMap<Name, u64>,
    /// Cached input for placement.
    pub(super) views: Followed<ClusterView>,
    /// The last attempt that granted nothing. `None` if a worker or partition has changed since.
    tried: Option<Tried>,
}

/// The inputs of a pass that granted nothing, kept to avoid repeating it.
#[derive(Debug)]
struct Tried {
    /// The candidate workers and their remaining capacity.
    candidates: BTreeMap<Name, Candidate>,
    /// Upper bound on the bytes that all waiting partitions need. Capacity above this is
    /// irrelevant.
    bytes: u64,
    /// The digest of the policy records.
    policies: u64,
    /// When a hold may end.
    until_ms: Option<u64>,
}

impl Ledger {
    /// Builds the index with a full scan of the state.
    pub(super) fn of(state: &State) -> Self {
        let mut ledger = Self {
            seen: state.revision(),
            waiting: BTreeMap::new(),
            returning: BTreeSet::new(),
            active: BTreeMap::new(),
            overdue: BTreeSet::new(),
            drained: BTreeSet::new(),
            owned: BTreeMap::new(),
            views: Followed::of(state),
            tried: None,
        };
        for kind in [Kind::Worker, Kind::Partition] {
            for (key, record) in state.range(&KeyRange::all(kind)) {
                ledger.add(key, None, Some(&record.value));
            }
        }
        let removed = policy::active(state).filter(|(_, facts)| facts.must_release);
        ledger.returning = removed.map(|(id, _)| id.clone()).collect();
        let mut clearance = Clearance::of(state);
        ledger.waiting.retain(|id, _| clearance.awaited(id).is_none());
        ledger
    }

    /// Applies the changes since `seen`, or rebuilds the index if they are no longer in the
    /// history.
    pub(super) fn follow(&mut self, state: &State) {
        let Some(changes) = changes::since(state, self.seen) else {
            *self = Self::of(state);
            return;
        };
        let mut changed = changes::recleared(state, self.seen);
        for Changed { key, before, after, .. } in changes {
            self.add(key, before, after);
            changed.extend(key.as_partition().filter(|id| self.waiting.contains_key(id)));
        }
        self.follow_clearance(state, changed);
        self.views.follow(state);
        self.seen = state.revision();
    }

    /// Makes those of `ids` wait for a worker that are unowned and may be assigned, and no others.
    fn follow_clearance(&mut self, state: &State, ids: BTreeSet<PartitionId>) {
        let mut clearance = Clearance::of(state);
        for id in ids {
            let unowned = state.partition(&id).filter(|it| it.state == PartitionState::Unassigned);
            match unowned.filter(|_| clearance.awaited(&id).is_none()) {
                None => _ = self.waiting.remove(&id),
                Some(partition) => {
                    self.tried = None;
                    let wish = || Wish { target: partition.target.clone(), avoid: None };
                    self.waiting.entry(id).or_insert_with(wish);
                }
            }
        }
    }

    /// Returns whether a partition is unassigned and a worker may accept it.
    pub(super) fn has_work(&self) -> bool {
        let has_workers = !self.active.is_empty() || !self.drained.is_empty();
        !self.waiting.is_empty() && has_workers
    }

    /// Finds out which of the workers that accept partitions are overdue, if any partition waits.
    pub(super) fn check_sessions(
        &mut self,
        overdue: impl FnOnce(Vec<SessionId>) -> Vec<SessionId>,
    ) {
        self.overdue.clear();
        if self.has_work() {
            self.overdue.extend(overdue(self.active.values().copied().collect()));
        }
    }

    /// Returns whether a partition may be waiting for a worker that is overdue.
    pub(super) fn awaits_keep_alive(&self) -> bool {
        self.has_work() && !self.overdue.is_empty()
    }

    /// Computes the next grants. `state` must be the one last passed to `follow`. Returns early if
    /// the last attempt granted nothing and its inputs are unchanged.
    pub(super) fn grants(&mut self, state: &State, now_ms: u64) -> Vec<Grant> {
        if !self.has_work() {
            return Vec::new();
        }
        if let Some(tried) = &self.tried {
            let mut candidates = self.candidates(state);
            limit(&mut candidates, tried.bytes);
            let is_due = tried.until_ms.is_some_and(|at_ms| at_ms <= now_ms.max(state.time_ms()));
            if tried.candidates == candidates && tried.policies == policy::digest(state) && !is_due
            {
                return Vec::new();
            }
        }
        let (mut candidates, holds) = (self.candidates(state), Holds::of(state, now_ms));
        let placed = self.place(state, &candidates, &holds);
        // Apply takes the first valid grant of a partition.
        let has_copies = state.records_of(Kind::Replicas).next().is_some();
        let rescued =
            self.waiting.keys().take_while(|_| has_copies).filter_map(|id| {
                Some(Grant { owner: last_copy(state, id)?, partition: id.clone() })
            });
        let mut grants: Vec<_> =
            rescued.chain(placed).chain(returns(state, self.waiting.keys())).collect();
        self.keep_networks_whole(state, &holds, &candidates, &mut grants);
        self.tried = None;
        if grants.is_empty() {
            let bytes = self.bytes_wanted(state);
            limit(&mut candidates, bytes);
            self.tried = Some(Tried {
                candidates,
                bytes,
                policies: policy::digest(state),
                until_ms: holds.next_ms,
            });
        }
        grants
    }

    /// Chooses workers for the waiting partitions, scope by scope. The grants are sorted by partition.
    fn place(
        &mut self,
        state: &State,
        candidates: &BTreeMap<Name, Candidate>,
        holds: &Holds,
    ) -> Vec<Grant> {
        let scopes = self.views.scopes();
        let mut waiting = BTreeMap::<Scope, BTreeMap<PartitionId, Wish>>::new();
        for (id, wish) in &self.waiting {
            let scope = scopes.of_network(&id.network);
            if !scopes.lacks_workers(&scope) {
                waiting.entry(scope).or_default().insert(id.clone(), wish.clone());
            }
        }

        let mut grants = Vec::new();
        for (scope, view) in self.views.current(state, &waiting.keys().cloned().collect()) {
            grants.extend(grant_within(view, state, (&waiting[scope], candidates), holds));
        }
        grants.sort_by(|a, b| a.partition.cmp(&b.partition));
        grants
    }

    /// Drops the grants of each network with a pool that would get only some of its owners.
    ///
    /// Placement spreads partitions, and so can miss a tight fit that the pool has counted on. If nothing else is to be granted,
    /// such a network is placed in the way that the pool has found.
    fn keep_networks_whole(
        &self,
        state: &State,
        holds: &Holds,
        candidates: &BTreeMap<Name, Candidate>,
        grants: &mut Vec<Grant>,
    ) {
        let mut incomplete = Vec::new();
        for network in pooled_networks(state) {
            let waiting = self.waiting.range(PartitionId::new(network.clone(), 0)..);
            let waiting = waiting.map(|(id, _)| id).take_while(|id| id.network == *network);
            let ids: Vec<_> = waiting.filter(|id| !holds.held.contains_key(id)).cloned().collect();
            if ids.is_empty() {
                continue;
            }

            let placed: BTreeSet<&PartitionId> = grants.iter().map(|it| &it.partition).collect();
            if !ids.iter().all(|id| placed.contains(id)) {
                grants.retain(|grant| grant.partition.network != *network);
                incomplete.push(ids);
            }
        }

        let grant = |(partition, worker): (PartitionId, Name)| {
            let session = candidates.get(&worker)?.session;
            Some(Grant { partition, owner: Owner { worker, session } })
        };
        let packed = |ids: &Vec<PartitionId>| -> Option<Vec<Grant>> {
            place_together(state, ids)?.into_iter().map(grant).collect()
        };
        if grants.is_empty() {
            grants.extend(incomplete.iter().find_map(packed).unwrap_or_default());
        }
    }

    /// Returns when a hold may end although the state does not change.
    pub(super) fn held_until_ms(&self) -> Option<u64> {
        self.tried.as_ref().filter(|_| self.has_work())?.until_ms
    }

    /// Returns an upper bound on the record bytes of all waiting partitions, for any owner.
    fn bytes_wanted(&self, state: &State) -> u64 {
        let Some((worker, session)) = self.active.iter().max_by_key(|it| it.0.as_str().len())
        else {
            return 0;
        };
        let owner = Owner { worker: worker.clone(), session: *session };
        let bytes = self
            .waiting
            .keys()
            .map(|id| state.bytes_of_grant(&Grant { partition: id.clone(), owner: owner.clone() }));
        bytes.fold(0, u64::saturating_add)
    }

    fn candidates(&self, state: &State) -> BTreeMap<Name, Candidate> {
        let settings = state.settings();
        let heard = self.active.iter().filter(|(_, session)| !self.overdue.contains(session));
        let has_pooled_networks = pooled_networks(state).next().is_some();
        let candidates = heard.map(|(name, session)| {
            let owned = self.owned.get(name).copied().unwrap_or(0);
            // A session ends in a single revision, so its records of all kinds are limited.
            let held = state.bound_to(*session).map_or(0, |held| held.len() as u64);
            let room = settings.worker_partitions_max.saturating_sub(owned);
            let set = state.worker(name).and_then(|worker| set_of(worker));
            let takes_grants = set.map_or(has_pooled_networks, |set| state.source(&set).is_some());
            let records_each = 1 + u64::from(takes_grants);
            let room = room.min(settings.session_records_max.saturating_sub(held) / records_each);
            let bytes_max = settings.session_record_bytes_max;
            let bytes_left = bytes_max.saturating_sub(state.bytes_bound_to(*session));
            (name.clone(), Candidate { session: *session, owned, room, bytes_left })
        });
        candidates.collect()
    }

    fn add(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        if matches!(key.kind, Kind::Worker | Kind::Partition | Kind::Replicas | Kind::Setting)
            || changes::is_options(key)
        {
            self.tried = None;
        }
        match key.kind {
            Kind::Worker => self.worker(key, after),
            Kind::Partition => self.partition(key, before, after),
            _ => {}
        }
    }

    fn worker(&mut self, key: &Key, after: Option<&Record>) {
        let Some(name) = key.id::<Worker>() else { return };
        if matches!(after, Some(Record::Worker(worker)) if worker.state == WorkerState::Draining) {
            self.drained.insert(name.clone());
        } else {
            self.drained.remove(&name);
        }

        match after {
            Some(Record::Worker(worker)) if worker.state == WorkerState::Active => {
                match worker.session {
                    Some(session) => self.active.insert(name, session),
                    None => self.active.remove(&name),
                }
            }
            _ => self.active.remove(&name),
        };
    }

    fn partition(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        let Some(id) = key.as_partition() else { return };
        let (before, after) = (before.and_then(partition), after.and_then(partition));
        let owner = |partition: Option<&Partition>| {
            partition.and_then(|it| it.owner.as_ref()).map(|owner| owner.worker.clone())
        };
        if let Some(owner) = owner(before)
            && let Some(owned) = self.owned.get_mut(&owner)
        {
            *owned -= 1;
            if *owned == 0 {
                self.owned.remove(&owner);
            }
        }
        if let Some(owner) = owner(after) {
            *self.owned.entry(owner).or_default() += 1;
        }

        let is_new = self.returning.remove(&id)
            || before.is_some_and(|partition| partition.state == PartitionState::Deleted);
        if is_new && after.is_some_and(|partition| partition.state == PartitionState::Releasing) {
            self.returning.insert(id.clone());
        }
        match after.filter(|partition| partition.state == PartitionState::Unassigned) {
            None => _ = self.waiting.remove(&id),
            Some(partition) => {
                // If it was released for new needs, its worker is as good as any.
                let has_new_needs = before.is_some_and(|old| {
                    old.demand != partition.demand || old.requires != partition.requires
                });
                let known = self.waiting.remove(&id).and_then(|wish| wish.avoid);
                let asked = before.filter(|it| it.state == PartitionState::Releasing && !is_new);
                // A worker that has released it in order to stop may well get it back.
                let avoid = owner(asked).filter(|it| self.active.contains_key(it)).or(known);
                let avoid = avoid.filter(|_| !has_new_needs);
                self.waiting.insert(id, Wish { target: partition.target.clone(), avoid });
            }
        }
    }
}

/// Ignores the caches `views` and `tried`.
#[cfg(test)]
impl PartialEq for Ledger {
    fn eq(&self, other: &Self) -> bool {
        let parts = |it: &Self| (it.seen, it.waiting.clone(), it.active.clone(), it.owned.clone());
        parts(self) == parts(other)
    }
}

/// Grants partitions back to the drained workers that have released them, if no other worker has room any more.
fn returns<'a>(state: &State, waiting: impl Iterator<Item = &'a PartitionId>) -> Vec<Grant> {
    let mut room = None;
    let mut grants = Vec::new();
    for id in waiting {
        if policy::of_partition(state, id).is_some_and(|facts| facts.fallback.is_some())
            && let Some(owner) = room.get_or_insert_with(|| Room::of(state)).fallback(id)
        {
            grants.push(Grant { partition: id.clone(), owner });
        }
    }
    grants
}

/// Returns the networks whose partitions are assigned together, with their grants.
fn pooled_networks(state: &State) -> impl Iterator<Item = &Name> {
    let users = state.pools_named().flat_map(|pool| state.networks_of(pool));
    users.filter(|name| {
        state.level() >= WITH_NEEDS && changes::pool_of_network(state, name).is_some()
    })
}

/// Caps each candidate's remaining bytes at `bytes`.
fn limit(candidates: &mut BTreeMap<Name, Candidate>, bytes: u64) {
    candidates.values_mut().for_each(|it| it.bytes_left = it.bytes_left.min(bytes));
}

fn partition(record: &Record) -> Option<&Partition> {
    match record {
        Record::Partition(partition) => Some(partition),
        _ => None,
    }
}

#[cfg(test)]
impl Ledger {
    /// Clears the hints that cannot be rebuilt from the state.
    pub(super) fn forget_hints(&mut self) {
        self.waiting.values_mut().for_each(|wish| wish.avoid = None);
    }

    /// Returns whether any worker accepts partitions.
    pub(super) fn has_active_workers(&self) -> bool {
        !self.active.is_empty()
    }
}
