//! The multilevel strategy: minimizes the edge cut between partitions of about equal load.
//!
//! ```text
//! network -> graph -> coarsen -> recursive bisection of the coarsest graph
//!                                               |
//!         best of several tries <- uncoarsen, with repair and refinement on every level
//! ```
//!
//! Objectives, by priority: loads within their limits, for every resource; little traffic between
//! partitions. O(rounds * edges * log processes). If single processes are too large for the limits,
//! the limits are relaxed around the achievable balance, because the last bit of balance is not
//! worth an arbitrary amount of traffic.
//!
//! A network that already has partitions is repartitioned incrementally: see `replan`. Conflicting
//! processes are separated afterwards: see `rules`.
//!
//! Invariants: the same network, count and seed give the same result on every machine; integers
//! only; no partition is empty.
//!
//! Sources: G. Karypis, V. Kumar, "Multilevel k-way partitioning scheme for irregular graphs", JPDC
//! 1998; P. Sanders, C. Schulz, "Engineering multilevel graph partitioning algorithms", ESA 2011.

mod coarsen;
mod graph;
mod initial;
mod limits;
mod parts;
mod perturb;
mod refine;
mod repair;
mod replan;
mod rng;
mod rules;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

pub use self::limits::Tolerance;
use self::{
    coarsen::{Goal, Levels},
    graph::Graph,
    limits::{Limits, PPM, mul_ppm, ratio},
    parts::Parts,
    perturb::perturb,
    refine::{Effort, refine},
    repair::repair,
    rng::Rng,
};
use crate::partitioning::{
    facts::COARSE_PPM,
    shortlist::Ranking,
    strategy::{BalanceStrategy, PartitionRequest, StrategyFailure},
};

/// The default strategy: a multilevel graph partitioner that balances loads, then minimizes the
/// traffic between partitions.
#[derive(Debug, Clone, Copy, Default)]
pub struct Multilevel {
    tolerance: Tolerance,
}

/// Size of the coarsest graph for the initial partitioning: a minimum, and vertices per part.
const COARSEST_MIN: u32 = 3_000;
const COARSEST_PER_PART: u32 = 40;

/// Smaller networks are partitioned several times, and the best result is kept.
const TRIES_MAX: u32 = 6;
const TRIED_VERTICES: u32 = 20_000;
/// Number of seed vertices per local search: in the first pass, and in each V-cycle (re-coarsening
/// within the current parts). Networks with many processes or edges get only one V-cycle.
const SEEDS: usize = 16;
const CYCLES: [usize; 6] = [SEEDS, SEEDS, SEEDS, SEEDS, 1, 1];
const CYCLED_EDGES: usize = 60_000;
/// Size of the coarsest graph in a V-cycle: a minimum, and vertices per part.
const CYCLED_MIN: u32 = 600;
const CYCLED_PER_PART: u32 = 20;

/// Returns the refinement effort. Larger graphs get fewer and shorter searches.
fn effort(graph: &Graph) -> Effort {
    match graph.edges() {
        0..60_000 => {
            Effort { rounds: 8, seeds: SEEDS, moves_without_gain_max: 30, min_gain_divisor: 1_000 }
        }
        60_000..200_000 => {
            Effort { rounds: 5, seeds: SEEDS, moves_without_gain_max: 30, min_gain_divisor: 500 }
        }
        _ => Effort { rounds: 3, seeds: SEEDS, moves_without_gain_max: 4, min_gain_divisor: 200 },
    }
}

impl Multilevel {
    /// The strategy's name in the registry.
    pub const NAME: &'static str = "multilevel";

    /// Creates the strategy with a custom load tolerance.
    #[must_use]
    pub fn with_tolerance(tolerance: Tolerance) -> Self {
        Self { tolerance }
    }
}

impl BalanceStrategy for Multilevel {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn assign(&self, request: &PartitionRequest<'_>) -> Result<Vec<u32>, StrategyFailure> {
        let (view, count) = (request.view, request.partitions);
        let graph = Graph::of(view);
        let mut rng = Rng::new(request.seed.0);
        let limits = Limits::of(count, request.shares, self.tolerance);
        let of = match request.current {
            _ if count == 1 || graph.len() <= 1 => vec![0; graph.len() as usize],
            Some(current) => {
                let limits = Limits::of(count, request.shares, self.tolerance.widened());
                return Ok(replan::replan(&graph, &limits, view, current, &mut rng)?);
            }
            None => self.fresh(&graph, &limits, request, &mut rng)?,
        };
        if view.has_conflicts() {
            return Ok(rules::enforce_constraints(&graph, &limits, view, of, &mut rng)?);
        }
        Ok(of)
    }
}

fn nothing() -> StrategyFailure {
    StrategyFailure::new("nothing was tried")
}

impl Multilevel {
    /// Partitions a network from scratch.
    fn fresh(
        &self,
        graph: &Graph,
        limits: &Limits,
        request: &PartitionRequest<'_>,
        rng: &mut Rng,
    ) -> Result<Vec<u32>, StrategyFailure> {
        let strict = self.best(graph, limits, rng).ok_or_else(nothing)?;
        let Some(loosened) = self.loosened(&strict) else { return Ok(strict.into_of()) };
        let limits = Limits::of(request.partitions, request.shares, loosened.tolerance);
        let strict = Parts::new(graph, &limits, strict.into_of());
        let loose = loosened.best(graph, &limits, rng).ok_or_else(nothing)?;
        let better = (loose.excess(), loose.cut()) < (strict.excess(), strict.cut());
        Ok(if better { loose } else { strict }.into_of())
    }

