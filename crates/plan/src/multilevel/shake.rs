//! Iterated local search for small graphs: perturbs the best result and refines it again.
//!
//! Some vertices are moved to random parts, and the result of repair and refinement is kept if it
//! is no worse. This finds what single moves cannot: swaps of several large vertices between full
//! parts.
//!
//! Source: H. Lourenço, O. Martin, T. Stützle, "Iterated local search", Handbook of Metaheuristics,
//! 2003.

use super::{draw::Draw, effort, fill_empty, parts::Parts, refine::refine, repair::repair};

/// Maximum number of vertices of a graph that is perturbed.
const SHAKEN_VERTICES: u32 = 2_000;
/// Bounds on the number of perturbations: an absolute maximum, and a budget for their total cost.
const TIMES_MAX: usize = 300;
const COST_MAX: usize = 200_000;
const COST_PER_PART: usize = 8;
/// A perturbation moves at most `1 / THROWN_SHARE` of the vertices, plus two.
const THROWN_SHARE: u32 = 10;

/// Tries to improve `best` by perturbation. Never makes it worse.
pub(super) fn shake(best: &mut Parts<'_>, draw: &mut Draw) {
    let count = best.graph.len();
    if count > SHAKEN_VERTICES {
        return;
    }
    let mut rank = (best.excess(), best.cut());
    let cost = count as usize + best.graph.edges() + best.count() as usize * COST_PER_PART;
    for _ in 0..(COST_MAX / cost.max(1)).min(TIMES_MAX) {
        let mut shaken = best.clone();
        throw(&mut shaken, draw);
        repair(&mut shaken);
        refine(&mut shaken, effort(best.graph), draw);
        fill_empty(&mut shaken);
        let found = (shaken.excess(), shaken.cut());
        if found <= rank {
            (*best, rank) = (shaken, found);
        }
    }
}

/// Moves some vertices to random parts, without emptying any part.
fn throw(parts: &mut Parts<'_>, draw: &mut Draw) {
    let count = parts.graph.len();
    for _ in 0..2 + draw.below((count / THROWN_SHARE).max(1)) {
        let (vertex, to) = (draw.below(count), draw.below(parts.count()));
        if parts.of(vertex) != to && parts.members(parts.of(vertex)) > 1 {
            parts.shift(vertex, to);
        }
    }
}
