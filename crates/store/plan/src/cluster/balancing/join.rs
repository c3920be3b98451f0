//! The moves that give workers the share that they are owed, all in one plan.
//!
//! ```text
//! State -> one view per fleet with a joiner -> joiners take their own, then up to their share -> any excess goes to others
//! ```
//!
//! Where no loads are reported, a share does not fluctuate. So there, any worker that has too little takes what it lacks.
//!
//! Invariants: every move settles a claim, spreads a group or lowers the larger of two loads, so planning
//! again converges. Partitions that are being moved count at their target, and those without an owner count where
//! they would be granted. Cooldowns and move budgets do not apply.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use quorate_core::{
    Name, PartitionId, State,
    registry::plan::{Move, MoveReason},
};

use super::{
    balance::{CandidateCache, between},
    rebalance::{Draft, mul_ppm},
};
use crate::cluster::{
    moves::order,
    policy::BalancePolicy,
    view::{ClusterError, ClusterView, fleet_views::FleetViews},
};

const PPM: u64 = 1_000_000;
/// Maximum number of worker pairs without a useful move that are tried for one fleet.
const MISSES_MAX: usize = 8_000;
/// Number of such pairs that each joiner may try, regardless of `MISSES_MAX`.
const MISSES_MIN: usize = 8;
/// Number of most loaded workers that are searched for a partition that a worker cannot get yet.
const SOURCES_MAX: usize = 8;

/// The workers that lack their share.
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
    /// Workers that have had their share, and now have too much or too little.
    pub uneven: BTreeSet<Name>,
    /// Partitions that an operator has recently moved. No joiner takes or returns them.
    pub pinned: BTreeSet<PartitionId>,
    /// Those of them since whose move no worker has come or gone. Their fleets are left as the operator has arranged them.
    pub arranged: BTreeSet<PartitionId>,
    /// The time of this classification, in Unix milliseconds.
    pub now_ms: u64,
}

/// What the workers that lack their share get now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharePlan {
    /// The moves that can start now.
    pub moves: Vec<Move>,
    /// The workers that have more to get or to give, now or once a hold has ended.
    pub unsettled: BTreeSet<Name>,
}

/// Plans the shares from scratch. [`FleetViews`] plans the same incrementally.
///
/// # Errors
/// Never fails for a state whose invariants hold.
pub fn share_with(state: &State, joiners: &Joiners) -> Result<SharePlan, ClusterError> {
    Ok(FleetViews::of(state)?.share_with(state, joiners))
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
    let shared = view.worker_numbers().filter(|worker| view.is_shared(*worker));
    let active: Vec<_> = shared.map(|worker| &view.workers[worker as usize]).collect();
    let (partitions, first) = (&view.partitions, active.first()?);
    let applies = view.observed.is_some()
        && partitions.iter().all(|it| it.demand == partitions[0].demand)
        && active.iter().all(|it| it.capacity == first.capacity);
    let (fewest, most) = (partitions.len() / active.len(), partitions.len().div_ceil(active.len()));
    applies.then(|| fewest.max(1)..=most)
}

/// Plans the moves within one fleet.
pub(crate) fn plan(view: &ClusterView, policy: BalancePolicy, joiners: &Joiners) -> SharePlan {
    let mut draft = Draft::new(view, policy);
    draft.place_unowned();
    let is_arranged = joiners.arranged.iter().any(|id| view.partition(id).is_some());
    let is_calm = draft.moves.is_empty() && !is_arranged && view.observed.is_none();
    let thresholds = Thresholds::of(&draft);
    let numbers = |names: &BTreeSet<Name>| -> BTreeSet<u32> {
        names.iter().filter_map(|name| view.worker(name)).filter(|it| view.is_shared(*it)).collect()
    };
    // This view lacks the connections to other fleets, so workers with avoided links are left to the balancer.
    let blamed: BTreeSet<u32> = view.ties.avoided.blame.keys().copied().collect();
    let (due, expected) = (&numbers(&joiners.due) - &blamed, &numbers(&joiners.expected) - &blamed);
    let is_joiner = |worker| due.contains(&worker) || expected.contains(&worker);
    draft.return_home(is_joiner);
    draft.spread(is_joiner);
    let even = even_count(view);
    let count = |draft: &Draft<'_>, worker: u32| draft.usage.members(worker).len();
    let is_short = |draft: &Draft<'_>, worker: u32| {
        draft.usage.load(worker) < thresholds.start
            && even.as_ref().is_none_or(|even| count(draft, worker) < *even.start())
    };
    let unstable = &numbers(&joiners.unstable) | &blamed;
    let mut takers = &due | &expected;
    draft.joiners.clone_from(&takers);
    // Failures, returns to former owners and failovers to standbys disregard shares, and can leave any worker short.
    if is_calm && expected.is_empty() {
        takers.extend(draft.by_load().filter(|it| !unstable.contains(it)));
    }
    let takers = takers.into_iter().filter(|it| is_short(&draft, *it)).collect();
    let mut cache = CandidateCache::default();
    take(&mut draft, &mut cache, takers, thresholds.stop);
    for &joiner in &due {
        if draft.usage.load(joiner) > thresholds.excess
            && even.as_ref().is_none_or(|even| count(&draft, joiner) > *even.end())
        {
            give_back(&mut draft, &mut cache, joiner, &unstable);
        }
    }

    let ends = draft.moves.iter().flat_map(|step| step.from.into_iter().chain([step.to]));
    let kept_short =
        due.iter().copied().filter(|it| is_short(&draft, *it) && is_kept_short(&draft, *it));
    let unsettled =
        ends.chain(kept_short).map(|it| view.workers[it as usize].name.clone()).collect();

    let mut steps = draft.moves;
    steps.retain(|step| step.reason == MoveReason::Balance && !expected.contains(&step.to));
    let moves = order::waves(view, steps).into_iter().next().unwrap_or_default();
    SharePlan { moves, unsettled }
}

/// Returns whether a worker would take another partition, but for a failure that will be forgotten.
fn is_kept_short(draft: &Draft<'_>, to: u32) -> bool {
    let usage = &draft.usage;
    let view = usage.view;
    let is_withheld = |partition: u32| {
        let is_tied = view.is_tied(partition, |tie| tie.is_pinned || tie.probation.is_some());
        let has_failed =
            view.is_tied(partition, |tie| tie.must_stay) || view.aversion(partition, to) > 0;
        has_failed && !is_tied && !view.ties.broken.contains(&partition)
    };
    draft.by_load().rev().take(SOURCES_MAX).any(|from| {
        usage.members(from).iter().any(|&partition| {
            is_withheld(partition)
                && usage.load_with(to, partition) < usage.load(from)
                && usage.fits(partition, to)
        })
    })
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
