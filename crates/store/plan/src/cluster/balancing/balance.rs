//! Load balancing: moves partitions from workers above their fair share to workers below it.
//!
//! Every move lowers the larger of the two workers' loads, so the search terminates.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_core::registry::plan::MoveReason;

use super::rebalance::{Draft, mul_ppm};

/// Number of least loaded workers that are tried as targets for an overloaded one.
const TARGETS_MAX: usize = 8;
/// Number of most loaded workers that are tried as sources for an underloaded one.
const SOURCES_MAX: usize = 8;

/// Number of a worker's partitions that are considered for a move. If it has more, those with the
/// least worker-local traffic relative to their size are considered.
const CANDIDATES_MAX: usize = 256;

/// Evens out loads that are outside the tolerance, separately for each fleet.
pub(crate) fn balance(draft: &mut Draft<'_>) {
    if !is_balanced(draft, 5) {
        draft.for_each_fleet(balance_fleet);
    }
}

fn balance_fleet(draft: &mut Draft<'_>) {
    if is_balanced(draft, 5) || draft.by_load().next().is_some_and(|it| draft.is_out_of_budget(it))
    {
        return;
    }
    let mut cache = CandidateCache::default();
    while !is_balanced(draft, 4) {
        let Some((partition, to)) = next(draft, &mut cache) else { return };
        if !draft.shift_within_budget(partition, to, MoveReason::Balance) {
            return;
        }
        cache.left(draft, partition);
    }
}

/// Cached move candidates of the workers that have more than `CANDIDATES_MAX` partitions.
#[derive(Debug, Default)]
pub(crate) struct CandidateCache(BTreeMap<u32, Candidates>);

/// The move candidates of one worker.
#[derive(Debug)]
struct Candidates {
    /// The movable partitions, with the least local traffic relative to size last.
    movable: Vec<u32>,
    /// Partitions that have lost a neighbor to another worker. Bounded, so it may be incomplete.
    left_behind: BTreeSet<u32>,
}

impl CandidateCache {
    /// Returns the partitions of `worker` to consider for a move.
    fn of(&mut self, draft: &Draft<'_>, worker: u32) -> Vec<u32> {
        let members = draft.usage.members(worker);
        if members.len() <= CANDIDATES_MAX {
            return members.iter().copied().filter(|it| draft.is_movable(*it)).collect();
        }
        let candidates = self.0.entry(worker).or_insert_with(|| Candidates::new(draft, worker));
        let is_there = |it: &u32| draft.usage.of(*it) == Some(worker) && draft.is_movable(*it);
        while candidates.movable.last().is_some_and(|last| !is_there(last)) {
            candidates.movable.pop();
        }
        let movable = candidates.movable.iter().rev().take(CANDIDATES_MAX);
        let behind = candidates.left_behind.iter();
        movable.chain(behind).copied().filter(is_there).collect()
    }

    /// Records that `partition` has moved, which makes its neighbors candidates.
    pub(crate) fn left(&mut self, draft: &Draft<'_>, partition: u32) {
        if self.0.is_empty() {
            return;
        }
        for (neighbor, _) in draft.usage.view.neighbors(partition).iter().take(CANDIDATES_MAX) {
            let home = draft.usage.of(*neighbor);
            if let Some(candidates) = home.and_then(|home| self.0.get_mut(&home)) {
                candidates.left_behind.insert(*neighbor);
                if candidates.left_behind.len() > CANDIDATES_MAX {
                    candidates.left_behind.pop_first();
                }
            }
        }
    }
}

impl Candidates {
    fn new(draft: &Draft<'_>, worker: u32) -> Self {
        let usage = &draft.usage;
        let free = usage.members(worker).iter().copied().filter(|it| draft.is_movable(*it));
        let hold = |partition: u32| {
            let there = |(other, _): &&(u32, i64)| usage.of(*other) == Some(worker);
            let neighbors = usage.view.neighbors(partition).iter().filter(there);
            let held: i128 = neighbors.map(|(_, rate)| i128::from(*rate)).sum();
            (held << 20) / i128::from(usage.size(partition, &draft.totals).max(1))
        };
        // By index within the network, so that the first few are of all networks.
        let index = |partition: u32| usage.view.partitions[partition as usize].id.index();
        let mut movable: Vec<_> = free.map(|it| (hold(it), index(it), it)).collect();
        movable.sort_unstable_by_key(|it| Reverse(*it));
        let movable = movable.into_iter().map(|(.., partition)| partition).collect();
        Self { movable, left_behind: BTreeSet::new() }
    }
}

