//! A mutable assignment of vertices to parts, with each part's loads.
//!
//! Invariant: after any moves, a part's loads equal the sum of its vertices' loads.

use std::cmp::Reverse;

use super::{
    graph::{Graph, SparseAccumulator},
    limits::Limits,
};
use crate::partitioning::{tags::PartitionTags, view::NetworkView};

/// A vertex with more edges than this, or than there are parts, is a hub: its edge weight to each
/// part is cached.
pub(super) const HUB_DEGREE: usize = 48;
/// A hub's cache has a cell for each part, so it must also have an edge for this many parts.
const PARTS_PER_HUB_EDGE: usize = 8;

/// An assignment of vertices to parts.
#[derive(Debug, Clone)]
pub(super) struct Parts<'a> {
    pub(super) graph: &'a Graph,
    limits: &'a Limits,
    of: Vec<u32>,
    loads: Vec<i64>,
    members: Vec<u32>,
    hubs: Hubs,
    /// The conflict constraints. `None` if any vertex may be in any part.
    rules: Option<Rules<'a>>,
}

/// The tags that keep conflicting vertices in different parts.
#[derive(Debug, Clone)]
struct Rules<'a> {
    view: &'a NetworkView<'a>,
    partition_tags: PartitionTags,
}

/// The cached edge weight from each hub to each part, which avoids rescanning its neighbors.
#[derive(Debug, Clone, Default)]
struct Hubs {
    /// The row of each vertex; empty when there are no hubs.
    row_of: Vec<u32>,
    /// A row for each hub: the weight of its edges to each part.
    rows: Vec<i64>,
}

const NO_ROW: u32 = u32::MAX;

impl Hubs {
    fn of(graph: &Graph, of: &[u32], parts: usize) -> Self {
        let degree = HUB_DEGREE.min(parts).max(parts / PARTS_PER_HUB_EDGE);
        let is_hub = |vertex: &u32| graph.neighbors(*vertex).len() > degree;
        let hubs: Vec<u32> = (0..graph.len()).filter(is_hub).collect();
        if hubs.is_empty() {
            return Self::default();
        }
        let mut row_of = vec![NO_ROW; graph.len() as usize];
        let mut rows = vec![0; hubs.len() * parts];
        for (row, &hub) in (0..).zip(&hubs) {
            row_of[hub as usize] = row;
            for &(neighbor, weight) in graph.neighbors(hub) {
                rows[row as usize * parts + of[neighbor as usize] as usize] += weight;
            }
        }
        Self { row_of, rows }
    }

    fn row(&self, vertex: u32, parts: usize) -> Option<&[i64]> {
        let row = *self.row_of.get(vertex as usize).filter(|row| **row != NO_ROW)? as usize;
        Some(&self.rows[row * parts..(row + 1) * parts])
    }

    /// Updates the rows of a moved vertex's neighbors.
    fn follow(&mut self, graph: &Graph, vertex: u32, from: u32, to: u32, parts: usize) {
        if self.row_of.is_empty() {
            return;
        }
        for &(neighbor, weight) in graph.neighbors(vertex) {
            let row = self.row_of[neighbor as usize];
            if row != NO_ROW {
                let start = row as usize * parts;
                self.rows[start + from as usize] -= weight;
                self.rows[start + to as usize] += weight;
            }
        }
    }
}

/// A candidate move of a vertex.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Move {
    /// The target part.
    pub(super) to: u32,
    /// The reduction of the cut.
    pub(super) gain: i64,
    /// The change in excess load beyond the limits. Negative is an improvement.
    pub(super) excess: i64,
}

/// The effect of adding load to a part.
enum LoadEffect {
    Harmless,
    /// A load exceeds its limit, or exceeds it further.
    Harmful,
    /// The part is below its minimum, so the effect must be computed.
    Depends,
}

impl<'a> Parts<'a> {
    pub(super) fn new(graph: &'a Graph, limits: &'a Limits, of: Vec<u32>) -> Self {
        let (count, resources) = (limits.target.len(), graph.resources());
        let mut parts = Self {
            hubs: Hubs::of(graph, &of, count),
            graph,
            limits,
            of,
            loads: vec![0; count * resources],
            members: vec![0; count],
            rules: None,
        };
        for vertex in 0..graph.len() {
            let part = parts.of(vertex);
            parts.put(vertex, part);
        }
        parts
    }

