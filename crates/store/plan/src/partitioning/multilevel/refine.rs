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

use super::{graph::SparseAccumulator, parts::Parts, rng::Rng};

/// Bounds on the work of refinement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effort {
    /// The maximum number of rounds.
    pub(super) rounds: u32,
    /// The number of vertices that each search starts from.
    pub(super) seeds: usize,
    /// The number of moves without improvement after which a search ends.
    pub(super) moves_without_gain_max: usize,
    /// Refinement ends after a round that reduces the cut by less than `1 / min_gain_divisor`.
    pub(super) min_gain_divisor: i64,
}

/// Refines until a round gains too little or the round limit is reached.
pub(super) fn refine(parts: &mut Parts<'_>, effort: Effort, rng: &mut Rng) {
    refine_some(parts, effort, rng, |_| true);
}

/// Like `refine`, but moves only the vertices that `may_move` allows.
pub(super) fn refine_some(
    parts: &mut Parts<'_>,
    effort: Effort,
    rng: &mut Rng,
    may_move: impl Fn(u32) -> bool,
) {
    let mut search = Search::new(parts);
    let mut cut = search.parts.cut();
    for _ in 0..effort.rounds {
        let excess = search.parts.excess();
        let improved = search.round(effort, rng, &may_move);
        if excess == 0 && improved.saturating_mul(effort.min_gain_divisor) < cut.max(1) {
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
    sums: SparseAccumulator,
    /// The gain with which each vertex is queued; heap entries with another gain are stale. The
    /// true gain may have dropped, which is detected when the vertex is popped.
    queued_gain: Vec<i64>,
    locked: Vec<bool>,
    heap: BinaryHeap<(i64, u32)>,
    moves: Vec<(u32, u32)>,
}

const NOT_QUEUED: i64 = i64::MIN;

/// A search does not expand from a vertex with more neighbors than this, since it would end long
/// before reaching them.
const SPREADING_DEGREE: usize = 100;

impl<'a, 'g> Search<'a, 'g> {
    fn new(parts: &'a mut Parts<'g>) -> Self {
        let count = parts.graph.len() as usize;
        Self {
            sums: SparseAccumulator::new(parts.count()),
            queued_gain: vec![NOT_QUEUED; count],
            locked: vec![false; count],
            heap: BinaryHeap::new(),
            moves: Vec::new(),
            parts,
        }
    }

    /// Runs searches until every boundary vertex has been part of one. Returns the reduction of the
    /// cut.
    fn round(&mut self, effort: Effort, rng: &mut Rng, may_move: &impl Fn(u32) -> bool) -> i64 {
        for (vertex, locked) in (0..).zip(&mut self.locked) {
            *locked = !may_move(vertex);
        }
        let mut border = rng.permutation(self.parts.graph.len());
        border.retain(|&vertex| self.parts.is_on_border(vertex));
        let searches = border.chunks(effort.seeds.max(1));
        searches.map(|seeds| self.search(seeds, effort.moves_without_gain_max)).sum()
    }

    fn search(&mut self, seeds: &[u32], moves_without_gain_max: usize) -> i64 {
        for &vertex in seeds {
            if !self.locked[vertex as usize] {
                self.consider(vertex);
            }
        }
        let (mut gained, mut excess, mut best, mut kept) = (0, 0, (0, 0), 0);
        while let Some((gain, vertex)) = self.heap.pop() {
            if self.queued_gain[vertex as usize] != gain {
                continue;
            }
            self.queued_gain[vertex as usize] = NOT_QUEUED;
            let Some(found) = self.parts.best_move(vertex, &mut self.sums) else { continue };
            if found.gain < gain {
                self.enqueue(vertex, found.gain);
                continue;
            }
            let from = self.parts.of(vertex);
            self.parts.shift(vertex, found.to);
            self.locked[vertex as usize] = true;
            self.moves.push((vertex, from));
            gained += found.gain;
            excess += found.excess;
            // Accept ties too, so that boundaries can drift until they find a smaller cut.
            if (-excess, gained) >= best {
                best = (-excess, gained);
                kept = self.moves.len();
            } else if self.moves.len() - kept > moves_without_gain_max {
                break;
            }
            self.touch_neighbors(vertex, from);
        }
        for (_, vertex) in self.heap.drain() {
            self.queued_gain[vertex as usize] = NOT_QUEUED;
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
            let (part, gain) = (self.parts.of(neighbor), self.queued_gain[neighbor as usize]);
            // Neighbors in the target part only lose gain.
            if part == to || self.locked[neighbor as usize] {
                continue;
            }
            if gain != NOT_QUEUED {
                let more = if part == from { 2 * weight } else { weight };
                self.enqueue(neighbor, gain + more);
            } else if spreads {
                self.consider(neighbor);
            }
        }
    }

    /// Queues a vertex with the gain of its best move, if it has one.
    fn consider(&mut self, vertex: u32) {
        match self.parts.best_move(vertex, &mut self.sums) {
            Some(found) if self.queued_gain[vertex as usize] != found.gain => {
                self.enqueue(vertex, found.gain);
            }
            Some(_) => {}
            None => self.queued_gain[vertex as usize] = NOT_QUEUED,
        }
    }

    fn enqueue(&mut self, vertex: u32, gain: i64) {
        self.queued_gain[vertex as usize] = gain;
        self.heap.push((gain, vertex));
    }
}
