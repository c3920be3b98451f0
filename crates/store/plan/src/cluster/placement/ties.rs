//! The ownership policies as input for placement, and the moves that return partitions to their former owners.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Name, OwnerState, PartitionId, Replicas, SessionId, State, Worker,
    dataflow::definition::Spread,
    internal::{
        policy::{
            FAILED_SESSIONS_MAX, PROBATION_CRASHES, PartitionFacts, Purpose, SUSPECT_CRASHES,
            Standing, active_in, alone, is_served, lifetime, of_partition, of_partitions_in,
            ownership_options, serves_any,
        },
        replicas, status,
    },
    registry::plan::MoveReason,
};

use super::links::Avoided;
use crate::cluster::{
    balancing::rebalance::{Draft, mul_ppm},
    holds::{Cause, Holds},
    view::ClusterView,
};

/// The weight of a suspect that stands out: those are kept apart first.
const PRIME_SUSPICION: usize = 1 << 16;

/// A partition whose task has failed on this many workers is to blame itself, and stays where it is.
const TASK_TRIALS_MAX: usize = 3;

/// The reasons for a partition to avoid a worker. Each outweighs all lesser ones together.
const JUST_RETURNED: usize = 1;
const UNPROVEN: usize = 2;
const CLOSED: usize = 4;
/// From here, a partition that was given back is retried only after a pause.
pub(crate) const LIKELY_TO_FAIL: usize = 8;
const HAS_FAILED: usize = 16;

/// What the policies say about the partitions of a view. Empty for a view that was not built from a state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ties {
    pub(crate) of: BTreeMap<u32, Tie>,
    /// The most partitions that each survivor of a mass loss is granted.
    pub(crate) caps: BTreeMap<u32, u64>,
    /// The workers that have just returned from an outage.
    pub(crate) returners: BTreeSet<u32>,
    /// The workers that get partitions only as a last resort, except the one that is on probation there.
    pub(crate) closed: BTreeSet<u32>,
    /// Those of them that cannot load.
    pub(crate) failing: BTreeSet<u32>,
    /// The workers that take no other partition than the one that is pinned there alone.
    pub(crate) reserved: BTreeMap<u32, PartitionId>,
    /// By worker. Empty unless some partition was given back recently.
    loaders: BTreeMap<u32, Loader>,
    /// The partitions that were given back, and have not been served since. They wander from worker to worker.
    pub(crate) broken: BTreeSet<u32>,
    /// The groups whose members may not share a zone.
    pub(crate) strict: BTreeSet<u32>,
    /// The fleets that expect workers back, and so make no optional moves.
    pub(crate) waiting: BTreeSet<usize>,
    pub(crate) avoided: Avoided,
}

/// What is known of a worker's ability to load.
#[derive(Debug, Clone, Copy)]
struct Loader {
    session: SessionId,
    registered_ms: u64,
    /// Whether it serves any partition.
    serves: bool,
}

/// What the policies say about one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tie {
    /// The workers that it belongs to, strongest claim first.
    pub(crate) claims: Vec<u32>,
    /// Its last owner, if it is unowned and that worker may still have its state in memory.
    pub(crate) keeper: Option<u32>,
    /// Whether it is away from a former owner, which need not exist now.
    pub(crate) is_guest: bool,
    pub(crate) is_pinned: bool,
    /// Whether a move would fail: its owner could not save it, or its standbys keep dying.
    pub(crate) must_stay: bool,
    /// Whether its task fails on its owner, and might not on another worker.
    pub(crate) has_failing_task: bool,
    /// How much it weighs among the suspects of a worker. 0 if it has not been in enough crashes.
    pub(crate) suspicion: usize,
    /// The worker that it is to have to itself.
    pub(crate) probation: Option<u32>,
    /// The workers that could not load or serve it, the latest last, except one that serves it now.
    pub(crate) failed_on: Vec<u32>,
    /// How many owners in a row gave it back, if the last one did and it has no other yet.
    pub(crate) given_back: usize,
    /// When it was last given back, until it has recovered.
    pub(crate) failed_ms: Option<u64>,
    /// If it has failed so often that all other workers are likely to fail too: the newest of those sessions. A later
    /// one may run a fixed release.
    pub(crate) hopeless_until: Option<SessionId>,
    /// Whether its former owner may be about to return from an outage.
    pub(crate) is_orphan: bool,
    pub(crate) held: Option<Cause>,
    /// Its standbys, and whether each is ready.
    pub(crate) standbys: Vec<(u32, bool)>,
    /// Whether it is a new shard whose parent has yet to split.
    pub(crate) has_parent: bool,
    /// The worker on which it or its parent has just split.
    pub(crate) split_on: Option<u32>,
}