    /// Returns the best of several attempts, improved by perturbation.
    fn best<'a>(&self, graph: &'a Graph, limits: &'a Limits, rng: &mut Rng) -> Option<Parts<'a>> {
        let tries = (TRIED_VERTICES / graph.len()).clamp(1, TRIES_MAX);
        let tries = (0..tries).map(|_| {
            let mut parts = self.once(graph, limits, &mut rng.split());
            fill_empty(&mut parts);
            (parts.excess(), parts.cut(), parts)
        });
        let (_, _, mut best) = tries.min_by_key(|(excess, cut, _)| (*excess, *cut))?;
        perturb(&mut best, rng);
        Some(best)
    }

    fn once<'a>(&self, graph: &'a Graph, limits: &'a Limits, rng: &mut Rng) -> Parts<'a> {
        let parts = u32::try_from(limits.target.len()).unwrap_or(u32::MAX);
        let coarsest = parts.saturating_mul(COARSEST_PER_PART).max(COARSEST_MIN);
        let goal = Goal::vertices(graph, coarsest);
        let levels = Levels::of(graph, None, goal, rng);
        let of = initial::split_all(levels.coarsest(graph), limits, self.tolerance, rng);
        let mut of = uncoarsen(graph, &levels, limits, of, SEEDS, rng);
        let small = graph.len() < TRIED_VERTICES && graph.edges() < CYCLED_EDGES;
        let (cycles, goal) = if small {
            let coarsest = parts.saturating_mul(CYCLED_PER_PART).max(CYCLED_MIN);
            (CYCLES.as_slice(), Goal::vertices(graph, coarsest))
        } else {
            (&CYCLES[..1], goal)
        };
        for &seeds in cycles {
            let levels = Levels::of(graph, Some(&of), goal, rng);
            let coarse = levels.parts_of_coarsest(&of);
            of = uncoarsen(graph, &levels, limits, coarse, seeds, rng);
        }
        Parts::new(graph, limits, of)
    }

    /// Returns a strategy with a relaxed tolerance if single processes are too large for the
    /// limits. It tolerates as much beyond the achieved balance as this one does beyond a perfect
    /// one. `None` if loads are within their limits or processes are small.
    fn loosened(&self, best: &Parts<'_>) -> Option<Self> {
        if best.excess() == 0 || best.graph.len() >= TRIED_VERTICES {
            return None;
        }
        let mut largest = vec![0; best.count() as usize];
        for vertex in 0..best.graph.len() {
            let of_part = &mut largest[best.of(vertex) as usize];
            *of_part = best.graph.size(vertex).max(*of_part);
        }
        let limits = best.limits();
        let mean = (0..best.count()).map(|part| best.load(part)).sum::<i64>();
        let mean = mean / i64::from(best.count());
        let coarse = largest.iter().any(|size| *size > mul_ppm(mean, COARSE_PPM.into()));
        // Skip parts with a process that alone exceeds the limit: they say nothing about the other
        // parts.
        let counts = (0..).zip(&largest);
        let counts = counts.filter(|(part, size)| **size <= limits.max[*part as usize]);
        let share = |part| ratio(best.load(part), PPM, limits.target[part as usize]);
        let shares: Vec<i64> = counts.map(|(part, _)| share(part)).collect();
        let tolerance = self.tolerance.relaxed(*shares.iter().min()?, *shares.iter().max()?);
        (coarse && tolerance != self.tolerance).then_some(Self { tolerance })
    }
}

/// Refines from the coarsest graph to the finest.
fn uncoarsen(
    graph: &Graph,
    levels: &Levels,
    limits: &Limits,
    of: Vec<u32>,
    seeds: usize,
    rng: &mut Rng,
) -> Vec<u32> {
    let improve = |graph: &Graph, of: Vec<u32>, rng: &mut Rng| {
        let mut parts = Parts::new(graph, limits, of);
        repair(&mut parts);
        refine(&mut parts, Effort { seeds, ..effort(graph) }, rng);
        parts.into_of()
    };
    let mut of = improve(levels.coarsest(graph), of, rng);
    for (below, groups) in levels.down(graph) {
        of = improve(below, groups.iter().map(|group| of[*group as usize]).collect(), rng);
    }
    of
}

/// Fills each empty part with the lightest vertex of the part that has the most vertices.
fn fill_empty(parts: &mut Parts<'_>) {
    let empty: Vec<u32> = (0..parts.count()).filter(|part| parts.members(*part) == 0).collect();
    if empty.is_empty() {
        return;
    }
    let mut heaviest_first: Vec<u32> = (0..parts.graph.len()).collect();
    heaviest_first.sort_by_cached_key(|vertex| Reverse((parts.graph.size(*vertex), *vertex)));
    let mut members = vec![Vec::new(); parts.count() as usize];
    heaviest_first.into_iter().for_each(|vertex| members[parts.of(vertex) as usize].push(vertex));

    let mut by_members = Ranking::new(parts.count(), |part| parts.members(part));
    for part in empty {
        let Some(fullest) = by_members.iter().next_back() else { return };
        let Some(vertex) = members[fullest as usize].pop() else { return };
        parts.shift(vertex, part);
        by_members.update(fullest, parts.members(fullest));
    }
}
