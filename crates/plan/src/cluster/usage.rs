//! A tentative placement, with the loads and traffic costs that follow from it.
//!
//! Invariant: after any moves, a worker's allocated capacity equals the declared demand of its
//! partitions, and only that decides whether another partition fits. Loads use observed usage, or
//! the demand where there is none. A worker's load is its dominant share: the largest ratio of
//! usage to capacity, in parts per million. If a worker does not limit a resource that others
//! limit, the mean of their capacities is used. A resource that no worker limits is ignored, unless
//! no resource is limited at all: then each worker counts as having an equal share of the total
//! usage.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::plan::{Standing, WorkerStanding};

use super::{
    groups::GroupPlaces,
    holdings::Holdings,
    sums::HUB_DEGREE,
    topology::TrafficByNode,
    view::{ClusterView, UNLIMITED},
};
use crate::facts::imbalance_ppm;

/// A mutable assignment of partitions to workers. Hub and group indexes are empty if there are no
/// hubs or groups.
#[derive(Debug, Clone)]
pub(super) struct Usage<'a> {
    pub(super) view: &'a ClusterView,
    /// The worker of each partition.
    of: Vec<Option<u32>>,
    holdings: Holdings,
    /// The effective capacity for computing loads, by worker, then by resource. Never 0.
    weight: Vec<u128>,
    pub(super) spread: GroupPlaces,
    /// The total suspicion on each worker that has any.
    pub(super) suspects: BTreeMap<u32, usize>,
    /// The aggregated traffic of each hub.
    hub_traffic: BTreeMap<u32, TrafficByNode>,
    /// The record bytes of the partitions that were moved to each worker. Empty if the view has no
    /// byte limits.
    bytes: Vec<u64>,
}

const PPM: u128 = 1_000_000;

impl<'a> Usage<'a> {
    /// Starts with every partition on its current worker.
    pub(super) fn new(view: &'a ClusterView) -> Self {
        let by_node = |hub: u32| {
            let mut by_node = TrafficByNode::default();
            for (neighbor, rate) in view.neighbors(hub) {
                if let Some(worker) = view.worker_of[*neighbor as usize] {
                    by_node.add(&view.topology, worker, *rate);
                }
            }
            (hub, by_node)
        };
        Self {
            hub_traffic: view.sums.hubs.iter().copied().map(by_node).collect(),
            ..Self::without_traffic(view)
        }
    }

    /// Like `new`, but skips the hub index, for callers that need no traffic costs.
    pub(super) fn without_traffic(view: &'a ClusterView) -> Self {
        let mut spread = GroupPlaces::default();
        for partition in view.groups.members() {
            if let Some(worker) = view.worker_of[partition as usize] {
                spread.put(view, partition, worker);
            }
        }
        let mut suspects = BTreeMap::new();
        for (partition, tie) in view.ties.of.iter().filter(|(_, tie)| tie.suspicion > 0) {
            view.worker_of[*partition as usize]
                .inspect(|it| *suspects.entry(*it).or_default() += tie.suspicion);
        }
        Self {
            view,
            suspects,
            of: view.worker_of.clone(),
            holdings: view.sums.holdings.clone(),
            weight: weights(view),
            spread,
            hub_traffic: BTreeMap::new(),
            bytes: view.bytes.as_ref().map_or_else(Vec::new, |_| vec![0; view.workers.len()]),
        }
    }

    /// Returns the worker of a partition.
    pub(super) fn of(&self, partition: u32) -> Option<u32> {
        self.of[partition as usize]
    }

    /// Returns the partitions of a worker, in arbitrary order.
    pub(super) fn members(&self, worker: u32) -> &[u32] {
        &self.holdings.members[worker as usize]
    }

