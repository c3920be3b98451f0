//! One attempt to grant the waiting partitions of a scope. Pure.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Grant, Name, Owner, PartitionId, Replicas, SessionId, State, WorkerState,
    internal::{needs::WITH_NEEDS, policy, replicas::last_copy, room::Room, shard_set::set_of},
};
use quorate_plan::{
    cluster::{Candidate, ClusterView, Wish},
    internal::{Holds, Scope, Selection, grant_within, place_together},
};

use crate::controller::{changes, followed::Followed};

/// Unowned partitions, by set or network.
pub(super) type Waiting = BTreeMap<Name, BTreeMap<PartitionId, Wish>>;

/// The waiting partitions of a scope, and the workers that could take them.
pub(super) struct Attempt<'a> {
    state: &'a State,
    selection: Selection,
    waiting: Vec<(&'a Name, &'a BTreeMap<PartitionId, Wish>)>,
    candidates: BTreeMap<Name, Candidate>,
    /// Whether some worker is no candidate only because it is overdue.
    has_overdue_workers: bool,
}

/// The inputs of an attempt that granted nothing, kept to avoid repeating it.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) selection: Selection,
    /// When a hold may end.
    pub(super) until_ms: Option<u64>,
    /// The candidates, if better ones can appear without a change of workers or partitions: after a keep-alive, or when a session
    /// that was near its limits has released other records.
    candidates: Option<BTreeMap<Name, Candidate>>,
    /// Upper bound on the bytes that all waiting partitions need. Capacity above this is irrelevant.
    bytes: u64,
}

impl Failure {
    /// Returns whether another attempt may succeed although no worker, partition or policy record has changed.
    pub(super) fn may_end(&self, now_ms: u64) -> bool {
        self.candidates.is_some() || self.is_over(now_ms)
    }

    fn is_over(&self, now_ms: u64) -> bool {
        self.until_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }
}

impl<'a> Attempt<'a> {
    /// Reads the workers of a scope. `owned` counts the partitions of each, and `overdue` sessions get nothing.
    pub(super) fn new(
        state: &'a State,
        selection: Selection,
        waiting: &'a Waiting,
        owned: &BTreeMap<Name, u64>,
        overdue: &BTreeSet<SessionId>,
    ) -> Self {
        let waiting: Vec<_> = waiting.iter().filter(|(name, _)| selection.contains(name)).collect();
        let has_pooled_networks = waiting.iter().any(|(name, _)| is_pooled_network(state, name));

        let mut candidates = BTreeMap::new();
        let mut has_overdue_workers = false;
        for (name, worker) in selection.live_workers(state) {
            let Some(session) = worker.session.filter(|_| worker.state == WorkerState::Active)
            else {
                continue;
            };
            if overdue.contains(&session) {
                has_overdue_workers = true;
                continue;
            }
            let takes_grants =
                set_of(worker).map_or(has_pooled_networks, |set| state.source(&set).is_some());
            let owned = owned.get(&name).copied().unwrap_or(0);
            candidates.insert(name, candidate(state, session, owned, takes_grants));
        }
        Self { state, selection, waiting, candidates, has_overdue_workers }
    }

    /// Returns whether it has the inputs of an attempt that has failed.
    pub(super) fn repeats(&self, failure: &Failure, now_ms: u64) -> bool {
        !failure.is_over(now_ms) && failure.candidates == Some(self.candidates_up_to(failure.bytes))
    }

    /// Returns the grants, of which apply takes the first valid one for each partition.
    ///
    /// # Errors
    /// Fails if there is none.
    pub(super) fn run(
        self,
        views: &mut Followed<ClusterView>,
        scope: &Scope,
        now_ms: u64,
    ) -> Result<Vec<Grant>, Failure> {
        let state = self.state;
        if self.selection.live_workers(state).is_empty() {
            let selection = self.selection;
            return Err(Failure { selection, until_ms: None, candidates: None, bytes: 0 });
        }

        let holds = Holds::within(state, &self.selection, now_ms);
        let mut grants = self.rescues();
        for (_, view) in views.current(state, &[scope.clone()].into()) {
            let wishes = self.waiting.iter().flat_map(|(_, wishes)| *wishes);
            let mut placed = grant_within(view, state, wishes, &self.candidates, &holds);
            if *scope != Scope::Shared {
                // Each worker then learns of its new shards in one message, and reports on them in one write.
                placed.sort_by(|a, b| a.owner.worker.cmp(&b.owner.worker));
            }
            grants.extend(placed);
        }
        grants.extend(self.returns());
        self.keep_networks_whole(&holds, &mut grants);

        if grants.is_empty() { Err(self.into_failure(holds.next_ms)) } else { Ok(grants) }
    }

    fn ids(&self) -> impl Iterator<Item = &PartitionId> {
        self.waiting.iter().flat_map(|(_, wishes)| wishes.keys())
    }