impl Ties {
    /// Forgets a partition, whose number the `last` one takes.
    pub(crate) fn swap_remove(&mut self, partition: u32, last: u32) {
        self.of.remove(&partition);
        self.broken.remove(&partition);
        if let Some(tie) = self.of.remove(&last) {
            self.of.insert(partition, tie);
        }
        if self.broken.remove(&last) {
            self.broken.insert(partition);
        }
    }
}

impl ClusterView {
    /// Replaces what the view knows of the policies.
    pub(crate) fn tie(&mut self, state: &State, holds: &Holds) {
        let networks = self.network_names();
        let facts = networks.iter().flat_map(|name| of_partitions_in(state, name, |_| true));
        self.tie_records(state, holds, facts);
        self.tie_replicas(state, networks.iter().flat_map(|name| state.all_in::<Replicas>(name)));
    }

    /// Like `tie`, but only for what affects grants: the unowned partitions, and the suspects that they avoid.
    pub(crate) fn tie_unowned(&mut self, state: &State, holds: &Holds) {
        let networks = self.network_names();
        let active = networks.iter().flat_map(|name| active_in(state, name));
        let suspects = active.filter(|(_, it)| it.crashes >= SUSPECT_CRASHES);
        let ids = self.unplaced_ids().chain(suspects.map(|(id, _)| id.clone())).collect();
        self.tie_only(state, holds, &ids);
    }

    /// Like `tie`, but only for the partitions whose ties can cause a move: those that are unowned, in trouble, or claimed.
    pub(crate) fn tie_movers(&mut self, state: &State, holds: &Holds) {
        let is_active =
            |name: &Name| self.worker(name).is_some_and(|worker| self.is_active(worker));
        let is_claimed = |facts: &PartitionFacts| {
            facts.pinned.is_some() || facts.former.iter().any(|former| is_active(&former.worker))
        };
        let networks = self.network_names();
        let claimed = networks.iter().flat_map(|name| of_partitions_in(state, name, is_claimed));
        let active = networks.iter().flat_map(|name| active_in(state, name));
        let troubled = active.map(|(id, _)| id.clone());
        let ids = self.unplaced_ids().chain(troubled).chain(claimed.map(|(id, _)| id)).collect();
        self.tie_only(state, holds, &ids);
    }

    /// Like `tie`, but only for these partitions.
    pub(crate) fn tie_only(&mut self, state: &State, holds: &Holds, ids: &BTreeSet<PartitionId>) {
        let facts = |id: &PartitionId| Some((id.clone(), of_partition(state, id)?));
        self.tie_records(state, holds, ids.iter().filter_map(facts));
        let copies = |id: &PartitionId| Some((id.clone(), replicas::of_partition(state, id)?));
        self.tie_replicas(state, ids.iter().filter_map(copies));
    }

    fn unplaced_ids(&self) -> impl Iterator<Item = PartitionId> {
        self.sums.unplaced.iter().map(|partition| self.partitions[*partition as usize].id.clone())
    }

    fn tie_replicas<'a>(
        &mut self,
        state: &State,
        records: impl IntoIterator<Item = (PartitionId, &'a Replicas)>,
    ) {
        for (id, record) in records {
            let Some(partition) = self.partition(&id) else { continue };
            // A target that has restarted since the release, or was named after it, has no copy.
            let cold = record.target.iter().filter(|name| {
                record.standbys.iter().all(|it| it.worker != **name)
                    && state.worker(name).is_some_and(|it| replicas::keeps_standbys(state, it))
            });
            let standbys = record
                .standbys
                .iter()
                .map(|it| (&it.worker, it.is_ready))
                .chain(cold.map(|it| (it, false)));
            let standbys = standbys
                .filter_map(|(name, is_ready)| Some((self.worker(name)?, is_ready)))
                .collect();
            let tie = self.ties.of.entry(partition).or_default();
            (tie.standbys, tie.has_parent) = (standbys, record.parent.is_some());
        }
    }

