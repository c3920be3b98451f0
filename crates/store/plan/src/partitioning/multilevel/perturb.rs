//! Iterated local search for small graphs: perturbs the best result and refines it again.
//!
//! Some vertices are moved to random parts, and the result of repair and refinement is kept if it
//! is no worse. This finds what single moves cannot: swaps of several large vertices between full
//! parts.
//!
//! Source: H. Lourenço, O. Martin, T. Stützle, "Iterated local search", Handbook of Metaheuristics,
//! 2003.

use super::{effort, fill_empty, parts::Parts, refine::refine, repair::repair, rng::Rng};

/// Maximum number of vertices of a graph that is perturbed.
const PERTURBED_VERTICES_MAX: u32 = 2_000;
/// Bounds on the number of perturbations: an absolute maximum, and a budget for their total cost.
const TIMES_MAX: usize = 300;
const COST_MAX: usize = 200_000;
const COST_PER_PART: usize = 8;
/// A perturbation moves at most `1 / PERTURBED_DIVISOR` of the vertices, plus two.
const PERTURBED_DIVISOR: u32 = 10;

/// Tries to improve `best` by perturbation. Never makes it worse.
pub(super) fn perturb(best: &mut Parts<'_>, rng: &mut Rng) {
    let count = best.graph.len();
    if count > PERTURBED_VERTICES_MAX {
        return;
    }
    let mut rank = (best.excess(), best.cut());
    let cost = count as usize + best.graph.edges() + best.count() as usize * COST_PER_PART;
    for _ in 0..(COST_MAX / cost.max(1)).min(TIMES_MAX) {
        let mut perturbed = best.clone();
        move_randomly(&mut perturbed, rng);
        repair(&mut perturbed);
        refine(&mut perturbed, effort(best.graph), rng);
        fill_empty(&mut perturbed);
        let found = (perturbed.excess(), perturbed.cut());
        if found <= rank {
            (*best, rank) = (perturbed, found);
        }
    }
}

/// Moves some vertices to random parts, without emptying any part.
fn move_randomly(parts: &mut Parts<'_>, rng: &mut Rng) {
    let count = parts.graph.len();
    for _ in 0..2 + rng.below((count / PERTURBED_DIVISOR).max(1)) {
        let (vertex, to) = (rng.below(count), rng.below(parts.count()));
        if parts.of(vertex) != to && parts.members(parts.of(vertex)) > 1 {
            parts.shift(vertex, to);
        }
    }
}
