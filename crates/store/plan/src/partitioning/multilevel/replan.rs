//! Incremental repartitioning: processes stay in their current partitions where possible.
//!
//! ```text
//! unassigned vertices -> limbo (a part with limit 0) -> repair -> refine the moved vertices only
//! ```
//!
//! Invariant: an assigned process moves only if a load violates its limits (which are wider here),
//! it now conflicts with another process, or a partition would be empty.

use super::{
    effort, fill_empty,
    graph::{Graph, SparseAccumulator},
    limits::Limits,
    parts::Parts,
    refine::refine_some,
    repair::repair,
    rng::Rng,
    rules::{assign_conflicting, rank},
};
use crate::partitioning::{constrained::NoPlace, shortlist::Ranking, view::NetworkView};

/// Assigns each vertex to a part, starting from the `current` assignment.
pub(super) fn replan(
    graph: &Graph,
    limits: &Limits,
    view: &NetworkView<'_>,
    current: &[Option<u32>],
    rng: &mut Rng,
) -> Result<Vec<u32>, NoPlace> {
    let count = u32::try_from(limits.target.len()).unwrap_or(u32::MAX);
    let home = |part: &Option<u32>| part.filter(|part| *part < count).unwrap_or(count);
    let with_limbo = limits.with_limbo();
    let homes: Vec<u32> = current.iter().map(home).collect();
    let begin = match view.has_conflicts() {
        true => assign_conflicting(graph, limits, view, current)?,
        false => homes.clone(),
    };
    let mut parts = Parts::new(graph, &with_limbo, begin).with_constraints(view);
    repair(&mut parts);
    leave_limbo(&mut parts, count);
    let mut parts = Parts::new(graph, limits, parts.into_of()).with_constraints(view);
    let moved: Vec<bool> =
        homes.iter().zip(0..).map(|(home, vertex)| *home != parts.of(vertex)).collect();
    refine_some(&mut parts, effort(graph), rng, |vertex| moved[vertex as usize]);
    fill_empty(&mut parts);
    Ok(parts.into_of())
}

/// Assigns the vertices that are still in limbo, because no part had capacity or they have no load,
/// to their best part.
fn leave_limbo(parts: &mut Parts<'_>, limbo: u32) {
    let mut sums = SparseAccumulator::new(parts.count());
    let mut by_surplus = Ranking::new(limbo, |part| parts.surplus(part));
    for vertex in 0..parts.graph.len() {
        if parts.of(vertex) != limbo {
            continue;
        }
        // Of the parts that it is not connected to, the emptiest ranks best.
        parts.sum_connections(vertex, &mut sums);
        let is_allowed = |part: &u32| *part != limbo && parts.is_allowed(vertex, *part);
        let connected = sums.iter().map(|(part, _)| part).filter(is_allowed);
        let candidates = connected.chain(by_surplus.iter().find(is_allowed));
        let best = candidates.max_by_key(|part| rank(parts, vertex, *part, sums.of(*part)));
        sums.clear();
        if let Some(part) = best {
            parts.shift(vertex, part);
            by_surplus.update(part, parts.surplus(part));
        }
    }
}
