//! Plans the moves from the current placement to the desired one.
//!
//! ```text
//! mandatory: unowned and evacuated -> labels -> reserved workers -> anti-affinity -> overload
//! optional:  tasks -> return -> links -> spread -> balance -> traffic
//! ```
//!
//! Each phase makes one move at a time, and each move respects the workers' capacities, so every
//! prefix of the plan does too. A partition moves at most once. The policy bounds the optional
//! ("worthwhile") moves.
//!
//! A mandatory move examines the partition's neighbors and a few workers, and more workers only if
//! none of those is suitable. It costs almost nothing if a similar search has already failed. Ties
//! go to the lower index.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Name, WorkerState,
    registry::plan::{EvacuationCause, Move, MoveReason, Plan},
};

use super::{balance, budget::Budget, detour::detour, traffic};
use crate::cluster::{
    explanations::rejected,
    holds::Cause,
    moves::order,
    placement::{
        links::Cuts,
        no_fit::NoFitCache,
        rank::Rank,
        spread::Crowding,
        ties::{LIKELY_TO_FAIL, Tie},
        usage::Usage,
    },
    policy::{BalancePolicy, MoveScope},
    view::{ClusterView, Wish, basis, label_index::LabelIndex, paged::Paged},
};

/// Number of least loaded workers that are considered for each partition, in addition to those that
/// host its neighbors.
const LEAST_LOADED: usize = 16;

/// Minimum number of eligible workers to try when all are above the ceiling.
const TRIED: usize = 64;
/// Maximum number of workers to visit for a better load, once one fits.
const VISITED_MAX: usize = 1_024;
/// A label that at most this many workers have is rare: sorting them is cheaper than skipping the others.
const RARE_MAX: usize = 256;
/// Maximum number of required label sets for which the matching workers are indexed.
const COMBINATIONS: usize = 16;

/// Workers, ordered by load and then by number of partitions.
type ByLoad = BTreeSet<(u64, usize, u32)>;

/// Plans the placement of partitions: mandatory moves first, then optional ones as far as the
/// policy allows. A balanced cluster yields a plan without moves.
#[must_use]
pub fn rebalance(view: &ClusterView, policy: &BalancePolicy) -> Plan {
    rebalance_with(view, policy, &[]).0
}

/// Like [`rebalance`], with moves in flight to these workers. Also returns whether they use up some fleet's budget.
pub(crate) fn rebalance_with(
    view: &ClusterView,
    policy: &BalancePolicy,
    in_flight: &[u32],
) -> (Plan, bool) {
    let mut draft = Draft::new(view, *policy);
    let before = draft.usage.standing();
    draft.place_unowned();
    if policy.moves != MoveScope::Grants {
        draft.repair_labels();
        draft.vacate_reserved();
        draft.repair_anti_affinity();
        draft.repair_overload();
        draft.retry_unplaced();
    }
    let mut is_out_of_budget = false;
    if policy.moves == MoveScope::Worthwhile {
        draft.move_failing_tasks();
        draft.return_home(|_| true);
        is_out_of_budget = draft.open_budgets(in_flight);
        detour(&mut draft);
        draft.spread(|_| true);
        balance::balance(&mut draft);
        let all = if draft.moves.is_empty() { before.traffic } else { draft.usage.all_traffic() };
        traffic::colocate(&mut draft, all);
        draft.retry_unplaced();
    }
    let moved = (!draft.moves.is_empty()).then(|| draft.usage.standing());
    let after = moved.unwrap_or_else(|| before.clone());
    let rejected = rejected::rejected(&draft);
    let moves = draft.moves;
    let basis = basis::basis(view, &moves);
    let waves = order::waves(view, moves);
    (Plan { basis, before, after, waves, rejected }, is_out_of_budget)
}

/// One planned move, by partition and worker index.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub(crate) partition: u32,
    pub(crate) from: Option<u32>,
    pub(crate) to: u32,
    pub(crate) reason: MoveReason,
    pub(crate) gain: i64,
    pub(crate) cost: i64,
}