    fn tie_records<'a>(
        &mut self,
        state: &State,
        holds: &Holds,
        records: impl IntoIterator<Item = (PartitionId, &'a PartitionFacts)>,
    ) {
        let mut ties = Ties { avoided: Avoided::new(self, &holds.links), ..Ties::default() };
        let mut awaited = BTreeMap::new();
        for (id, record) in records {
            let Some(partition) = self.partition(&id) else { continue };
            let tie = self.tie_of(state, holds, &id, record);
            if tie.held.is_some_and(|cause| !matches!(cause, Cause::CrashLoop | Cause::Failed)) {
                awaited.insert(&self.partitions[partition as usize].requires, partition);
            }
            if record.failures.count > 0 && !is_served(state, &id) {
                ties.broken.insert(partition);
            }
            ties.of.insert(partition, tie);
        }
        for partition in awaited.into_values() {
            let can_run = |it: &u32| self.is_active(*it) && self.lacks(partition, *it).is_none();
            ties.waiting
                .extend(self.worker_numbers().find(can_run).map(|it| self.fleets[it as usize]));
        }
        ties.caps =
            holds.caps.iter().filter_map(|(name, cap)| Some((self.worker(name)?, *cap))).collect();
        ties.returners = holds.returners.iter().filter_map(|it| self.worker(it)).collect();
        ties.closed = holds.closed.iter().filter_map(|it| self.worker(it)).collect();
        ties.failing = holds.failing.iter().filter_map(|it| self.worker(it)).collect();
        if ties.of.values().any(|it| it.failed_ms.is_some()) {
            let loader = |it: u32| Some((it, loader(state, &self.workers[it as usize].name)?));
            ties.loaders = self.worker_numbers().filter_map(loader).collect();
        }
        for (network, groups) in self.groups.hard_by_network() {
            if ownership_options(state, network).spread == Spread::Required {
                ties.strict.extend(groups);
            }
        }
        self.ties = ties;
        self.tie_reserved(state);
    }

    /// Reads only which workers are reserved for one partition. That is all that fair shares need of the policies.
    pub fn tie_reserved(&mut self, state: &State) {
        self.ties.reserved =
            alone(state).filter_map(|(name, id)| Some((self.worker(name)?, id.clone()))).collect();
    }

    fn tie_of(
        &self,
        state: &State,
        holds: &Holds,
        id: &PartitionId,
        record: &PartitionFacts,
    ) -> Tie {
        let is_pinned = record.pinned.is_some();
        let has_affinity = !is_pinned && record.crashes < PROBATION_CRASHES;
        let former = record.former.iter().map(|it| &it.worker).filter(|_| has_affinity);
        let probation = holds.probation.get(id);
        let claims = probation.into_iter().chain(&record.pinned).chain(former);
        let (sessions, failures) = (&record.failures.sessions, record.failures.count as usize);
        let is = |wanted| status::of_partition(state, id).is_some_and(|it| it.state == wanted);
        let given_back = if failures > 0 && is(OwnerState::Failed) { failures } else { 0 };
        let is_hopeless = given_back >= FAILED_SESSIONS_MAX;
        let owner = || Some(state.partition(id)?.owner.as_ref()?.session);
        let failed_on =
            sessions.iter().filter(|it| Some(**it) != owner() || !is(OwnerState::Serving));
        let failed_on = failed_on.filter_map(|it| state.bound_to(*it));
        let failed_on = failed_on.flatten().filter_map(Key::id::<Worker>);
        let split = record.handoff_in_progress().filter(|it| it.purpose == Purpose::Split);
        Tie {
            claims: claims.filter_map(|name| self.worker(name)).collect(),
            keeper: record
                .keeper()
                .filter(|_| has_affinity && owner().is_none())
                .and_then(|name| self.worker(name)),
            is_guest: !record.former.is_empty(),
            is_pinned,
            must_stay: record.failures.is_unsaved
                || holds.without_standbys.contains_key(id) && probation.is_none(),
            has_failing_task: record.failures.is_task_failing
                && record.moving_ms.is_none()
                && sessions.len() < TASK_TRIALS_MAX
                && owner().is_some_and(|owner| sessions.contains(&owner)),
            split_on: split.filter(|_| !is_pinned).and_then(|it| self.worker(it.from.as_ref()?)),
            suspicion: match record.evidence.standing {
                Standing::Unremarkable => usize::from(record.crashes >= SUSPECT_CRASHES),
                Standing::Shared | Standing::Sole => PRIME_SUSPICION,
            },
            probation: probation.and_then(|name| self.worker(name)),
            failed_on: failed_on.filter_map(|name| self.worker(&name)).collect(),
            given_back,
            failed_ms: (failures > 0).then_some(record.failures.last_ms),
            hopeless_until: sessions.iter().copied().max().filter(|_| is_hopeless),
            is_orphan: holds.orphans.contains(id),
            held: holds.held.get(id).map(|it| it.cause),
            ..Tie::default()
        }
    }

    /// Returns the weight of a suspect.
    pub(crate) fn suspicion(&self, partition: u32) -> Option<usize> {
        self.ties.of.get(&partition).map(|tie| tie.suspicion).filter(|it| *it > 0)
    }

