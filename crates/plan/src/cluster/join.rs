//! The moves that give workers that joined their share, all in one plan.
//!
//! ```text
//! State -> one view per fleet with a joiner -> joiners take their own, then up to their share -> joiners give back any excess
//! ```
//!
//! Invariants: every move has a joiner at one end and settles a claim, spreads a group or lowers the larger of two loads, so planning
//! again converges. Partitions that are being moved count at their target, and those without an owner count where
//! they would be granted. Cooldowns and move budgets do not apply.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use quorate_core::{
    Name, PartitionId, State, WorkerState,
    plan::{Move, MoveReason},
};

use super::{
    balance::{CandidateCache, between},
    fleets::Fleets,
    from_state,
    holds::Holds,
    order,
    policy::BalancePolicy,
    rebalance::{Draft, mul_ppm},
    view::{ClusterError, ClusterView, CountedAt, PartitionSpec, Traffic, WorkerSpec},
};

const PPM: u64 = 1_000_000;
/// Added to every reported load, so that nearly idle partitions are spread by count and not by noise.
const BASE_LOAD_PPM: u64 = 10_000;
/// Maximum number of worker pairs without a useful move that are tried for one fleet.
const MISSES_MAX: usize = 8_000;
/// Number of such pairs that each joiner may try, regardless of `MISSES_MAX`.
const MISSES_MIN: usize = 8;

/// Workers that registered recently.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Joiners {
    /// Workers that get their share now.
    pub due: BTreeSet<Name>,
    /// Workers that will be due shortly. Their share is left where it is, so that it moves only
    /// once.
    pub expected: BTreeSet<Name>,
    /// Workers that keep restarting. They get nothing.
    pub unstable: BTreeSet<Name>,
    /// Partitions that an operator has just moved. No joiner takes or returns them.
    pub pinned: BTreeSet<PartitionId>,
}

/// Plans the moves that can start now. O(n log n) in the size of the cluster when a joiner is due.
///
/// # Errors
/// Never fails for a state whose invariants hold.
pub fn share_with(state: &State, joiners: &Joiners) -> Result<Vec<Move>, ClusterError> {
    let policy = BalancePolicy::of(state.settings());
    let traffic = from_state::traffic(state);
    let mut moves = Vec::new();
    let holds = Holds::of(state, state.time_ms());
    for fleet in fleets_of(state, joiners, &holds).into_iter().flat_map(Fleet::split_by_demand) {
        let mut view = fleet.into_view(&traffic)?;
        view.tie(state, &holds);
        moves.extend(plan(&view, policy, joiners));
    }
    Ok(moves)
}

/// The workers of a fleet, and the partitions that they can run.
#[derive(Debug, Default)]
struct Fleet {
    workers: Vec<WorkerSpec>,
    partitions: Vec<PartitionSpec>,
}

/// The fleets in which a joiner is due.
fn fleets_of(state: &State, joiners: &Joiners, holds: &Holds) -> Vec<Fleet> {
    let mut partitions = from_state::partitions(state, CountedAt::Target);
    partitions.retain(|it| !holds.held.contains_key(&it.id));
    // A move in flight can get another target at no cost.
    partitions.iter_mut().filter(|it| it.leaving.is_some()).for_each(|it| it.rests = false);
    partitions
        .iter_mut()
        .filter(|it| joiners.pinned.contains(&it.id))
        .for_each(|it| it.rests = true);
    let owners: BTreeSet<&Name> = partitions.iter().filter_map(|it| it.worker.as_ref()).collect();
    let mut workers = from_state::workers(state);
    workers.retain(|it| !joiners.unstable.contains(&it.name) || owners.contains(&it.name));
    let fleets = Fleets::new(&workers, &partitions);
    let due = (0..workers.len()).filter(|at| joiners.due.contains(&workers[*at].name));
    let mut found: BTreeMap<usize, Fleet> =
        due.map(|at| (fleets.of_worker(at), Fleet::default())).collect();
    for (at, worker) in workers.into_iter().enumerate() {
        if let Some(fleet) = found.get_mut(&fleets.of_worker(at)) {
            fleet.workers.push(worker);
        }
    }
    let homes: Vec<_> = partitions.iter().map(|it| fleets.of_partition(it)).collect();
    for (partition, home) in partitions.into_iter().zip(homes) {
        if let Some(fleet) = home.and_then(|home| found.get_mut(&home)) {
            fleet.partitions.push(partition);
        }
    }
    found.into_values().collect()
}

