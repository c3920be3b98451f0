//! Rebalancing: brings loads back within their limits, with the least cut increase per unit of
//! excess removed.

use std::{cmp::Reverse, collections::BinaryHeap};

use super::{graph::SparseAccumulator, parts::Parts};
use crate::partitioning::shortlist::{self, Ranking};

/// Maximum number of passes over all vertices.
const ROUNDS: u32 = 6;

/// Moves vertices until no load is beyond its limits, or no single move helps.
pub(super) fn repair(parts: &mut Parts<'_>) {
    for _ in 0..ROUNDS {
        let before = parts.excess();
        if before == 0 {
            return;
        }
        round(parts, before);
        if parts.excess() >= before {
            return;
        }
    }
}

/// A move that reduces the excess: its cut increase per unit of excess removed, and its target
/// part.
type RepairMove = (i128, u32);

fn round(parts: &mut Parts<'_>, mut excess: i64) {
    let mut sums = SparseAccumulator::new(parts.count());
    let mut by_surplus = Ranking::new(parts.count(), |part| parts.surplus(part));
    let mut heap = BinaryHeap::new();
    for vertex in 0..parts.graph.len() {
        if let Some((price, _)) = cheapest_repair(parts, &by_surplus, vertex, &mut sums) {
            heap.push(Reverse((price, vertex)));
        }
    }
    while let Some(Reverse((price, vertex))) = heap.pop() {
        let Some((now, to)) = cheapest_repair(parts, &by_surplus, vertex, &mut sums) else {
            continue;
        };
        if now > price {
            heap.push(Reverse((now, vertex)));
            continue;
        }
        excess += parts.excess_of_move(vertex, to);
        let from = parts.of(vertex);
        parts.shift(vertex, to);
        by_surplus.update(from, parts.surplus(from));
        by_surplus.update(to, parts.surplus(to));
        if excess <= 0 {
            return;
        }
    }
}

/// Returns the cheapest move of a vertex that reduces the excess: to an adjacent part, or to the
/// part that is furthest below its target.
fn cheapest_repair(
    parts: &Parts<'_>,
    by_surplus: &Ranking<i64>,
    vertex: u32,
    sums: &mut SparseAccumulator,
) -> Option<RepairMove> {
    let from = parts.of(vertex);
    if parts.members(from) == 1 {
        return None;
    }
    parts.sum_connections(vertex, sums);
    let inside = sums.of(from);
    let width = shortlist::width(parts.graph.len() as usize);
    let emptiest = by_surplus.iter().take(width).find(|part| parts.is_allowed(vertex, *part));
    let next_to = sums.iter().chain(emptiest.map(|part| (part, sums.of(part))));
    let price = |(to, outside): (u32, i64)| {
        if to == from || !parts.is_allowed(vertex, to) {
            return None;
        }
        let brings = -parts.excess_of_move(vertex, to);
        let loses = i128::from(inside - outside) << 30;
        (brings > 0).then(|| (loses / i128::from(brings), to))
    };
    let best = next_to.filter_map(price).min();
    sums.clear();
    best
}