    /// Makes [`Parts::may`] enforce the network's conflict constraints. The current assignment must
    /// satisfy them.
    pub(super) fn with_constraints(mut self, view: &'a NetworkView<'a>) -> Self {
        if view.has_conflicts() {
            let mut partition_tags = PartitionTags::default();
            view.numbers()
                .for_each(|vertex| partition_tags.put(view.tags(vertex), self.of(vertex)));
            self.rules = Some(Rules { view, partition_tags });
        }
        self
    }

    /// Returns whether the conflict constraints let a vertex move to a part.
    pub(super) fn is_allowed(&self, vertex: u32, to: u32) -> bool {
        self.rules
            .as_ref()
            .is_none_or(|rules| rules.partition_tags.fits(rules.view.tags(vertex), to))
    }

    /// Returns the number of parts.
    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.limits.target.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn limits(&self) -> &'a Limits {
        self.limits
    }

    /// Returns the part of a vertex.
    pub(super) fn of(&self, vertex: u32) -> u32 {
        self.of[vertex as usize]
    }

    /// Returns the number of vertices in a part.
    pub(super) fn members(&self, part: u32) -> u32 {
        self.members[part as usize]
    }

    pub(super) fn into_of(self) -> Vec<u32> {
        self.of
    }

    /// Returns the loads of a part, by resource.
    pub(super) fn loads(&self, part: u32) -> &[i64] {
        let start = part as usize * self.graph.resources();
        &self.loads[start..start + self.graph.resources()]
    }

    /// Returns the largest load of a part.
    pub(super) fn load(&self, part: u32) -> i64 {
        self.loads(part).iter().copied().max().unwrap_or(0)
    }

    /// Returns how far a part's largest load is above its target. Negative if it is below.
    pub(super) fn surplus(&self, part: u32) -> i64 {
        self.load(part) - self.limits.target[part as usize]
    }

    /// Returns the edge cut: the total weight of the edges between parts.
    pub(super) fn cut(&self) -> i64 {
        let cut_of = |vertex| {
            let away = self.graph.neighbors(vertex).iter();
            let away = away.filter(move |(other, _)| self.of(*other) != self.of(vertex));
            away.map(|(_, weight)| weight).sum::<i64>()
        };
        (0..self.graph.len()).map(cut_of).sum::<i64>() / 2
    }

    /// Returns the total amount by which loads violate their limits.
    pub(super) fn excess(&self) -> i64 {
        (0..self.count()).map(|part| self.excess_of(part, self.loads(part).iter().copied())).sum()
    }

    /// Returns the amount by which one part's loads violate its limits.
    pub(super) fn excess_at(&self, part: u32) -> i64 {
        self.excess_of(part, self.loads(part).iter().copied())
    }

    fn excess_of(&self, part: u32, loads: impl Iterator<Item = i64>) -> i64 {
        let (min, max) = (self.limits.min[part as usize], self.limits.max[part as usize]);
        let (mut above, mut largest) = (0, 0);
        for load in loads {
            above += (load - max).max(0);
            largest = load.max(largest);
        }
        above + (min - largest).max(0)
    }

    /// Returns whether any neighbor of a vertex is in another part.
    pub(super) fn is_on_border(&self, vertex: u32) -> bool {
        let part = self.of(vertex);
        self.graph.neighbors(vertex).iter().any(|(other, _)| self.of(*other) != part)
    }

    /// Returns the change in excess if `vertex` moved to `to`.
    pub(super) fn excess_of_move(&self, vertex: u32, to: u32) -> i64 {
        let (from, moved) = (self.of(vertex), self.graph.loads(vertex));
        let (left, joined) = (self.loads(from), self.loads(to));
        let after_from = left.iter().zip(moved).map(|(sum, load)| sum - load);
        let after_to = joined.iter().zip(moved).map(|(sum, load)| sum + load);
        self.excess_of(from, after_from) - self.excess_at(from) + self.excess_of(to, after_to)
            - self.excess_at(to)
    }

    /// Returns the best move of a vertex to an adjacent part that does not increase the excess.
    /// Ties go to the part that is further below its target, then to the lower number.
    pub(super) fn best_move(&self, vertex: u32, sums: &mut SparseAccumulator) -> Option<Move> {
        let from = self.of(vertex);
        if self.members(from) == 1 {
            return None;
        }
        if let Some(row) = self.hubs.row(vertex, self.members.len()) {
            let connected = (0..).zip(row.iter().copied()).filter(|(_, weight)| *weight > 0);
            return self.best_of(vertex, row[from as usize], connected);
        }
        self.sum_connections(vertex, sums);
        let best = self.best_of(vertex, sums.of(from), sums.iter());
        sums.clear();
        best
    }

    /// Returns the best move among the `connected` parts, given as (part, edge weight).
    fn best_of(
        &self,
        vertex: u32,
        inside: i64,
        connected: impl Iterator<Item = (u32, i64)>,
    ) -> Option<Move> {
        let (from, moved) = (self.of(vertex), self.graph.loads(vertex));
        let may_leave = self.may_leave(from, moved);
        let mut best: Option<(Move, i64)> = None;
        for (to, weight) in connected {
            let gain = weight - inside;
            if to == from || best.is_some_and(|(best, _)| best.gain > gain) {
                continue;
            }
            let excess = match self.joining(to, moved) {
                LoadEffect::Harmless if may_leave => 0,
                LoadEffect::Harmful if may_leave => continue,
                _ => self.excess_of_move(vertex, to),
            };
            if excess > 0 || !self.is_allowed(vertex, to) {
                continue;
            }
            let headroom = self.limits.target[to as usize] - self.load(to);
            let rank = (gain, headroom, Reverse(to));
            if best.is_none_or(|(best, other)| rank > (best.gain, other, Reverse(best.to))) {
                best = Some((Move { to, gain, excess }, headroom));
            }
        }
        best.map(|(found, _)| found)
    }

    /// Returns whether a part is within its limits both before and after losing `loads`.
    #[inline]
    fn may_leave(&self, part: u32, loads: &[i64]) -> bool {
        let (min, max) = (self.limits.min[part as usize], self.limits.max[part as usize]);
        let mut rest = 0;
        for (sum, load) in self.loads(part).iter().zip(loads) {
            if *sum > max {
                return false;
            }
            rest = rest.max(sum - load);
        }
        rest >= min
    }

    /// Classifies the effect of adding `loads` to a part.
    #[inline]
    fn joining(&self, part: u32, loads: &[i64]) -> LoadEffect {
        let (min, max) = (self.limits.min[part as usize], self.limits.max[part as usize]);
        let (mut had, mut fits) = (0, true);
        for (sum, load) in self.loads(part).iter().zip(loads) {
            fits &= sum + load <= max || *load == 0;
            had = had.max(*sum);
        }
        match (had >= min, fits) {
            (true, true) => LoadEffect::Harmless,
            (true, false) => LoadEffect::Harmful,
            (false, _) => LoadEffect::Depends,
        }
    }

    /// Adds the vertex's edge weight to each part into `sums`.
    pub(super) fn sum_connections(&self, vertex: u32, sums: &mut SparseAccumulator) {
        if let Some(row) = self.hubs.row(vertex, self.members.len()) {
            for (part, &weight) in (0..).zip(row).filter(|(_, weight)| **weight > 0) {
                sums.add(part, weight);
            }
            return;
        }
        for &(other, weight) in self.graph.neighbors(vertex) {
            sums.add(self.of(other), weight);
        }
    }

    /// Returns a vertex's edge weight to its own part and to `to`.
    pub(super) fn connections(&self, vertex: u32, to: u32) -> (i64, i64) {
        let (from, mut inside, mut outside) = (self.of(vertex), 0, 0);
        if let Some(row) = self.hubs.row(vertex, self.members.len()) {
            return (row[from as usize], row[to as usize]);
        }
        for &(other, weight) in self.graph.neighbors(vertex) {
            let part = self.of(other);
            if part == from {
                inside += weight;
            } else if part == to {
                outside += weight;
            }
        }
        (inside, outside)
    }

    /// Moves a vertex.
    pub(super) fn shift(&mut self, vertex: u32, to: u32) {
        let from = self.of(vertex);
        let resources = self.graph.resources();
        let start = from as usize * resources;
        let loads = self.graph.loads(vertex);
        self.loads[start..start + resources]
            .iter_mut()
            .zip(loads)
            .for_each(|(sum, load)| *sum -= load);
        self.members[from as usize] -= 1;
        if let Some(Rules { view, partition_tags }) = &mut self.rules {
            partition_tags.take(view.tags(vertex), from);
            partition_tags.put(view.tags(vertex), to);
        }
        self.put(vertex, to);
        self.hubs.follow(self.graph, vertex, from, to, self.members.len());
    }

    fn put(&mut self, vertex: u32, to: u32) {
        let resources = self.graph.resources();
        let start = to as usize * resources;
        let loads = self.graph.loads(vertex);
        self.loads[start..start + resources]
            .iter_mut()
            .zip(loads)
            .for_each(|(sum, load)| *sum += load);
        self.members[to as usize] += 1;
        self.of[vertex as usize] = to;
    }
}