/// The rank of a worker as an owner, with its tie-breaks. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    rank: Rank,
    crowding: Crowding,
    cost: Cost,
}

/// What decides between workers that are equally safe for a partition. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// How far its load would be above the ceiling.
    over: u64,
    /// The load of the network's other unconnected partitions there.
    kin: u64,
    traffic: i64,
    load: u64,
    partitions: usize,
    worker: u32,
}

/// A plan under construction.
#[derive(Debug, Clone)]
pub(crate) struct Draft<'a> {
    pub(crate) usage: Usage<'a>,
    pub(crate) policy: BalancePolicy,
    pub(crate) moves: Vec<Step>,
    pub(crate) moved: Paged<bool>,
    /// The anti-affinity groups of which a member leaves its worker.
    pub(crate) moved_groups: BTreeSet<u32>,
    /// The total usage of all partitions, by resource.
    pub(crate) totals: Vec<u128>,
    /// The fair share: the load that every worker should have. No move changes it.
    pub(crate) fair: u64,
    /// The highest acceptable load: the fair share plus the tolerance.
    pub(crate) ceiling: u64,
    /// The active workers, except the reserved ones.
    by_load: ByLoad,
    /// The active workers that match a set of required labels, for up to `COMBINATIONS` sets.
    by_labels: BTreeMap<&'a BTreeMap<String, String>, ByLoad>,
    /// Built once there are more sets than that.
    label_index: Option<Arc<LabelIndex<'a>>>,
    /// The partitions that need a worker but have fit nowhere so far.
    pub(crate) unplaced: Vec<(u32, MoveReason)>,
    is_unplaced: Paged<bool>,
    no_fit: NoFitCache<'a>,
    /// By fleet. `None` means that optional moves are unlimited.
    pub(crate) budgets: Option<BTreeMap<usize, Budget>>,
    /// The workers that are to get exactly their share.
    pub(crate) joiners: BTreeSet<u32>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(view: &'a ClusterView, policy: BalancePolicy) -> Self {
        let usage = Usage::new(view);
        let takers = view.worker_numbers().filter(|worker| view.is_shared(*worker));
        let by_load = takers.map(|worker| by_load(&usage, worker)).collect();
        let fair = usage.fair();
        let ceiling = mul_ppm(fair, 1_000_000 + u64::from(policy.tolerance.above_ppm));
        Self {
            policy,
            moves: Vec::new(),
            moved: Paged::filled(false, view.partitions.len()),
            moved_groups: BTreeSet::new(),
            totals: usage.totals(),
            fair,
            ceiling,
            by_load,
            by_labels: BTreeMap::new(),
            label_index: None,
            unplaced: Vec::new(),
            is_unplaced: Paged::filled(false, view.partitions.len()),
            no_fit: NoFitCache::default(),
            budgets: None,
            joiners: BTreeSet::new(),
            usage,
        }
    }

    /// Adds a move to the draft and applies it to the usage and the indexes.
    pub(crate) fn shift(&mut self, partition: u32, to: u32, reason: MoveReason) {
        let from = self.usage.of(partition);
        let gain = from.map_or(0, |from| {
            let (now, then) =
                (self.usage.traffic(partition, from), self.usage.traffic(partition, to));
            now.saturating_sub(then)
        });
        let size = from.map_or(0, |_| self.usage.size(partition, &self.totals));
        let cost = i64::try_from(size).unwrap_or(i64::MAX);
        let workers = || from.into_iter().chain([to]).filter(|it| self.usage.view.is_active(*it));
        let before: Vec<_> = workers().map(|worker| by_load(&self.usage, worker)).collect();
        self.usage.shift(partition, to);
        if from.is_some_and(|from| self.usage.view.is_active(from)) {
            self.no_fit.clear();
        }
        for old in before {
            for set in self.by_labels.values_mut().chain([&mut self.by_load]) {
                if set.remove(&old) {
                    set.insert(by_load(&self.usage, old.2));
                }
            }
        }
        self.moved[partition as usize] = true;
        self.moved_groups.extend(self.usage.view.groups.hard(partition).filter(|_| from.is_some()));
        self.moves.push(Step { partition, from, to, reason, gain, cost });
    }

    /// Returns the active workers that are not reserved, least loaded first.
    pub(crate) fn by_load(&self) -> impl DoubleEndedIterator<Item = u32> {
        self.by_load.iter().map(|(.., worker)| *worker)
    }

    /// Returns the active workers of each fleet.
    pub(crate) fn fleets(&self) -> BTreeMap<usize, Vec<u32>> {
        let mut fleets: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
        let fleet = |worker: u32| self.usage.view.fleets[worker as usize];
        self.by_load().for_each(|worker| fleets.entry(fleet(worker)).or_default().push(worker));
        fleets
    }

    /// Returns the fair share of each fleet.
    pub(crate) fn fair_by_fleet(&self) -> BTreeMap<usize, u64> {
        self.fleets()
            .into_iter()
            .map(|(fleet, workers)| (fleet, self.usage.fair_among(&workers)))
            .collect()
    }

    /// Runs a step once for each fleet, as if its workers were the only ones.
    pub(crate) fn for_each_fleet(&mut self, mut step: impl FnMut(&mut Self)) {
        let fleets = self.fleets();
        if fleets.len() == 1 {
            return step(self);
        }
        let whole = (self.fair, self.ceiling);
        let mut all = ByLoad::new();
        for workers in fleets.values() {
            self.by_load = workers.iter().map(|worker| by_load(&self.usage, *worker)).collect();
            self.fair = self.usage.fair_among(workers);
            self.ceiling =
                mul_ppm(self.fair, 1_000_000 + u64::from(self.policy.tolerance.above_ppm));
            step(self);
            all.extend(&self.by_load);
        }
        ((self.fair, self.ceiling), self.by_load) = (whole, all);
    }

    /// Chooses a worker for a partition: its preferred target, a standby or a former owner if it fits there, or else the best
    /// one.
    pub(crate) fn choose(&mut self, partition: u32) -> Option<u32> {
        if self.no_fit.has(&self.usage, partition) {
            return None;
        }
        self.index_labels(partition);
        let view = self.usage.view;
        let none = Wish::default();
        let Wish { target, avoid } =
            view.partitions[partition as usize].wish.as_deref().unwrap_or(&none);
        let number = |name: &Option<Name>| name.as_ref().and_then(|name| view.worker(name));
        let tie = view.ties.of.get(&partition);
        let probation = tie.and_then(|it| it.probation);
        let avoid = number(avoid).filter(|_| tie.is_none_or(|it| it.split_on.is_none()));
        let is_pinned = tie.is_some_and(|it| it.is_pinned);
        let is_reachable =
            |it: &u32| is_pinned || self.usage.cuts(partition, *it) == Cuts::default();
        let claims = tie.into_iter().flat_map(|it| &it.claims).copied().filter(is_reachable);
        let (target, mut standbys) =
            (number(target), tie.map(|it| it.standbys.clone()).unwrap_or_default());
        standbys.sort_by_key(|(worker, _)| {
            (self.usage.rank(partition, *worker), self.usage.load(*worker))
        });
        let which = |is_ready| standbys.iter().filter(move |it| it.1 == is_ready).map(|it| it.0);
        let settled = target.filter(|it| !standbys.contains(&(*it, false)));
        let keeper = tie.and_then(|it| it.keeper).filter(|_| which(true).next().is_none());
        let preferred =
            probation.into_iter().chain(keeper).chain(settled).chain(which(true)).chain(target);
        let preferred = preferred.chain(self.parents_worker(partition));
        let behind = which(false).filter(|it| self.usage.rank(partition, *it).is_sound());
        let preferred = preferred.chain(claims.chain(behind).filter(|it| Some(*it) != avoid));
        let mut preferred = preferred.filter(|it| view.aversion(partition, *it) == 0);
        let fits = |worker: &u32| {
            self.usage.of(partition) != Some(*worker) && self.usage.fits(partition, *worker)
        };
        let place = preferred.find(fits).or_else(|| self.best(partition, avoid));
        let places = place.into_iter().chain(avoid.filter(fits));
        let place = places.min_by_key(|it| view.aversion(partition, *it));
        if place.is_none() {
            let workers = self.with_rare_label(partition);
            let workers = workers.unwrap_or_else(|| view.worker_numbers().collect());
            self.no_fit.add(&self.usage, partition, workers);
        }
        place
    }

    /// Indexes the workers that have a partition's required labels, if the index has space.
    fn index_labels(&mut self, partition: u32) {
        let view = self.usage.view;
        let requires = &*view.partitions[partition as usize].requires;
        let known = requires.is_empty() || self.by_labels.contains_key(requires);
        if !known && self.by_labels.len() < COMBINATIONS {
            let have = self.by_load.iter().filter(|it| view.lacks(partition, it.2).is_none());
            self.by_labels.insert(requires, have.copied().collect());
        } else if !known && self.label_index.is_none() && view.workers.len() > RARE_MAX {
            self.label_index = Some(Arc::new(LabelIndex::of(&view.workers)));
        }
    }

    /// Returns the workers that have a rare label of a partition, if it requires one and labels are indexed.
    fn with_rare_label(&self, partition: u32) -> Option<Vec<u32>> {
        let requires = &self.usage.view.partitions[partition as usize].requires;
        let workers = self.label_index.as_ref()?.candidates(requires);
        (workers.size_hint().0 <= RARE_MAX).then(|| workers.collect())
    }

    /// Returns the worker with the best [`Score`] for a partition, excluding `avoid`.
    fn best(&self, partition: u32, avoid: Option<u32>) -> Option<u32> {
        let home = self.usage.of(partition);
        let may = |worker: &u32| avoid != Some(*worker) && home != Some(*worker);
        let requires = &*self.usage.view.partitions[partition as usize].requires;
        let indexed = self.by_labels.get(requires);
        let rare = if indexed.is_none() { self.with_rare_label(partition) } else { None };
        let rare: Option<ByLoad> =
            rare.map(|it| it.into_iter().map(|it| by_load(&self.usage, it)).collect());
        let by_load = indexed.or(rare.as_ref()).unwrap_or(&self.by_load);
        let least_loaded = by_load.iter().take(LEAST_LOADED).map(|(.., worker)| *worker);
        let likely = self
            .usage
            .near(partition)
            .into_iter()
            .chain(least_loaded)
            .chain(self.own_worker(partition));
        let mut best = self.best_of(partition, likely.filter(may));
        let is_crowded = |score: &Score| self.usage.is_crowded(partition, score.crowding);
        if let Some(score) = best.filter(|it| it.cost.over == 0 && !is_crowded(it)) {
            return Some(score.cost.worker);
        }
        let mut tried = 0;
        for (visited, (load, _, worker)) in by_load.iter().filter(|it| may(&it.2)).enumerate() {
            // Adding a partition only raises a worker's load, and later workers are at least as
            // loaded.
            let is_worse = best.is_some_and(|it| load.saturating_sub(self.ceiling) > it.cost.over);
            let is_crowded = best.as_ref().is_some_and(is_crowded);
            let is_enough =
                *load > self.ceiling && tried >= TRIED || best.is_some() && visited >= VISITED_MAX;
            if !is_crowded && (is_worse || is_enough) {
                break;
            }
            let score = self.score(partition, *worker);
            tried += usize::from(score.is_some());
            best = best.into_iter().chain(score).min();
        }
        best.map(|score| score.cost.worker)
    }

    /// Returns the worker that is reserved for a partition.
    fn own_worker(&self, partition: u32) -> Option<u32> {
        let view = self.usage.view;
        let mut reserved = view.ties.reserved.keys().copied();
        reserved.find(|worker| view.reserved_against(partition, *worker).is_none())
    }

    /// Returns the best score among `workers`, and computes only as much of the others as rules them out.
    fn best_of(&self, partition: u32, workers: impl Iterator<Item = u32>) -> Option<Score> {
        let has_standbys = self.usage.view.is_tied(partition, |it| !it.standbys.is_empty());
        let is_safest =
            |it: &&Score| !has_standbys && it.rank.is_sound() && it.crowding == Crowding::default();
        let costs_more = |worker: u32, best: &Cost| {
            let traffic_decides = best.over == 0 && best.kin == 0;
            traffic_decides && self.usage.traffic(partition, worker) > best.traffic
                || self.cost(partition, worker) >= *best
        };

        let mut best: Option<Score> = None;
        for worker in workers {
            if best.as_ref().filter(is_safest).is_some_and(|it| costs_more(worker, &it.cost)) {
                continue;
            }
            best = best.into_iter().chain(self.score(partition, worker)).min();
        }
        best
    }

    /// Returns a worker's score for a partition, or `None` if the partition does not fit.
    fn score(&self, partition: u32, worker: u32) -> Option<Score> {
        self.usage.fits(partition, worker).then(|| Score {
            rank: self.usage.rank(partition, worker),
            crowding: self.usage.crowding(partition, worker),
            cost: self.cost(partition, worker),
        })
    }

    fn cost(&self, partition: u32, worker: u32) -> Cost {
        let usage = &self.usage;
        let load = usage.load_with(worker, partition);
        let kin = match usage.view.network_of_unconnected(partition) {
            None => 0,
            // Spreading a network must not fill some workers at the expense of others.
            Some(_) if load > self.fair => u64::MAX,
            Some(_) => (load - usage.load(worker))
                .max(1)
                .saturating_mul(usage.kin(partition, worker).into()),
        };
        Cost {
            over: load.saturating_sub(self.ceiling),
            kin,
            traffic: usage.traffic(partition, worker),
            load,
            partitions: usage.members(worker).len(),
            worker,
        }
    }

    /// Places the unowned partitions and those of draining or down workers, largest first.
    pub(crate) fn place_unowned(&mut self) {
        let view = self.usage.view;
        let closed = view.worker_numbers().filter(|worker| !view.is_active(*worker));
        let unsure =
            closed.flat_map(|worker| self.usage.members(worker)).chain(&view.sums.unplaced);
        let pending = unsure.copied().filter_map(|it| Some((it, self.needs_worker(it)?)));
        let held = |partition| view.ties.of.get(&partition).and_then(|tie| tie.held);
        let is_withheld = |tie: &Tie| {
            tie.has_parent
                || matches!(tie.held, Some(Cause::RestartGrace | Cause::CrashLoop | Cause::Outage))
        };
        let pending = pending.filter(|(it, _)| !view.is_tied(*it, is_withheld));
        let is_capped = |it| held(it) == Some(Cause::MassLoss);
        let grants = self.policy.moves == MoveScope::Grants;
        let pending = pending.filter(|(_, why)| !grants || *why == MoveReason::Place);
        let sized = pending.map(|(it, why)| (self.usage.size(it, &self.totals), it, why));
        let mut pending: Vec<_> = sized.collect();
        pending.sort_by(|a, b| (b.0, a.1).cmp(&(a.0, b.1)));
        // Evacuated partitions go before unowned ones, and those with a claim before the rest. Capped ones go last, so
        // that their misses in `no_fit` affect no others.
        let is_claimed =
            |it| view.is_tied(it, |tie| tie.claims.iter().any(|it| view.is_active(*it)));
        // Of a set, those that need the most of a worker go first, or the others could take the only room that suits them.
        let demands = |it: u32| {
            view.is_of_set(it)
                .then(|| (view.partitions[it as usize].requires.len(), view.needs(it)))
        };
        pending.sort_by_cached_key(|(_, it, why)| {
            (
                *why == MoveReason::Place,
                is_capped(*it),
                !is_claimed(*it),
                Reverse(view.suspicion(*it)),
                demands(*it).map(Reverse),
            )
        });
        for (_, partition, why) in pending {
            self.place(partition, why);
        }
    }

    /// Moves a partition to the best worker, or queues it for a retry if it fits nowhere.
    pub(crate) fn place(&mut self, partition: u32, why: MoveReason) {
        let view = self.usage.view;
        let waits = |to: &u32| {
            let has_failed = |tie: &Tie| tie.held == Some(Cause::Failed);
            view.is_tied(partition, has_failed) && view.aversion(partition, *to) >= LIKELY_TO_FAIL
        };
        match self.choose(partition).filter(|to| !waits(to)) {
            Some(to) => self.shift(partition, to, why),
            None => {
                self.is_unplaced[partition as usize] = true;
                self.unplaced.push((partition, why));
            }
        }
    }

    /// Returns whether a partition is eligible for an optional move.
    pub(crate) fn is_movable(&self, partition: u32) -> bool {
        let at = partition as usize;
        let view = self.usage.view;
        !self.moved[at]
            && !self.is_unplaced[at]
            && !view.partitions[at].rests
            && !view.ties.broken.contains(&partition)
            && !view
                .is_tied(partition, |tie| tie.is_pinned || tie.must_stay || tie.probation.is_some())
    }

    /// Returns whether a partition needs a worker but has fit nowhere so far.
    pub(crate) fn is_unplaced(&self, partition: u32) -> bool {
        self.is_unplaced[partition as usize]
    }

    /// Retries the unplaced partitions, since later moves may have freed capacity. Repeats while
    /// that makes progress.
    fn retry_unplaced(&mut self) {
        let mut before = usize::MAX;
        while self.unplaced.len() < before {
            before = self.unplaced.len();
            for (partition, why) in std::mem::take(&mut self.unplaced) {
                // The partition may have moved off an overloaded worker since, or the other member
                // of its group may have left.
                let at = partition as usize;
                let shares = !matches!(why, MoveReason::AntiAffinity { .. })
                    || self.shares(partition).is_some();
                if !self.moved[at] && shares {
                    self.place(partition, why);
                } else {
                    self.is_unplaced[at] = false;
                }
            }
        }
    }

    /// Returns why a partition needs a new worker, or `None` if it can stay.
    fn needs_worker(&self, partition: u32) -> Option<MoveReason> {
        let view = self.usage.view;
        match self.usage.of(partition) {
            Some(worker) => match view.workers[worker as usize].state {
                WorkerState::Draining => Some(MoveReason::Evacuate(EvacuationCause::Draining)),
                WorkerState::Down => Some(MoveReason::Evacuate(EvacuationCause::Down)),
                _ => None,
            },
            // The partition's worker no longer exists.
            None if view.partitions[partition as usize].worker.is_some() => {
                Some(MoveReason::Evacuate(EvacuationCause::Down))
            }
            None => Some(MoveReason::Place),
        }
    }
}

fn by_load(usage: &Usage<'_>, worker: u32) -> (u64, usize, u32) {
    (usage.load(worker), usage.members(worker).len(), worker)
}

/// Returns `ppm` parts per million of `load`.
pub(crate) fn mul_ppm(load: u64, ppm: u64) -> u64 {
    let product = u128::from(load) * u128::from(ppm) / 1_000_000;
    u64::try_from(product).unwrap_or(u64::MAX)
}

/// Converts a step to a `Move`, leaving `waits_for` empty.
pub(crate) fn to_move(view: &ClusterView, step: &Step) -> Move {
    let name = |worker: u32| view.workers[worker as usize].name.clone();
    let partition = &view.partitions[step.partition as usize];
    Move {
        partition: partition.id.clone(),
        from: partition.worker.clone(),
        to: name(step.to),
        reason: step.reason.clone(),
        gain: step.gain,
        cost: step.cost,
        waits_for: Vec::new(),
    }
}