    /// Moves a partition.
    pub(super) fn shift(&mut self, partition: u32, to: u32) {
        if let Some(from) = self.of[partition as usize] {
            let view = self.view;
            self.holdings.remove(view, partition, from);
            self.spread.take(view, partition, from);
            if let Some(suspicion) = view.suspicion(partition) {
                self.suspects.entry(from).and_modify(|sum| *sum -= suspicion);
            }
            self.update_hubs(partition, |by_node, rate| by_node.remove(&view.topology, from, rate));
        }
        self.put(partition, to);
        if !self.bytes.is_empty() {
            let come = self.bytes[to as usize].saturating_add(self.bytes(partition, to));
            self.bytes[to as usize] = come;
        }
    }

    fn put(&mut self, partition: u32, to: u32) {
        self.of[partition as usize] = Some(to);
        let view = self.view;
        self.holdings.add(view, partition, to);
        self.spread.put(view, partition, to);
        if let Some(suspicion) = view.suspicion(partition) {
            *self.suspects.entry(to).or_default() += suspicion;
        }
        self.update_hubs(partition, |by_node, rate| by_node.add(&view.topology, to, rate));
    }

    /// Applies `update` to the aggregated traffic of each hub among a partition's neighbors.
    fn update_hubs(&mut self, partition: u32, update: impl Fn(&mut TrafficByNode, i64)) {
        if self.hub_traffic.is_empty() {
            return;
        }
        for (neighbor, rate) in self.view.neighbors(partition) {
            if let Some(by_node) = self.hub_traffic.get_mut(neighbor) {
                update(by_node, *rate);
            }
        }
    }

    /// Returns the first hard group that `partition` shares with another partition on `worker`, and
    /// that partition.
    pub(super) fn shared(&self, partition: u32, worker: u32) -> Option<(u32, u32)> {
        self.spread.shared(self.view, partition, worker)
    }

    /// Counts the unconnected partitions of the same network on `worker`. 0 for a connected partition.
    pub(super) fn kin(&self, partition: u32, worker: u32) -> u32 {
        let network = self.view.network_of_unconnected(partition);
        network.and_then(|it| self.holdings.unconnected.get(&(worker, it))).copied().unwrap_or(0)
    }

    /// Returns the size of a partition's record if `worker` owns it, or 0 if the view has no byte
    /// limits.
    pub(super) fn bytes(&self, partition: u32, worker: u32) -> u64 {
        let bytes = self.view.bytes.as_ref();
        bytes.map_or(0, |it| it.need[partition as usize].saturating_add(it.extra[worker as usize]))
    }

    /// Returns a lower bound of the size of a partition's record, on any worker.
    pub(super) fn bytes_least(&self, partition: u32) -> u64 {
        self.view.bytes.as_ref().map_or(0, |it| it.need[partition as usize])
    }

    /// Returns a worker's remaining byte budget for records.
    pub(super) fn bytes_left(&self, worker: u32) -> u64 {
        let at = worker as usize;
        let bytes = self.view.bytes.as_ref();
        bytes.map_or(u64::MAX, |it| it.left[at].saturating_sub(self.bytes[at]))
    }

    /// Adds a partition to a worker without removing it from its current one. Returns whether it
    /// fit.
    pub(super) fn add_without_removing(&mut self, partition: u32, to: u32) -> bool {
        let fits = self.fits(partition, to);
        self.put(partition, to);
        fits
    }

    pub(super) fn used(&self, worker: u32) -> &[u128] {
        let count = self.view.resources.len();
        &self.holdings.used[worker as usize * count..(worker as usize + 1) * count]
    }

    fn weight(&self, worker: u32) -> &[u128] {
        let count = self.view.resources.len();
        &self.weight[worker as usize * count..(worker as usize + 1) * count]
    }

    /// Returns the first resource whose demand on `worker` exceeds the capacity.
    pub(super) fn overloaded(&self, worker: u32) -> Option<usize> {
        let pairs = self.used(worker).iter().zip(self.view.capacity(worker));
        pairs.into_iter().position(|(used, gives)| used > gives)
    }

