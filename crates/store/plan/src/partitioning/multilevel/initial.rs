//! Initial partitioning by recursive bisection.
//!
//! Each bisection is itself multilevel: the graph is coarsened further, a side is grown from a
//! random vertex several times, and the best result is refined during uncoarsening.
//!
//! Source of the growing: G. Karypis, V. Kumar, "A fast and high quality multilevel scheme for
//! partitioning irregular graphs", SIAM J. Sci. Comput. 1998, section 3.2 (greedy graph growing).

use std::collections::BinaryHeap;

use super::{
    coarsen::{Goal, Levels},
    graph::Graph,
    limits::{Limits, PPM, Tolerance, ratio},
    parts::Parts,
    refine::{Effort, refine},
    repair::repair,
    rng::Rng,
};

/// The vertex count to coarsen to before a bisection is grown.
const GROWN_AT: u32 = 160;
/// Number of growing attempts. The best one is kept.
const GROWN_TIMES: u32 = 12;
/// Number of attempts for each bisection, unless the graph has more than `SPLIT_EDGES` edges. The
/// best one is kept.
const SPLITS: u32 = 3;
const SPLIT_EDGES: usize = 40_000;
/// With more parts times resources than this, each bisection gets a single attempt.
const THOROUGH_CELLS_MAX: usize = 8_192;
/// Minimum imbalance allowed in each bisection, in parts per million.
const SLACK_MIN_PPM: i64 = 2_000;

const EFFORT: Effort =
    Effort { rounds: 6, seeds: usize::MAX, moves_without_gain_max: 120, min_gain_divisor: 1_000 };

/// A subset of the vertices, and the range of parts to divide it into.
struct Task {
    vertices: Vec<u32>,
    /// The subgraph of those vertices.
    graph: Graph,
    first: u32,
    parts: u32,
}

/// Assigns each vertex to a part, aiming at the targets of `limits`.
pub(super) fn split_all(
    graph: &Graph,
    limits: &Limits,
    tolerance: Tolerance,
    rng: &mut Rng,
) -> Vec<u32> {
    let mut of = vec![0; graph.len() as usize];
    let parts = u32::try_from(limits.target.len()).unwrap_or(u32::MAX);
    let is_thorough = limits.target.len() * graph.resources() <= THOROUGH_CELLS_MAX;
    let mut tasks =
        vec![Task { vertices: (0..graph.len()).collect(), graph: graph.clone(), first: 0, parts }];
    while let Some(task) = tasks.pop() {
        if task.parts == 1 {
            task.vertices.iter().for_each(|vertex| of[*vertex as usize] = task.first);
            continue;
        }
        let left = task.parts / 2;
        let bounds = side_limits(&task.graph, limits, &task, left, tolerance);
        let sides = match is_thorough {
            true => split(&task.graph, &bounds, rng),
            false => split_once(&task.graph, &bounds, 1, rng).2,
        };
        let side = |wanted: u32, first: u32, parts: u32| {
            let own: Vec<u32> =
                (0..task.graph.len()).filter(|it| sides[*it as usize] == wanted).collect();
            let vertices = own.iter().map(|it| task.vertices[*it as usize]).collect();
            Task { vertices, graph: task.graph.subgraph(&own), first, parts }
        };
        tasks.push(side(0, task.first, left));
        tasks.push(side(1, task.first + left, task.parts - left));
    }
    of
}

