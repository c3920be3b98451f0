//! Refinement: moves boundary vertices to the parts that they are better connected to.
//!
//! Runs many localized searches. Each starts from a few vertices, makes the best move even if the
//! cut grows, continues with that vertex's neighbors, and rolls back to the best state seen. A
//! moved vertex is locked until the next round.
//!
//! Sources: C. Fiduccia, R. Mattheyses, "A linear-time heuristic for improving network partitions",
//! DAC 1982; P. Sanders, C. Schulz, "Engineering multilevel graph partitioning algorithms", ESA 2011
//! (many small searches).

use std::collections::BinaryHeap;

use super::{draw::Draw, graph::Sums, parts::Parts};

/// Bounds on the work of refinement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effort {
    /// The maximum number of rounds.
    pub(super) rounds: u32,
    /// The number of vertices that each search starts from.
    pub(super) seeds: usize,
    /// The number of moves without improvement after which a search ends.
    pub(super) patience: usize,
    /// Refinement ends after a round that reduces the cut by less than `1 / worth`.
    pub(super) worth: i64,
}

/// Refines until a round gains too little or the round limit is reached.
pub(super) fn refine(parts: &mut Parts<'_>, effort: Effort, draw: &mut Draw) {
    refine_some(parts, effort, draw, |_| true);
}

/// Like `refine`, but moves only the vertices that `may_move` allows.
pub(super) fn refine_some(
    parts: &mut Parts<'_>,
    effort: Effort,
    draw: &mut Draw,
    may_move: impl Fn(u32) -> bool,
) {
    let mut search = Search::new(parts);
    let mut cut = search.parts.cut();
    for _ in 0..effort.rounds {
        let excess = search.parts.excess();
        let improved = search.round(effort, draw, &may_move);
        if excess == 0 && improved.saturating_mul(effort.worth) < cut.max(1) {
            return;
        }
        if excess > 0 && improved <= 0 && search.parts.excess() >= excess {
            return;
        }
        cut -= improved;
    }
}

struct Search<'a, 'g> {
    parts: &'a mut Parts<'g>,
    sums: Sums,
    /// The gain with which each vertex is queued; heap entries with another gain are stale. The
    /// true gain may have dropped, which is detected when the vertex is popped.
    waiting: Vec<i64>,
    rests: Vec<bool>,
    heap: BinaryHeap<(i64, u32)>,
    moves: Vec<(u32, u32)>,
}

const NOT_WAITING: i64 = i64::MIN;

/// A search does not expand from a vertex with more neighbors than this, since it would end long
/// before reaching them.
const SPREADING_DEGREE: usize = 100;

impl<'a, 'g> Search<'a, 'g> {
    fn new(parts: &'a mut Parts<'g>) -> Self {
        let count = parts.graph.len() as usize;
        Self {
            sums: Sums::new(parts.count()),
            waiting: vec![NOT_WAITING; count],
            rests: vec![false; count],
            heap: BinaryHeap::new(),
            moves: Vec::new(),
            parts,
        }
    }

    /// Runs searches until every boundary vertex has been part of one. Returns the reduction of the
    /// cut.
    fn round(&mut self, effort: Effort, draw: &mut Draw, may_move: &impl Fn(u32) -> bool) -> i64 {
        for (vertex, rests) in (0..).zip(&mut self.rests) {
            *rests = !may_move(vertex);
        }
        let mut border = draw.order(self.parts.graph.len());
        border.retain(|&vertex| self.parts.is_on_border(vertex));
        let searches = border.chunks(effort.seeds.max(1));
        searches.map(|seeds| self.search(seeds, effort.patience)).sum()
    }

    fn search(&mut self, seeds: &[u32], patience: usize) -> i64 {
        for &vertex in seeds {
            if !self.rests[vertex as usize] {
                self.consider(vertex);
            }
        }
        let (mut gained, mut excess, mut best, mut kept) = (0, 0, (0, 0), 0);
        while let Some((gain, vertex)) = self.heap.pop() {
            if self.waiting[vertex as usize] != gain {
                continue;
            }
            self.waiting[vertex as usize] = NOT_WAITING;
            let Some(found) = self.parts.best_move(vertex, &mut self.sums) else { continue };
            if found.gain < gain {
                self.wait(vertex, found.gain);
                continue;
            }
            let from = self.parts.of(vertex);
            self.parts.shift(vertex, found.to);
            self.rests[vertex as usize] = true;
            self.moves.push((vertex, from));
            gained += found.gain;
            excess += found.excess;
            // Accept ties too, so that boundaries can drift until they find a smaller cut.
            if (-excess, gained) >= best {
                best = (-excess, gained);
                kept = self.moves.len();
            } else if self.moves.len() - kept > patience {
                break;
            }
            self.touch_neighbors(vertex, from);
        }
        for (_, vertex) in self.heap.drain() {
            self.waiting[vertex as usize] = NOT_WAITING;
        }
        while self.moves.len() > kept {
            if let Some((vertex, from)) = self.moves.pop() {
                self.parts.shift(vertex, from);
            }
        }
        self.moves.clear();
        best.1
    }

    /// Raises the queued gains of a moved vertex's neighbors, or queues them for the first time.
    fn touch_neighbors(&mut self, vertex: u32, from: u32) {
        let (graph, to) = (self.parts.graph, self.parts.of(vertex));
        let neighbors = graph.neighbors(vertex);
        let spreads = neighbors.len() <= SPREADING_DEGREE;
        for &(neighbor, weight) in neighbors {
            let (part, gain) = (self.parts.of(neighbor), self.waiting[neighbor as usize]);
            // Neighbors in the target part only lose gain.
            if part == to || self.rests[neighbor as usize] {
                continue;
            }
            if gain != NOT_WAITING {
                let more = if part == from { 2 * weight } else { weight };
                self.wait(neighbor, gain + more);
            } else if spreads {
                self.consider(neighbor);
            }
        }
    }

    /// Queues a vertex with the gain of its best move, if it has one.
    fn consider(&mut self, vertex: u32) {
        match self.parts.best_move(vertex, &mut self.sums) {
            Some(found) if self.waiting[vertex as usize] != found.gain => {
                self.wait(vertex, found.gain);
            }
            Some(_) => {}
            None => self.waiting[vertex as usize] = NOT_WAITING,
        }
    }

    fn wait(&mut self, vertex: u32, gain: i64) {
        self.waiting[vertex as usize] = gain;
        self.heap.push((gain, vertex));
    }
}