    /// Returns the usage of a worker's partitions, by resource.
    fn effective_usage(&self, worker: u32) -> &[u128] {
        let count = self.view.resources.len();
        &self.holdings.effective_usage[worker as usize * count..(worker as usize + 1) * count]
    }

    /// Returns a worker's load, in parts per million.
    pub(super) fn load(&self, worker: u32) -> u64 {
        share(self.effective_usage(worker).iter().copied().zip(self.weight(worker)))
    }

    /// Returns the load that a worker would have with `partition` added.
    pub(super) fn load_with(&self, worker: u32, partition: u32) -> u64 {
        let uses = self.view.effective_usage(partition).iter().map(|it| u128::from(*it));
        let sums = self
            .effective_usage(worker)
            .iter()
            .zip(uses)
            .map(|(effective_usage, uses)| effective_usage + uses);
        share(sums.zip(self.weight(worker)))
    }

    /// Returns the load that a worker would have without `partition`, which must be on it.
    pub(super) fn load_without(&self, worker: u32, partition: u32) -> u64 {
        let uses = self.view.effective_usage(partition).iter().map(|it| u128::from(*it));
        let rests = self
            .effective_usage(worker)
            .iter()
            .zip(uses)
            .map(|(effective_usage, uses)| effective_usage - uses);
        share(rests.zip(self.weight(worker)))
    }

    /// Returns the fair share: every worker's load if partitions were divisible. It is the largest
    /// ratio of total usage to the active workers' total capacity.
    pub(super) fn fair(&self) -> u64 {
        let count = self.view.resources.len();
        let shares = (0..count).map(|resource| {
            let takers = self.view.worker_numbers().filter(|worker| self.view.is_active(*worker));
            let gives = takers.map(|worker| self.weight(worker)[resource]);
            (self.view.sums.effective_usage[resource], gives.fold(0, u128::saturating_add).max(1))
        });
        let shares: Vec<(u128, u128)> = shares.collect();
        share(shares.iter().map(|(need, gives)| (*need, gives)))
    }

    /// Like `fair`, but only for `workers` and their partitions.
    pub(super) fn fair_among(&self, workers: &[u32]) -> u64 {
        let sum = |of: &dyn Fn(u32) -> u128| {
            workers.iter().map(|worker| of(*worker)).fold(0, u128::saturating_add)
        };
        let shares = (0..self.view.resources.len())
            .map(|at| (sum(&|it| self.effective_usage(it)[at]), sum(&|it| self.weight(it)[at])));
        let shares: Vec<(u128, u128)> = shares.collect();
        share(shares.iter().map(|(need, gives)| (*need, gives)))
    }

    /// Returns a partition's traffic cost on `worker`: the sum of rate times distance over its
    /// neighbors. Unplaced neighbors are ignored.
    pub(super) fn traffic(&self, partition: u32, worker: u32) -> i64 {
        if let Some(by_node) = self.traffic_by_node(partition) {
            return by_node.cost(&self.view.topology, worker);
        }
        let mut sum = 0_i64;
        for (neighbor, rate) in self.view.neighbors(partition) {
            if let Some(there) = self.of(*neighbor).filter(|there| *there != worker) {
                let distance = i64::from(self.view.distance(worker, there));
                sum = sum.saturating_add(rate.saturating_mul(distance));
            }
        }
        sum
    }

    fn traffic_by_node(&self, partition: u32) -> Option<&TrafficByNode> {
        let many = self.view.neighbors(partition).len() > HUB_DEGREE;
        many.then(|| self.hub_traffic.get(&partition)).flatten()
    }

    /// Returns the workers that host a neighbor of `partition`.
    pub(super) fn near(&self, partition: u32) -> BTreeSet<u32> {
        if let Some(by_node) = self.traffic_by_node(partition) {
            return by_node.workers(&self.view.topology).collect();
        }
        let neighbors = self.view.neighbors(partition).iter();
        neighbors.filter_map(|(neighbor, _)| self.of(*neighbor)).collect()
    }