/// Returns the load limits for the two sides of a bisection, leaving enough of the tolerance for
/// later bisections.
fn side_limits(
    part: &Graph,
    limits: &Limits,
    task: &Task,
    left: u32,
    tolerance: Tolerance,
) -> Limits {
    let sum = |first: u32, count: u32| -> i64 {
        limits.target[first as usize..(first + count) as usize].iter().sum()
    };
    let (target_left, target) = (sum(task.first, left), sum(task.first, task.parts));
    let load = part.totals().into_iter().max().unwrap_or(0);
    // The remaining tolerance in parts per million, to be divided among the bisections that follow.
    let above = PPM + i64::from(tolerance.above_ppm);
    let rest = ratio(ratio(target, above, PPM), PPM, load) - PPM;
    let depth = i64::from(task.parts.next_power_of_two().trailing_zeros());
    let slack = PPM + (rest / depth.max(1)).max(SLACK_MIN_PPM);
    let left_load = ratio(load, target_left, target);
    let targets = [left_load, load - left_load];
    Limits::sides(targets, targets.map(|side| ratio(side, slack, PPM)))
}

/// Returns the side of each vertex, from the best of several bisections.
fn split(graph: &Graph, limits: &Limits, rng: &mut Rng) -> Vec<u32> {
    let tries = if graph.edges() > SPLIT_EDGES { 1 } else { SPLITS };
    let split = |_| split_once(graph, limits, GROWN_TIMES, &mut rng.split());
    let splits = (0..tries).map(split);
    let best = splits.min_by_key(|(excess, cut, _)| (*excess, *cut));
    best.map_or_else(Vec::new, |(_, _, sides)| sides)
}

fn split_once(
    graph: &Graph,
    limits: &Limits,
    grown_times: u32,
    rng: &mut Rng,
) -> (i64, i64, Vec<u32>) {
    let levels = Levels::of(graph, None, Goal::vertices(graph, GROWN_AT), rng);
    let coarsest = levels.coarsest(graph);
    let grow = |_| {
        let mut sides = Parts::new(coarsest, limits, grow(coarsest, limits, rng));
        improve(&mut sides, rng);
        (sides.excess(), sides.cut(), sides.into_of())
    };
    let best = (0..grown_times).map(grow).min_by_key(|(excess, cut, _)| (*excess, *cut));
    let mut of = best.map_or_else(Vec::new, |(_, _, sides)| sides);
    for (below, groups) in levels.down(graph) {
        let fine = groups.iter().map(|group| of[*group as usize]).collect();
        let mut sides = Parts::new(below, limits, fine);
        improve(&mut sides, rng);
        of = sides.into_of();
    }
    let sides = Parts::new(graph, limits, of);
    (sides.excess(), sides.cut(), sides.into_of())
}

fn improve(sides: &mut Parts<'_>, rng: &mut Rng) {
    repair(sides);
    refine(sides, EFFORT, rng);
}

/// Grows side 0 from a random vertex by adding the best connected vertex, until it reaches its
/// target load.
fn grow(graph: &Graph, limits: &Limits, rng: &mut Rng) -> Vec<u32> {
    let mut sides = Parts::new(graph, limits, vec![1; graph.len() as usize]);
    let resources = i64::try_from(graph.resources()).unwrap_or(i64::MAX);
    let enough = limits.target[0].saturating_mul(resources);
    let mut heap = BinaryHeap::new();
    let mut order = rng.permutation(graph.len()).into_iter();
    let sum = |sides: &Parts<'_>| sides.loads(0).iter().sum::<i64>();
    while sum(&sides) < enough && sides.members(1) > 1 {
        let (gain, vertex) = match heap.pop() {
            Some(entry) => entry,
            None => match order.find(|vertex| sides.of(*vertex) == 1) {
                Some(vertex) => (i64::MIN, vertex),
                None => break,
            },
        };
        if sides.of(vertex) == 0 {
            continue;
        }
        let (inside, outside) = sides.connections(vertex, 0);
        if gain > outside - inside {
            heap.push((outside - inside, vertex));
            continue;
        }
        sides.shift(vertex, 0);
        for &(neighbor, _) in graph.neighbors(vertex) {
            if sides.of(neighbor) == 1 {
                let (inside, outside) = sides.connections(neighbor, 0);
                heap.push((outside - inside, neighbor));
            }
        }
    }
    sides.into_of()
}