    /// Grants partitions to the draining workers that have their last copies.
    fn rescues(&self) -> Vec<Grant> {
        let state = self.state;
        let mut grants = Vec::new();
        for (network, wishes) in &self.waiting {
            if state.all_in::<Replicas>(network).next().is_some() {
                let rescue = |id: &PartitionId| {
                    Some(Grant { owner: last_copy(state, id)?, partition: id.clone() })
                };
                grants.extend(wishes.keys().filter_map(rescue));
            }
        }
        grants
    }

    /// Grants partitions back to the drained workers that have released them, if no other worker has room any more.
    fn returns(&self) -> Vec<Grant> {
        let state = self.state;
        let workers = self.selection.live_workers(state);
        if workers.iter().all(|(_, worker)| worker.state != WorkerState::Draining) {
            return Vec::new();
        }

        let mut room = None;
        let mut grants = Vec::new();
        for id in self.ids() {
            if policy::of_partition(state, id).is_some_and(|facts| facts.fallback.is_some())
                && let Some(owner) = room.get_or_insert_with(|| Room::of(state)).fallback(id)
            {
                grants.push(Grant { partition: id.clone(), owner });
            }
        }
        grants
    }

    /// Drops the grants of each network with a pool that would get only some of its owners.
    ///
    /// Placement spreads partitions, and so can miss a tight fit that the pool has counted on. If nothing else is to be granted,
    /// such a network is placed in the way that the pool has found.
    fn keep_networks_whole(&self, holds: &Holds, grants: &mut Vec<Grant>) {
        let state = self.state;
        let mut incomplete = Vec::new();
        for (network, wishes) in &self.waiting {
            if !is_pooled_network(state, network) {
                continue;
            }
            let ids: Vec<_> =
                wishes.keys().filter(|id| !holds.held.contains_key(id)).cloned().collect();
            let placed: BTreeSet<&PartitionId> = grants.iter().map(|it| &it.partition).collect();
            if !ids.iter().all(|id| placed.contains(id)) {
                grants.retain(|grant| grant.partition.network != **network);
                incomplete.push(ids);
            }
        }

        let grant = |(partition, worker): (PartitionId, Name)| {
            let session = self.candidates.get(&worker)?.session;
            Some(Grant { partition, owner: Owner { worker, session } })
        };
        let packed = |ids: &Vec<PartitionId>| -> Option<Vec<Grant>> {
            place_together(state, ids)?.into_iter().map(grant).collect()
        };
        if grants.is_empty() {
            grants.extend(incomplete.iter().find_map(packed).unwrap_or_default());
        }
    }

    fn into_failure(self, until_ms: Option<u64>) -> Failure {
        let count: usize = self.waiting.iter().map(|(_, wishes)| wishes.len()).sum();
        let bytes = self.bytes_wanted();
        let is_cramped = |it: &Candidate| it.room < count as u64 || it.bytes_left < bytes;
        let may_improve = self.has_overdue_workers || self.candidates.values().any(is_cramped);
        let candidates = may_improve.then(|| self.candidates_up_to(bytes));
        Failure { selection: self.selection, until_ms, candidates, bytes }
    }

    /// Returns an upper bound on the record bytes of all waiting partitions, for any candidate.
    fn bytes_wanted(&self) -> u64 {
        let longest = self.candidates.iter().max_by_key(|(name, _)| name.as_str().len());
        let Some((worker, candidate)) = longest else { return 0 };
        let owner = Owner { worker: worker.clone(), session: candidate.session };
        let grant = |id: &PartitionId| Grant { partition: id.clone(), owner: owner.clone() };
        self.ids().map(|id| self.state.bytes_of_grant(&grant(id))).fold(0, u64::saturating_add)
    }

    /// Returns the candidates, with their remaining bytes capped at `bytes`.
    fn candidates_up_to(&self, bytes: u64) -> BTreeMap<Name, Candidate> {
        let mut candidates = self.candidates.clone();
        for candidate in candidates.values_mut() {
            candidate.bytes_left = candidate.bytes_left.min(bytes);
        }
        candidates
    }
}

/// Returns what a worker that owns `owned` partitions can still take. With `takes_grants`, each brings an allocation.
fn candidate(state: &State, session: SessionId, owned: u64, takes_grants: bool) -> Candidate {
    let settings = state.settings();
    // A session ends in a single revision, so its records of all kinds are limited.
    let held = state.bound_to(session).map_or(0, |held| held.len() as u64);
    let records_each = 1 + u64::from(takes_grants);
    let room = settings.worker_partitions_max.saturating_sub(owned);
    let room = room.min(settings.session_records_max.saturating_sub(held) / records_each);
    let bytes_left =
        settings.session_record_bytes_max.saturating_sub(state.bytes_bound_to(session));
    Candidate { session, owned, room, bytes_left }
}

/// Returns whether a network's partitions are assigned together, with their grants.
fn is_pooled_network(state: &State, name: &Name) -> bool {
    state.level() >= WITH_NEEDS && changes::pool_of_network(state, name).is_some()
}