impl Fleet {
    /// Separates the partitions that declare no needs. They would weigh nothing compared with the
    /// others, so they are spread by count.
    fn split_by_demand(self) -> Vec<Self> {
        // Anti-affinity groups must stay in one view.
        let constrained: BTreeSet<Name> = (self.partitions.iter())
            .filter(|it| !it.demand.is_empty() && !it.apart.is_empty())
            .map(|it| it.id.network.clone())
            .collect();
        let (counted, weighed): (Vec<_>, Vec<_>) = (self.partitions.into_iter())
            .partition(|it| it.demand.is_empty() && !constrained.contains(&it.id.network));
        let workers_beside = |others: &[PartitionSpec]| {
            let mut owned: BTreeMap<&Name, u64> = BTreeMap::new();
            let owners = others.iter().filter_map(|it| it.worker.as_ref());
            owners.for_each(|owner| *owned.entry(owner).or_default() += 1);
            let reduced = |worker: &WorkerSpec| {
                let owned = owned.get(&worker.name).copied().unwrap_or(0);
                let partitions_max = worker.partitions_max.saturating_sub(owned);
                WorkerSpec { partitions_max, ..worker.clone() }
            };
            self.workers.iter().map(reduced).collect::<Vec<_>>()
        };
        let (for_weighed, for_counted) = (workers_beside(&counted), workers_beside(&weighed));
        let parts = [(for_weighed, weighed), (for_counted, counted)].into_iter();
        let parts = parts.filter(|(_, partitions)| !partitions.is_empty());
        parts.map(|(workers, partitions)| Self { workers, partitions }).collect()
    }

    fn into_view(mut self, traffic: &[Traffic]) -> Result<ClusterView, ClusterError> {
        self.normalize_loads();
        let ids: BTreeSet<&PartitionId> = self.partitions.iter().map(|it| &it.id).collect();
        let inside = traffic.iter().filter(|it| ids.contains(&it.from) && ids.contains(&it.to));
        let inside: Vec<Traffic> = inside.cloned().collect();
        ClusterView::new(self.workers, self.partitions, &inside)
    }

    /// Makes reported loads relative to their mean. A partition without a report then counts as average.
    fn normalize_loads(&mut self) {
        let weight = |load_ppm: u64| u128::from(load_ppm) + u128::from(BASE_LOAD_PPM);
        let reported = || self.partitions.iter().filter_map(|it| it.observed_ppm);
        let (count, sum) = (reported().count() as u128, reported().map(weight).sum::<u128>());
        for load_ppm in self.partitions.iter_mut().filter_map(|it| it.observed_ppm.as_mut()) {
            let relative = weight(*load_ppm).saturating_mul(count * u128::from(PPM)) / sum;
            *load_ppm = u64::try_from(relative).unwrap_or(u64::MAX);
        }
    }
}

/// The loads at which a joiner starts and stops taking partitions, and above which it gives some back.
struct Thresholds {
    start: u64,
    stop: u64,
    excess: u64,
}

impl Thresholds {
    /// Equal partitions are spread exactly. Others get the policy's tolerance, because loads fluctuate.
    fn of(draft: &Draft<'_>) -> Self {
        let (view, fair, tolerance) = (draft.usage.view, draft.fair, draft.policy.tolerance);
        if view.partition_numbers().all(|it| view.effective_usage(it) == view.effective_usage(0)) {
            return Self { start: fair, stop: fair, excess: fair };
        }
        let (above, below) = (tolerance.above_ppm.into(), PPM.min(tolerance.below_ppm.into()));
        Self {
            start: mul_ppm(fair, PPM - below),
            stop: mul_ppm(fair, PPM - below / 5),
            excess: mul_ppm(fair, (PPM + below).saturating_add(above)),
        }
    }
}