    /// Returns the total traffic cost, counting each pair once.
    pub(super) fn all_traffic(&self) -> u64 {
        if self.of == self.view.worker_of {
            return u64::try_from(self.view.sums.traffic).unwrap_or(u64::MAX);
        }
        let placed = self.view.partition_numbers().filter_map(|it| Some((it, self.of(it)?)));
        let sum: u128 =
            placed.map(|(it, worker)| u128::from(self.traffic(it, worker).unsigned_abs())).sum();
        u64::try_from(sum / 2).unwrap_or(u64::MAX)
    }

    /// Returns a partition's dominant share of the total usage, in parts per million.
    pub(super) fn size(&self, partition: u32, totals: &[u128]) -> u64 {
        let uses = self.view.effective_usage(partition).iter().map(|it| u128::from(*it));
        share(uses.zip(totals))
    }

    /// Like `size`, for all partitions of `workers`.
    pub(super) fn size_of_workers(&self, workers: &[u32], totals: &[u128]) -> u64 {
        let sum = |at: usize| workers.iter().map(|it| self.effective_usage(*it)[at]).sum();
        share((0..totals.len()).map(sum).zip(totals))
    }

    /// Returns the total usage of all partitions by resource, each at least 1.
    pub(super) fn totals(&self) -> Vec<u128> {
        self.view.sums.effective_usage.iter().map(|total| (*total).max(1)).collect()
    }

    pub(super) fn standing(&self) -> Standing {
        let takers = self.view.worker_numbers().filter(|worker| self.view.is_active(*worker));
        let workers: Vec<WorkerStanding> = takers
            .map(|worker| WorkerStanding {
                worker: self.view.workers[worker as usize].name.clone(),
                partitions: u32::try_from(self.members(worker).len()).unwrap_or(u32::MAX),
                load_ppm: self.load(worker),
            })
            .collect();
        let loads: Vec<u64> = workers.iter().map(|worker| worker.load_ppm).collect();
        let deviation_ppm = imbalance_ppm(&loads);
        Standing { workers, deviation_ppm, traffic: self.all_traffic() }
    }
}

/// Returns the largest of the (part, whole) ratios, in parts per million.
fn share<'b>(of: impl Iterator<Item = (u128, &'b u128)>) -> u64 {
    let shares = of.map(|(part, whole)| part.saturating_mul(PPM) / (*whole).max(1));
    u64::try_from(shares.max().unwrap_or(0)).unwrap_or(u64::MAX)
}

fn weights(view: &ClusterView) -> Vec<u128> {
    let count = view.resources.len();
    let takers: Vec<u32> = view.worker_numbers().filter(|worker| view.is_active(*worker)).collect();
    let scale = |at: usize| view.observed.as_ref().map_or(1, |it| u128::from(it.scales[at]));
    let limits = |resource: usize| -> Vec<u128> {
        let gives = takers.iter().map(|worker| view.capacity(*worker)[resource]);
        gives.filter(|it| *it != UNLIMITED).map(|it| it * scale(resource)).collect()
    };
    let limits: Vec<Vec<u128>> = (0..count).map(limits).collect();
    let any = limits.iter().any(|limits| !limits.is_empty());
    let usual = |resource: usize| match limits[resource].as_slice() {
        [] if any => UNLIMITED,
        [] => view.sums.effective_usage[resource] / (takers.len().max(1) as u128),
        limits => limits.iter().sum::<u128>() / (limits.len() as u128),
    };
    let usual: Vec<u128> = (0..count).map(usual).collect();
    let weight = |worker: u32| {
        let gives = view.capacity(worker).iter().zip(&usual).enumerate();
        gives.map(
            |(at, (gives, usual))| if *gives == UNLIMITED { *usual } else { gives * scale(at) },
        )
    };
    view.worker_numbers().flat_map(weight).map(|weight| weight.max(1)).collect()
}