    /// Returns how much a partition should stay away from a worker: 0 if not at all, and most if it has just failed there.
    pub(crate) fn aversion(&self, partition: u32, worker: u32) -> usize {
        // A move that was accepted is completed: an operator may have named the worker.
        let target = || self.partitions[partition as usize].wish.as_ref()?.target.as_ref();
        let is_closed = self.ties.closed.contains(&worker)
            && target() != Some(&self.workers[worker as usize].name);
        let Some(tie) = self.ties.of.get(&partition) else {
            return CLOSED * usize::from(is_closed);
        };
        let failures = tie.failed_on.iter().position(|it| *it == worker).map_or(0, |at| at + 1);
        let is_own = tie.probation == Some(worker);
        let loader = self.ties.loaders.get(&worker);
        // A worker that is newer than the failure may run a fixed release. It must keep the rank with which a move to it was
        // planned when the partition is released, or the move would be repeated.
        let is_unproven = |it: &Loader| {
            let home = self.partitions[partition as usize].worker.as_ref();
            let was_there = tie.failed_ms.is_some_and(|at_ms| it.registered_ms <= at_ms);
            let is_home = home == Some(&self.workers[worker as usize].name);
            !it.serves
                && !tie.standbys.contains(&(worker, true))
                && (tie.given_back > 0 || was_there && !is_home)
        };
        let is_hopeless = |Loader { session, .. }: &Loader| {
            // Failures on workers that serve nothing say little about the partition, until it could have tried them all.
            let serves = |it: &u32| self.ties.loaders.get(it).is_some_and(|it| it.serves);
            let is_to_blame = tie.failed_on.iter().any(serves)
                || tie.given_back >= FAILED_SESSIONS_MAX + 2 * self.workers.len();
            let is_failing = self.ties.failing.contains(&worker);
            tie.hopeless_until.is_some_and(|it| is_failing || is_to_blame && *session <= it)
        };
        let reasons = [
            (JUST_RETURNED, !is_own && tie.is_orphan && self.ties.returners.contains(&worker)),
            (UNPROVEN, !is_own && loader.is_some_and(is_unproven)),
            (CLOSED, !is_own && is_closed),
            (LIKELY_TO_FAIL, loader.is_some_and(is_hopeless)),
        ];
        let weights = reasons.into_iter().filter_map(|(weight, applies)| applies.then_some(weight));
        HAS_FAILED * failures + weights.sum::<usize>()
    }

    /// Returns whether a partition has a tie for which `test` holds.
    pub(crate) fn is_tied(&self, partition: u32, test: impl FnOnce(&Tie) -> bool) -> bool {
        self.ties.of.get(&partition).is_some_and(test)
    }
}

fn loader(state: &State, worker: &Name) -> Option<Loader> {
    let serves = serves_any(state, worker);
    let (session, registered_ms) =
        (state.worker(worker)?.session?, lifetime(state, worker).registered_ms);
    Some(Loader { session, registered_ms, serves })
}

impl Draft<'_> {
    /// Moves the partitions whose tasks fail, if a worker fits that has not failed. Cooldowns and budgets do not apply: the gate
    /// paces these moves.
    pub(crate) fn move_failing_tasks(&mut self) {
        let view = self.usage.view;
        for (&partition, tie) in &view.ties.of {
            let may_move = !self.moved[partition as usize] && !tie.must_stay && !tie.is_pinned;
            if tie.has_failing_task
                && may_move
                && let Some(to) = self.choose(partition)
                && view.aversion(partition, to) == 0
            {
                self.shift(partition, to, MoveReason::Balance);
            }
        }
    }

    /// Returns partitions to those of the `takers` that have a claim, up to their share. A pin or probation needs no share. Cooldowns and
    /// budgets do not apply: a grant settles the claim, so each is used once.
    pub(crate) fn return_home(&mut self, takers: impl Fn(u32) -> bool) {
        let (view, mut fair) = (self.usage.view, None);
        for (&partition, tie) in &view.ties.of {
            let may_move = !self.moved[partition as usize] && !tie.must_stay;
            let Some(from) = self.usage.of(partition).filter(|_| may_move) else { continue };
            let stronger = tie.claims.iter().copied().take_while(|claim| *claim != from);
            let mut is_wanted = |to: u32| {
                let fair = fair.get_or_insert_with(|| self.fair_by_fleet());
                let fair = fair.get(&view.fleets[to as usize]).copied().unwrap_or(0);
                let ceiling = mul_ppm(fair, 1_000_000 + u64::from(self.policy.tolerance.above_ppm));
                let usage = &self.usage;
                // Beyond this, balancing would undo the move and so make room for the next claim.
                let has_room = usage.load_with(to, partition) <= ceiling.max(usage.load(from));
                let is_bound = tie.is_pinned || tie.probation == Some(to);
                (is_bound || (has_room && !usage.crowds_at_home(partition, from, to)))
                    && view.aversion(partition, to) == 0
                    && usage.fits(partition, to)
            };
            // A weaker claim is tried at once, or it would cause a move when the stronger one lapses.
            let found =
                stronger.filter(|it| view.is_active(*it) && takers(*it)).find(|it| is_wanted(*it));
            if let Some(to) = found {
                self.shift(partition, to, MoveReason::Balance);
            }
        }
    }
}
