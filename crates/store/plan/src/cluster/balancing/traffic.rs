//! Locality: co-locates partitions with heavy traffic, where loads allow it.
//!
//! The price of a move is lambda times the mean edge rate, times the partition's size relative to
//! the mean size. Lambda is the smallest of four values for which all profitable moves fit the
//! policy's budget. If none does, the best moves are made.
//!
//! The search is greedy with lazy evaluation: the move with the best cached profit is next, and is
//! re-evaluated before it is made. A partition is also re-evaluated when a neighbor moves; a hub
//! only after a fraction of its neighbors has moved, and at the end. A plan therefore takes time
//! roughly linear in the number of connections.
//!
//! Invariant: a balanced cluster stays balanced. If partitions are too large for balance, a move
//! never raises the two workers' loads, comparing the higher one first and then the lower. Repeated
//! planning therefore converges: loads never get worse, and traffic strictly decreases.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use quorate_core::registry::plan::MoveReason;

use super::{
    balance::is_balanced,
    rebalance::{Draft, mul_ppm},
};
use crate::cluster::view::sums::HUB_DEGREE;

/// The values of lambda to try, in units of 1/4.
const LAMBDAS: [i64; 4] = [1, 4, 16, 64];
/// A hub is re-evaluated once `1 / MOVED_PART` of its neighbors have moved.
const MOVED_PART: usize = 16;
/// Bounds the rounds in which stale hubs are re-evaluated after the heap has run empty.
const FINAL_ROUNDS: u32 = 4;

/// Makes the profitable moves for locality. `all` is the current total traffic cost.
pub(crate) fn colocate(draft: &mut Draft<'_>, all: u64) {
    if all == 0 {
        return;
    }
    for lambda in LAMBDAS {
        let search = Search::new(draft, lambda, all);
        if search.heap.is_empty() {
            return;
        }
        let mut tried = draft.clone();
        let within = improve(&mut tried, search);
        if within || Some(&lambda) == LAMBDAS.last() {
            *draft = tried;
            return;
        }
    }
}

/// Makes the profitable moves at the search's prices, best first. Returns whether they all fit the
/// budget.
fn improve(draft: &mut Draft<'_>, mut search: Search) -> bool {
    let mut exhausted = BTreeSet::new();
    let fleets = draft.fleets().len();
    while let Some((partition, to)) = search.next(draft) {
        let fleet = draft.usage.view.fleets[to as usize];
        if exhausted.contains(&fleet)
            || !draft.shift_within_budget(partition, to, MoveReason::Traffic)
        {
            exhausted.insert(fleet);
            if exhausted.len() == fleets {
                break;
            }
            continue;
        }
        for &(neighbor, _) in draft.usage.view.neighbors(partition) {
            search.neighbor_moved(draft, neighbor);
        }
    }
    exhausted.is_empty()
}

/// The state of the greedy search for moves.
struct Search {
    prices: Prices,
    /// Candidate moves, as (profit, partition, target).
    heap: BinaryHeap<(i64, Reverse<u32>, u32)>,
    /// Hubs that need re-evaluation, and how many of their neighbors have moved.
    stale: BTreeMap<u32, usize>,
    final_rounds: u32,
}

impl Search {
    fn new(draft: &Draft<'_>, lambda: i64, all: u64) -> Self {
        let prices = Prices::new(draft, lambda, all);
        let mut search = Self {
            prices,
            heap: BinaryHeap::new(),
            stale: BTreeMap::new(),
            final_rounds: FINAL_ROUNDS,
        };
        // A move gains at most the partition's traffic cost. The cached costs are valid until the
        // first move.
        let gain_min = u128::from(search.prices.gain_min.unsigned_abs());
        for (partition, cost) in (0..).zip(&draft.usage.view.sums.costs) {
            if *cost >= gain_min || !draft.moves.is_empty() {
                search.evaluate(draft, partition);
            }
        }
        search
    }

    /// Evaluates a partition's possible targets, and queues its best move.
    fn evaluate(&mut self, draft: &Draft<'_>, partition: u32) {
        if let Some((profit, to)) = self.prices.best(draft, partition) {
            self.heap.push((profit, Reverse(partition), to));
        }
    }

    fn neighbor_moved(&mut self, draft: &Draft<'_>, partition: u32) {
        let neighbors = draft.usage.view.neighbors(partition).len();
        if neighbors > HUB_DEGREE {
            let moved = self.stale.entry(partition).or_default();
            *moved += 1;
            if *moved * MOVED_PART < neighbors {
                return;
            }
            self.stale.remove(&partition);
        }
        self.evaluate(draft, partition);
    }