/// Returns whether all loads are within `fifths / 5` of the tolerance.
pub(crate) fn is_balanced(draft: &Draft<'_>, fifths: u64) -> bool {
    let (fair, tolerance) = (draft.fair, draft.policy.tolerance);
    let above = u64::from(tolerance.above_ppm) * fifths / 5;
    let below = u64::from(tolerance.below_ppm).min(1_000_000) * fifths / 5;
    let load = |worker: Option<u32>| worker.map_or(fair, |worker| draft.usage.load(worker));
    let (lowest, highest) = (load(draft.by_load().next()), load(draft.by_load().next_back()));
    highest <= mul_ppm(fair, 1_000_000 + above) && lowest >= mul_ppm(fair, 1_000_000 - below)
}

/// Returns the next move: from the most loaded worker to a lightly loaded one, or else from a
/// heavily loaded one to the least loaded.
fn next(draft: &Draft<'_>, cache: &mut CandidateCache) -> Option<(u32, u32)> {
    let most = draft.by_load().next_back()?;
    let least = draft.by_load().next()?;
    let down = draft.by_load().take(TARGETS_MAX).map(|to| (most, to));
    let up = draft.by_load().rev().take(SOURCES_MAX).map(|from| (from, least));
    down.chain(up)
        .find_map(|(from, to)| between(draft, cache, from, to).map(|partition| (partition, to)))
}

/// Returns the best partition to move from `from` to `to`: first by how far the larger load stays
/// above the ceiling, then one that is not returning to `from`, then one with a standby there, then one whose group is at rest,
/// then one that is away from a former owner anyway, then one that evens out its network, then by
/// the smallest increase in traffic cost.
pub(crate) fn between(
    draft: &Draft<'_>,
    cache: &mut CandidateCache,
    from: u32,
    to: u32,
) -> Option<u32> {
    if from == to {
        return None;
    }
    let usage = &draft.usage;
    // A broken partition is about to leave, so a move must pay off without it.
    let broken = usage.view.ties.broken.iter().filter(|it| usage.of(**it) == Some(from));
    let leaving: u64 = broken.map(|it| usage.load(from) - usage.load_without(from, *it)).sum();
    let had = usage.load(from).saturating_sub(leaving);
    let rank = |partition: u32| {
        let gets = usage.load_with(to, partition);
        let keeps = usage.load_without(from, partition).saturating_sub(leaving);
        let larger = gets.max(keeps);
        if larger >= had || !usage.fits(partition, to) || usage.crowds(partition, from, to) {
            return None;
        }
        // A gap of one shard stays for the next that is added. Otherwise a removal could move another shard.
        let is_for_joiner = draft.joiners.contains(&to) || draft.joiners.contains(&from);
        let with_another = gets.saturating_add(gets - usage.load(to));
        if with_another >= had && !is_for_joiner && usage.view.is_named_without_load(partition) {
            return None;
        }

        let loses = usage.traffic(partition, to).saturating_sub(usage.traffic(partition, from));
        // Moves that stay within the ceiling tie; rank them by added traffic cost per unit of load
        // moved.
        let over = larger.saturating_sub(draft.ceiling);
        let brings = had.saturating_sub(keeps).max(1);
        let price = (i128::from(loses) << 20) / i128::from(brings);
        let is_resident = !usage.view.is_tied(partition, |tie| tie.is_guest);
        let kin = i64::from(usage.kin(partition, to)) - i64::from(usage.kin(partition, from));
        let is_cold =
            !usage.view.is_tied(partition, |tie| tie.standbys.iter().any(|it| it.0 == to));
        let must_wait =
            usage.view.groups.hard(partition).any(|it| draft.moved_groups.contains(&it));
        let is_returning = usage.view.is_tied(partition, |tie| tie.claims.contains(&from));
        Some((
            over,
            is_returning,
            is_cold,
            must_wait,
            is_resident,
            kin,
            price,
            Reverse(brings),
            partition,
        ))
    };
    let given = cache.of(draft, from);
    // Interchangeable shards rank alike, and the lowest number wins.
    let runs = given.chunk_by(|a, b| usage.view.are_interchangeable(*a, *b));
    let best = runs.filter_map(|run| rank(*run.iter().min()?)).min();
    debug_assert_eq!(best, given.iter().copied().filter_map(rank).min());
    best.map(|(.., partition)| partition)
}
