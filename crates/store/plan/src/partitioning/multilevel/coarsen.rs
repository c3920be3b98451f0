//! Coarsening: builds successively smaller graphs by contracting heavy edges.
//!
//! Each vertex joins the neighboring group with the heaviest connection relative to its size.
//! Unmatched vertices are merged with others that share their heaviest neighbor, or with other
//! isolated vertices. Group sizes are capped so that balance stays possible, and each level shrinks
//! by a factor of at most 2.5 so that groups grow evenly.
//!
//! Source of the rating: M. Holtgrewe, P. Sanders, C. Schulz, "Engineering a scalable high quality
//! graph partitioner", IPDPS 2010 (weight over the product of the sizes).

use super::{
    graph::{Graph, SparseAccumulator},
    rng::Rng,
};
use crate::partitioning::loads::WHOLE;

/// The coarsened graphs from fine to coarse, excluding the input graph.
pub(super) struct Levels {
    levels: Vec<Level>,
}

/// A coarser graph, and the mapping from the finer graph's vertices to its own.
pub(super) struct Level {
    pub(super) graph: Graph,
    pub(super) groups: Vec<u32>,
}

/// The limits of coarsening.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal {
    /// The vertex count at which coarsening stops.
    pub(super) vertices: u32,
    /// The maximum load of a group, in any resource.
    pub(super) size_max: i64,
}

impl Goal {
    /// Aims at `vertices` vertices, none larger than 1.5 times their average.
    pub(super) fn vertices(graph: &Graph, vertices: u32) -> Self {
        let largest_total = graph.totals().into_iter().max().unwrap_or(0);
        let size_max = largest_total / i64::from(vertices.max(1)) * 3 / 2;
        Self { vertices, size_max: size_max.max(1) }
    }
}

impl Levels {
    /// Coarsens until the goal is reached or a level barely shrinks. If `parts` is given, no group
    /// spans two parts.
    pub(super) fn of(graph: &Graph, parts: Option<&[u32]>, goal: Goal, rng: &mut Rng) -> Self {
        let mut levels: Vec<Level> = Vec::new();
        let mut parts = parts.map(<[u32]>::to_vec);
        loop {
            let finest = levels.last().map_or(graph, |level| &level.graph);
            if finest.len() <= goal.vertices {
                break;
            }
            let (groups, count) = group(finest, parts.as_deref(), goal, rng);
            // A level that removes less than 5% of the vertices is not worth keeping.
            if u64::from(count) * 20 > u64::from(finest.len()) * 19 {
                break;
            }
            let coarse = finest.contract(&groups, count);
            parts = parts.map(|parts| parts_of_groups(&parts, &groups, count));
            levels.push(Level { graph: coarse, groups });
        }
        Self { levels }
    }

    pub(super) fn coarsest<'a>(&'a self, finest: &'a Graph) -> &'a Graph {
        self.levels.last().map_or(finest, |level| &level.graph)
    }

    /// Iterates from coarse to fine, yielding each level's finer graph and the group of each of its
    /// vertices.
    pub(super) fn down<'a>(
        &'a self,
        finest: &'a Graph,
    ) -> impl Iterator<Item = (&'a Graph, &'a [u32])> {
        (0..self.levels.len()).rev().map(move |at| {
            let below = if at == 0 { finest } else { &self.levels[at - 1].graph };
            (below, self.levels[at].groups.as_slice())
        })
    }

    /// Projects `parts` onto the coarsest graph. No group may span two parts.
    pub(super) fn parts_of_coarsest(&self, parts: &[u32]) -> Vec<u32> {
        self.levels.iter().fold(parts.to_vec(), |parts, level| {
            parts_of_groups(&parts, &level.groups, level.graph.len())
        })
    }
}

fn parts_of_groups(parts: &[u32], groups: &[u32], count: u32) -> Vec<u32> {
    let mut of_group = vec![0; count as usize];
    for (part, group) in parts.iter().zip(groups) {
        of_group[*group as usize] = *part;
    }
    of_group
}

const NONE: u32 = u32::MAX;

/// The groups of one level while they are formed. Each is identified by its first vertex.
struct Grouping<'a> {
    graph: &'a Graph,
    parts: Option<&'a [u32]>,
    goal: Goal,
    group: Vec<u32>,
    loads: Vec<i64>,
    unmatched: Vec<bool>,
    count: u32,
    sums: SparseAccumulator,
}