    /// Returns the most profitable remaining move, as (partition, target).
    fn next(&mut self, draft: &Draft<'_>) -> Option<(u32, u32)> {
        loop {
            while let Some((profit, Reverse(partition), to)) = self.heap.pop() {
                match self.reevaluate(draft, partition, to) {
                    Some((now, to)) if now >= profit => return Some((partition, to)),
                    Some((now, to)) => self.heap.push((now, Reverse(partition), to)),
                    None => {}
                }
            }
            self.final_rounds = self.final_rounds.checked_sub(1)?;
            let stale = std::mem::take(&mut self.stale);
            stale.into_keys().for_each(|it| self.evaluate(draft, it));
        }
    }

    /// Re-evaluates a queued move. For a hub, only the target `to` is evaluated.
    fn reevaluate(&mut self, draft: &Draft<'_>, partition: u32, to: u32) -> Option<(i64, u32)> {
        if draft.usage.view.neighbors(partition).len() <= HUB_DEGREE {
            return self.prices.best(draft, partition);
        }
        let known = self.prices.one(draft, partition, to);
        if known.is_none() {
            self.stale.entry(partition).or_default();
        }
        known.map(|profit| (profit, to))
    }
}

/// The prices and thresholds that decide whether a move is profitable.
struct Prices {
    /// The price factor, in units of 1/4.
    lambda: i64,
    mean_rate: i64,
    mean_size: u64,
    gain_min: i64,
    floor: u64,
    balanced: bool,
}

impl Prices {
    fn new(draft: &Draft<'_>, lambda: i64, all: u64) -> Self {
        let view = draft.usage.view;
        let below = u64::from(draft.policy.tolerance.below_ppm).min(1_000_000);
        Self {
            lambda,
            mean_rate: i64::try_from(view.sums.rates / view.sums.edges.max(1)).unwrap_or(i64::MAX),
            mean_size: (1_000_000 / view.partitions.len().max(1) as u64).max(1),
            gain_min: i64::try_from(mul_ppm(all, draft.policy.gain_ppm_min.into()).max(1))
                .unwrap_or(i64::MAX),
            floor: mul_ppm(draft.fair, 1_000_000 - below),
            balanced: is_balanced(draft, 5),
        }
    }

    /// Returns the profit (gain minus price) and target of a partition's best move to a neighbor's
    /// worker.
    fn best(&self, draft: &Draft<'_>, partition: u32) -> Option<(i64, u32)> {
        let (from, now, price) = self.of(draft, partition)?;
        let mut best: Option<(i64, Reverse<u32>)> = None;
        for to in draft.usage.near(partition).into_iter().filter(|to| *to != from) {
            let gain = now.saturating_sub(draft.usage.traffic(partition, to));
            let found = (gain.saturating_sub(price), Reverse(to));
            if gain >= self.gain_min
                && found.0 > 0
                && best.is_none_or(|best| found > best)
                && self.is_allowed(draft, partition, from, to)
            {
                best = Some(found);
            }
        }
        best.map(|(profit, Reverse(to))| (profit, to))
    }

    /// Returns the profit of moving a partition to `to`, if that is allowed and profitable.
    fn one(&self, draft: &Draft<'_>, partition: u32, to: u32) -> Option<i64> {
        let (from, now, price) = self.of(draft, partition)?;
        let gain = now.saturating_sub(draft.usage.traffic(partition, to));
        let profit = gain.saturating_sub(price);
        let is_profitable = from != to && gain >= self.gain_min && profit > 0;
        (is_profitable && self.is_allowed(draft, partition, from, to)).then_some(profit)
    }

    /// Returns a movable partition's worker, its traffic cost there, and the price of moving it.
    fn of(&self, draft: &Draft<'_>, partition: u32) -> Option<(u32, i64, i64)> {
        let from = draft.usage.of(partition)?;
        let now = draft.usage.traffic(partition, from);
        if now < self.gain_min || !draft.is_movable(partition) {
            return None;
        }
        let size = draft.usage.size(partition, &draft.totals);
        let price = i128::from(self.mean_rate) * i128::from(self.lambda) * i128::from(size)
            / (4 * i128::from(self.mean_size));
        Some((from, now, i64::try_from(price).unwrap_or(i64::MAX)))
    }

    fn is_allowed(&self, draft: &Draft<'_>, partition: u32, from: u32, to: u32) -> bool {
        self.allows(draft, partition, from, to)
            && draft.usage.fits(partition, to)
            && !draft.usage.crowds(partition, from, to)
    }

    /// Returns whether the resulting loads allow a move.
    fn allows(&self, draft: &Draft<'_>, partition: u32, from: u32, to: u32) -> bool {
        let usage = &draft.usage;
        let (keeps, gets) = (usage.load_without(from, partition), usage.load_with(to, partition));
        if self.balanced {
            return gets <= draft.ceiling && keeps >= self.floor;
        }
        let sorted = |a: u64, b: u64| (a.max(b), a.min(b));
        sorted(keeps, gets) <= sorted(usage.load(from), usage.load(to))
    }
}
