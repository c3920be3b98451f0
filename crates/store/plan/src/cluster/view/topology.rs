//! The topology distance between workers, and the traffic cost of a partition on each.
//!
//! Workers are the leaves of a tree. The root has one child for each value of the coarsest label,
//! each of those has one for each value of the next label, and so on. The distance between two
//! workers is the number of levels at which their paths differ. A partition's traffic cost on a
//! worker thus follows from its traffic to each tree node, in time independent of its number of
//! neighbors.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::WorkerState;

use super::WorkerSpec;

/// The number of levels that count as failure domains: zones and racks.
pub(crate) const DOMAIN_LEVELS: usize = 2;

/// Each worker's path in the topology tree.
#[derive(Debug, Clone)]
pub(crate) struct Topology {
    /// The labels that form the tree, from coarsest to finest.
    pub(crate) labels: Vec<String>,
    /// The number of nodes in each path.
    length: usize,
    /// For each worker, the nodes from the coarsest label down to the worker, whose node id is its
    /// own index.
    paths: Vec<u32>,
    workers: u32,
    /// The number of zones and of racks that have an active worker. Empty if all are in one rack.
    pub(crate) domains: Vec<usize>,
}

impl Topology {
    /// Builds the tree from `labels`, ordered from coarsest to finest.
    pub(crate) fn new(workers: &[WorkerSpec], labels: &[String]) -> Self {
        let mut nodes: BTreeMap<(u32, Option<&String>), u32> = BTreeMap::new();
        let mut paths = Vec::with_capacity(workers.len() * (labels.len() + 1));
        let count = u32::try_from(workers.len()).unwrap_or(u32::MAX);
        for (at, worker) in (0..).zip(workers) {
            let mut above = u32::MAX;
            for label in labels {
                let next = count.saturating_add(u32::try_from(nodes.len()).unwrap_or(u32::MAX));
                above = *nodes.entry((above, worker.labels.get(label))).or_insert(next);
                paths.push(above);
            }
            paths.push(at);
        }
        let (length, is_active) =
            (labels.len() + 1, |it: &WorkerSpec| it.state == WorkerState::Active);
        let active = || paths.chunks(length).zip(workers).filter(|(_, worker)| is_active(worker));
        let nodes =
            |level: usize| active().map(|(path, _)| path[level]).collect::<BTreeSet<_>>().len();
        let mut domains: Vec<usize> = (0..labels.len().min(DOMAIN_LEVELS)).map(nodes).collect();
        if domains.iter().all(|count| *count <= 1) {
            domains.clear();
        }
        Self { labels: labels.to_vec(), length, paths, workers: count, domains }
    }

    /// Returns a worker's nodes, from its zone down to itself.
    pub(crate) fn path(&self, worker: u32) -> &[u32] {
        let at = worker as usize;
        &self.paths[at * self.length..(at + 1) * self.length]
    }

    /// Returns the topology distance between two workers.
    pub(crate) fn distance(&self, a: u32, b: u32) -> u32 {
        let pairs = self.path(a).iter().zip(self.path(b));
        pairs.map(|(a, b)| u32::from(a != b)).sum()
    }
}

/// A partition's traffic, aggregated by topology node.
#[derive(Debug, Clone, Default)]
pub(crate) struct TrafficByNode {
    total: i128,
    /// For each node, the traffic into its subtree and the number of neighbors there.
    below: BTreeMap<u32, (i128, u32)>,
}

impl TrafficByNode {
    /// Records that a neighbor was placed on `worker`.
    pub(crate) fn add(&mut self, topology: &Topology, worker: u32, rate: i64) {
        self.total += i128::from(rate);
        for node in topology.path(worker) {
            let (sum, count) = self.below.entry(*node).or_default();
            *sum += i128::from(rate);
            *count += 1;
        }
    }

    /// Records that a neighbor left `worker`.
    pub(crate) fn remove(&mut self, topology: &Topology, worker: u32, rate: i64) {
        self.total -= i128::from(rate);
        for node in topology.path(worker) {
            let Some((sum, count)) = self.below.get_mut(node) else { continue };
            *sum -= i128::from(rate);
            *count -= 1;
            if *count == 0 {
                self.below.remove(node);
            }
        }
    }

    /// Returns the cost of the partition's traffic if it ran on `worker`.
    pub(crate) fn cost(&self, topology: &Topology, worker: u32) -> i64 {
        let below = |node: &u32| self.below.get(node).map_or(0, |(sum, _)| *sum);
        let cost: i128 = topology.path(worker).iter().map(|node| self.total - below(node)).sum();
        i64::try_from(cost).unwrap_or(i64::MAX)
    }

    /// Returns the workers that host a neighbor.
    pub(crate) fn workers(&self, topology: &Topology) -> impl Iterator<Item = u32> {
        self.below.range(..topology.workers).map(|(worker, _)| *worker)
    }
}