/// Forms one level's groups. Returns the group of each vertex, numbered from 0, and the number of
/// groups.
fn group(graph: &Graph, parts: Option<&[u32]>, goal: Goal, rng: &mut Rng) -> (Vec<u32>, u32) {
    let count = graph.len();
    let loads = (0..count).flat_map(|vertex| graph.loads(vertex).iter().copied()).collect();
    let unmatched = vec![true; count as usize];
    let (group, sums) = ((0..count).collect(), SparseAccumulator::new(count));
    let mut grouping = Grouping { graph, parts, goal, group, loads, unmatched, count, sums };
    // Shrink at most 2.5 times.
    let least = goal.vertices.max(count / 5 * 2);
    let order = rng.permutation(count);
    for &vertex in &order {
        if grouping.count <= least {
            break;
        }
        if grouping.unmatched[vertex as usize] {
            grouping.join_heaviest(vertex);
        }
    }
    grouping.join_left_over(&order, least);
    grouping.numbered()
}

impl Grouping<'_> {
    fn size(&self, group: u32) -> i64 {
        let resources = self.graph.resources();
        let start = group as usize * resources;
        self.loads[start..start + resources].iter().copied().max().unwrap_or(0)
    }

    fn fits(&self, group: u32, vertex: u32) -> bool {
        let start = group as usize * self.graph.resources();
        let loads = self.loads[start..].iter().zip(self.graph.loads(vertex));
        let same_part =
            self.parts.is_none_or(|parts| parts[group as usize] == parts[vertex as usize]);
        same_part && loads.into_iter().all(|(sum, load)| sum + load <= self.goal.size_max)
    }

    fn join(&mut self, group: u32, vertex: u32) {
        let resources = self.graph.resources();
        let start = group as usize * resources;
        let sums = &mut self.loads[start..start + resources];
        sums.iter_mut().zip(self.graph.loads(vertex)).for_each(|(sum, load)| *sum += load);
        self.group[vertex as usize] = group;
        self.unmatched[vertex as usize] = false;
        self.unmatched[group as usize] = false;
        self.count -= 1;
    }

    /// Adds a vertex to the neighboring group with the best rating.
    fn join_heaviest(&mut self, vertex: u32) {
        for &(neighbor, weight) in self.graph.neighbors(vertex) {
            self.sums.add(self.group[neighbor as usize], weight);
        }
        let mut best: Option<(i128, u32)> = None;
        for (group, weight) in self.sums.iter() {
            if group == vertex || !self.fits(group, vertex) {
                continue;
            }
            // Sizes below a quarter of the average all rate the same.
            let least = WHOLE / i64::from(self.graph.len()) / 4 + 1;
            let rating = (i128::from(weight) << 60) / i128::from(self.size(group).max(least));
            if best.is_none_or(|(best, other)| (rating, other) > (best, group)) {
                best = Some((rating, group));
            }
        }
        self.sums.clear();
        if let Some((_, group)) = best {
            self.join(group, vertex);
        }
    }

    /// Merges unmatched vertices that share their heaviest neighbor (two-hop matching), and
    /// isolated vertices.
    fn join_left_over(&mut self, order: &[u32], least: u32) {
        let mut waiting = vec![NONE; self.graph.len() as usize + 1];
        for &vertex in order {
            if self.count <= least {
                return;
            }
            if !self.unmatched[vertex as usize] {
                continue;
            }
            let heaviest = self.graph.neighbors(vertex).iter();
            let heaviest = heaviest.max_by_key(|(neighbor, weight)| (*weight, u32::MAX - neighbor));
            let place = heaviest.map_or(self.graph.len(), |(neighbor, _)| *neighbor) as usize;
            match waiting[place] {
                NONE => waiting[place] = vertex,
                group if self.fits(group, vertex) => {
                    self.join(group, vertex);
                    // Merge only pairs, except for isolated vertices.
                    if place < self.graph.len() as usize {
                        waiting[place] = NONE;
                    }
                }
                _ => waiting[place] = vertex,
            }
        }
    }

    fn numbered(self) -> (Vec<u32>, u32) {
        let mut numbers = vec![NONE; self.group.len()];
        let mut count = 0;
        for &group in &self.group {
            let number = &mut numbers[group as usize];
            if *number == NONE {
                *number = count;
                count += 1;
            }
        }
        (self.group.iter().map(|&group| numbers[group as usize]).collect(), count)
    }
}
