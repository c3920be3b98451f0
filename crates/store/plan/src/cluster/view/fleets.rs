//! Fleets: sets of active workers that can exchange partitions.
//!
//! Two workers are in one fleet when the labels of both satisfy some partition, directly or through other
//! workers. No partition can move between fleets, so each fleet has its own fair share.

use std::collections::BTreeMap;

use super::{Labels, WorkerSpec, label_index::LabelIndex};

/// The fleets of a cluster. Each is identified by the position of its first worker.
#[derive(Debug)]
pub(crate) struct Fleets<'a> {
    /// Union-find forest over worker positions.
    parents: Vec<usize>,
    /// For each set of required labels, a worker that has them.
    hosts: BTreeMap<&'a Labels, Option<usize>>,
}

impl<'a> Fleets<'a> {
    /// Computes the fleets. For each distinct set of required labels, scans only the workers that
    /// have its rarest label.
    pub(crate) fn new<'w>(
        workers: impl IntoIterator<Item = &'w WorkerSpec>,
        requirements: impl IntoIterator<Item = &'a Labels>,
    ) -> Self {
        let workers: Vec<&WorkerSpec> = workers.into_iter().collect();
        let index = LabelIndex::of(workers.iter().copied());
        let mut joins_left = index.candidates(&Labels::new()).count().saturating_sub(1);
        let mut fleets = Self { parents: (0..workers.len()).collect(), hosts: BTreeMap::new() };
        for requires in requirements {
            if fleets.hosts.contains_key(requires) {
                continue;
            }
            let mut candidates = index.candidates(requires).map(|at| at as usize);
            let first = candidates.find(|at| workers[*at].has(requires));
            if let Some(first) = first.filter(|_| joins_left > 0) {
                for at in candidates {
                    if fleets.root(at) != fleets.root(first) && workers[at].has(requires) {
                        fleets.join(first, at);
                        joins_left -= 1;
                    }
                }
            }
            fleets.hosts.insert(requires, first);
        }
        // A parent precedes its children, so one pass points every worker at its root.
        (0..workers.len()).for_each(|at| fleets.parents[at] = fleets.parents[fleets.parents[at]]);
        fleets
    }

    /// The fleet of the worker at this position. An inactive worker is alone in its fleet.
    pub(crate) fn of_worker(&self, at: usize) -> usize {
        self.parents[at]
    }

    /// The fleet that can run a partition with these required labels. None: no active worker can.
    pub(crate) fn of_partition(&self, requires: &Labels) -> Option<usize> {
        self.hosts.get(requires).copied().flatten().map(|at| self.of_worker(at))
    }

    fn join(&mut self, a: usize, b: usize) {
        let (a, b) = (self.root(a), self.root(b));
        self.parents[a.max(b)] = a.min(b);
    }

    fn root(&mut self, mut at: usize) -> usize {
        while self.parents[at] != at {
            self.parents[at] = self.parents[self.parents[at]];
            at = self.parents[at];
        }
        at
    }
}