/// Returns how many partitions each worker has in an even spread, if only reported loads make that uneven. A joiner with
/// that many is left to the balancer and its cooldown, so that noise in the reports moves nothing after a restart.
fn even_count(view: &ClusterView) -> Option<RangeInclusive<usize>> {
    let active: Vec<_> = view.workers.iter().filter(|it| it.state == WorkerState::Active).collect();
    let (partitions, first) = (&view.partitions, active.first()?);
    let applies = partitions.iter().any(|it| it.observed_ppm.is_some())
        && partitions.iter().all(|it| it.demand == partitions[0].demand)
        && active.iter().all(|it| it.capacity == first.capacity);
    let (fewest, most) = (partitions.len() / active.len(), partitions.len().div_ceil(active.len()));
    applies.then(|| fewest.max(1)..=most)
}

fn plan(view: &ClusterView, policy: BalancePolicy, joiners: &Joiners) -> Vec<Move> {
    let mut draft = Draft::new(view, policy);
    draft.place_unowned();
    let thresholds = Thresholds::of(&draft);
    let numbers = |names: &BTreeSet<Name>| -> BTreeSet<u32> {
        names.iter().filter_map(|name| view.worker(name)).filter(|it| view.is_active(*it)).collect()
    };
    let (due, expected) = (numbers(&joiners.due), numbers(&joiners.expected));
    let is_joiner = |worker| due.contains(&worker) || expected.contains(&worker);
    draft.return_home(is_joiner);
    draft.spread(is_joiner);
    let even = even_count(view);
    let count = |draft: &Draft<'_>, worker: u32| draft.usage.members(worker).len();
    let is_short = |it: &u32| {
        draft.usage.load(*it) < thresholds.start
            && even.as_ref().is_none_or(|even| count(&draft, *it) < *even.start())
    };
    let takers = due.union(&expected).copied().filter(is_short).collect();
    let mut cache = CandidateCache::default();
    take(&mut draft, &mut cache, takers, thresholds.stop);
    let unstable = numbers(&joiners.unstable);
    for &joiner in &due {
        if draft.usage.load(joiner) > thresholds.excess
            && even.as_ref().is_none_or(|even| count(&draft, joiner) > *even.end())
        {
            give_back(&mut draft, &mut cache, joiner, &unstable);
        }
    }
    let mut steps = draft.moves;
    steps.retain(|step| step.reason == MoveReason::Balance && !expected.contains(&step.to));
    order::waves(view, steps).into_iter().next().unwrap_or_default()
}

/// The least loaded taker repeatedly takes from the most loaded worker that has something for it.
fn take(draft: &mut Draft<'_>, cache: &mut CandidateCache, takers: Vec<u32>, stop: u64) {
    let misses_max = MISSES_MIN.max(MISSES_MAX / takers.len().max(1));
    let mut missed: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    let mut queue: BTreeSet<_> = takers.into_iter().map(|it| (draft.usage.load(it), it)).collect();
    while let Some((load, to)) = queue.pop_first().filter(|(load, _)| *load < stop) {
        let missed = missed.entry(to).or_default();
        let mut found = None;
        for from in draft.by_load().rev() {
            if found.is_some() || draft.usage.load(from) <= load || missed.len() >= misses_max {
                break;
            }
            if !missed.contains(&from) {
                found = between(draft, cache, from, to);
                missed.extend(found.is_none().then_some(from));
            }
        }
        if let Some(partition) = found {
            draft.shift(partition, to, MoveReason::Balance);
            cache.left(draft, partition);
            queue.insert((draft.usage.load(to), to));
        }
    }
}

/// Moves a joiner's excess to other workers. An excess arises when the joiner was granted the
/// partitions of a departing worker while its share was in flight.
fn give_back(
    draft: &mut Draft<'_>,
    cache: &mut CandidateCache,
    from: u32,
    unstable: &BTreeSet<u32>,
) {
    loop {
        let takers = draft.by_load().filter(|it| !unstable.contains(it)).take(MISSES_MIN);
        let mut moves = takers.filter_map(|to| Some((between(draft, cache, from, to)?, to)));
        let found = moves.find(|(it, _)| draft.usage.load_without(from, *it) >= draft.fair);
        drop(moves);
        let Some((partition, to)) = found else { return };
        draft.shift(partition, to, MoveReason::Balance);
        cache.left(draft, partition);
    }
}
