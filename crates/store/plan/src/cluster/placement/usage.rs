//! A tentative placement, with the loads and traffic costs that follow from it.
//!
//! Invariant: after any moves, a worker's allocated capacity equals the declared demand of its
//! partitions, and only that decides whether another partition fits. Loads use observed usage, or
//! the demand where there is none. A worker's load is its dominant share: the largest ratio of
//! usage to [effective capacity](crate::cluster::view::weights), in parts per million.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::registry::plan::{Standing, WorkerStanding};

use crate::{
    cluster::view::{
        ClusterView,
        groups::GroupPlaces,
        holdings::{Holdings, Totals},
        paged::Paged,
        sums::HUB_DEGREE,
        topology::TrafficByNode,
        weights::{Weights, share},
    },
    partitioning::facts::imbalance_ppm,
};

/// A mutable assignment of partitions to workers. Hub and group indexes are empty if there are no
/// hubs or groups.
#[derive(Debug, Clone)]
pub(crate) struct Usage<'a> {
    pub(crate) view: &'a ClusterView,
    /// The worker of each partition.
    of: Paged<Option<u32>>,
    holdings: Holdings,
    weights: Weights<'a>,
    /// By worker: the load of each resource that it uses, with that resource.
    loads: Vec<BTreeSet<(u64, usize)>>,
    pub(crate) spread: GroupPlaces,
    /// The total suspicion on each worker that has any.
    pub(crate) suspects: BTreeMap<u32, usize>,
    /// The aggregated traffic of each hub.
    hub_traffic: BTreeMap<u32, TrafficByNode>,
    /// The record bytes of the partitions that were moved to each worker. Empty if the view has no
    /// byte limits.
    bytes: Vec<u64>,
}

impl<'a> Usage<'a> {
    /// Starts with every partition on its current worker.
    pub(crate) fn new(view: &'a ClusterView) -> Self {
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
    pub(crate) fn without_traffic(view: &'a ClusterView) -> Self {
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
        let weights = Weights::of(view);
        let loads = (0..).zip(&view.sums.holdings.effective_usage).map(|(worker, usage)| {
            usage.iter().map(|(at, usage)| (weights.load(worker, *at, *usage), *at)).collect()
        });
        Self {
            view,
            suspects,
            of: view.worker_of.clone(),
            holdings: view.sums.holdings.clone(),
            loads: loads.collect(),
            weights,
            spread,
            hub_traffic: BTreeMap::new(),
            bytes: view.bytes.as_ref().map_or_else(Vec::new, |_| vec![0; view.workers.len()]),
        }
    }

    /// Returns the worker of a partition.
    pub(crate) fn of(&self, partition: u32) -> Option<u32> {
        self.of[partition as usize]
    }

    /// Returns the partitions of a worker, in arbitrary order.
    pub(crate) fn members(&self, worker: u32) -> &[u32] {
        &self.holdings.members[worker as usize]
    }

    /// Moves a partition.
    pub(crate) fn shift(&mut self, partition: u32, to: u32) {
        if let Some(from) = self.of[partition as usize] {
            let view = self.view;
            self.update_loads(partition, from, |sum, own| sum - own);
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
        self.update_loads(partition, to, |sum, own| sum + own);
        self.holdings.add(view, partition, to);
        self.spread.put(view, partition, to);
        if let Some(suspicion) = view.suspicion(partition) {
            *self.suspects.entry(to).or_default() += suspicion;
        }
        self.update_hubs(partition, |by_node, rate| by_node.add(&view.topology, to, rate));
    }

    /// Updates a worker's loads, before its holdings gain or lose a partition.
    fn update_loads(&mut self, partition: u32, worker: u32, change: fn(u128, u128) -> u128) {
        let view = self.view;
        for (resource, own) in view.effective_usage(partition).iter() {
            let before = self.effective_usage(worker, resource);
            let loads = &mut self.loads[worker as usize];
            loads.remove(&(self.weights.load(worker, resource, before), resource));
            loads.insert((self.weights.load(worker, resource, change(before, own)), resource));
        }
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
    pub(crate) fn shared(&self, partition: u32, worker: u32) -> Option<(u32, u32)> {
        self.spread.shared(self.view, partition, worker)
    }

    /// Counts the unconnected partitions of the same network on `worker`. 0 for a connected partition.
    pub(crate) fn kin(&self, partition: u32, worker: u32) -> u32 {
        let network = self.view.network_of_unconnected(partition);
        network.and_then(|it| self.holdings.unconnected.get(&(worker, it))).copied().unwrap_or(0)
    }

    /// Returns the size of a partition's record if `worker` owns it, or 0 if the view has no byte
    /// limits.
    pub(crate) fn bytes(&self, partition: u32, worker: u32) -> u64 {
        let bytes = self.view.bytes.as_ref();
        bytes.map_or(0, |it| it.need[partition as usize].saturating_add(it.extra[worker as usize]))
    }

    /// Returns a lower bound of the size of a partition's record, on any worker.
    pub(crate) fn bytes_least(&self, partition: u32) -> u64 {
        self.view.bytes.as_ref().map_or(0, |it| it.need[partition as usize])
    }

    /// Returns a worker's remaining byte budget for records.
    pub(crate) fn bytes_left(&self, worker: u32) -> u64 {
        let at = worker as usize;
        let bytes = self.view.bytes.as_ref();
        bytes.map_or(u64::MAX, |it| it.left[at].saturating_sub(self.bytes[at]))
    }

    /// Adds a partition to a worker without removing it from its current one. Returns whether it
    /// fit.
    pub(crate) fn add_without_removing(&mut self, partition: u32, to: u32) -> bool {
        let fits = self.fits(partition, to);
        self.put(partition, to);
        fits
    }

    /// Returns the declared demand for a resource on a worker.
    pub(crate) fn used(&self, worker: u32, resource: usize) -> u128 {
        self.holdings.used[worker as usize].get(&resource).copied().unwrap_or(0)
    }

    /// Returns the capacity of a resource that a worker has left.
    pub(crate) fn free(&self, worker: u32, resource: usize) -> u128 {
        self.view.capacity(worker, resource).saturating_sub(self.used(worker, resource))
    }

    /// Returns the first resource whose demand on `worker` exceeds the capacity.
    pub(crate) fn overloaded(&self, worker: u32) -> Option<usize> {
        let mut limits = self.view.capacity[worker as usize].iter();
        limits.find(|(at, capacity)| self.used(worker, *at) > *capacity).map(|(at, _)| at)
    }

    fn effective_usage(&self, worker: u32, resource: usize) -> u128 {
        self.holdings.effective_usage[worker as usize].get(&resource).copied().unwrap_or(0)
    }

    /// Returns the usage of all partitions of `workers`.
    fn usage_of_workers(&self, workers: &[u32]) -> Totals {
        let mut totals = Totals::new();
        for (at, usage) in
            workers.iter().flat_map(|it| &self.holdings.effective_usage[*it as usize])
        {
            *totals.entry(*at).or_default() += usage;
        }
        totals
    }

    /// Returns a worker's load, in parts per million.
    pub(crate) fn load(&self, worker: u32) -> u64 {
        self.loads[worker as usize].last().map_or(0, |(load, _)| *load)
    }

    /// Returns the load that a worker would have with `partition` added.
    pub(crate) fn load_with(&self, worker: u32, partition: u32) -> u64 {
        let load = |(at, own): (usize, u128)| {
            self.weights.load(worker, at, self.effective_usage(worker, at) + own)
        };
        self.view.effective_usage(partition).iter().map(load).fold(self.load(worker), u64::max)
    }

    /// Returns the load that a worker would have without `partition`, which must be on it.
    pub(crate) fn load_without(&self, worker: u32, partition: u32) -> u64 {
        let uses = self.view.effective_usage(partition);
        let unchanged = self.loads[worker as usize].iter().rfind(|(_, at)| uses.get(*at) == 0);
        let load = |(at, own): (usize, u128)| {
            self.weights.load(worker, at, self.effective_usage(worker, at) - own)
        };
        uses.iter().map(load).fold(unchanged.map_or(0, |(load, _)| *load), u64::max)
    }

    /// Returns the fair share: every worker's load if partitions were divisible. It is the largest
    /// ratio of total usage to the active workers' total capacity, without the reserved workers and their partitions.
    pub(crate) fn fair(&self) -> u64 {
        let view = self.view;
        let mut totals = view.sums.effective_usage.clone();
        for (_, id) in view.ties.reserved.iter().filter(|(worker, _)| view.is_active(**worker)) {
            let usage = view.partition(id).map(|partition| view.effective_usage(partition));
            for (resource, own) in usage.iter().flat_map(|usage| usage.iter()) {
                totals[resource] -= own;
            }
        }

        let takers: Vec<u32> = view.worker_numbers().filter(|it| view.is_shared(*it)).collect();
        self.weights.even_load(&takers, totals.into_iter().enumerate())
    }

    /// Like `fair`, but only for `workers` and their partitions.
    pub(crate) fn fair_among(&self, workers: &[u32]) -> u64 {
        self.fair_with(workers, None)
    }

    /// Like `fair_among`, if the workers also had an `arriving` partition.
    pub(crate) fn fair_with(&self, workers: &[u32], arriving: Option<u32>) -> u64 {
        let mut totals = self.usage_of_workers(workers);
        for (at, usage) in arriving.iter().flat_map(|it| self.view.effective_usage(*it).iter()) {
            *totals.entry(at).or_default() += usage;
        }
        self.weights.even_load(workers, totals.into_iter())
    }

    /// Returns a partition's traffic cost on `worker`: the sum of rate times distance over its
    /// neighbors. Unplaced neighbors are ignored.
    pub(crate) fn traffic(&self, partition: u32, worker: u32) -> i64 {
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
    pub(crate) fn near(&self, partition: u32) -> BTreeSet<u32> {
        if let Some(by_node) = self.traffic_by_node(partition) {
            return by_node.workers(&self.view.topology).collect();
        }
        let neighbors = self.view.neighbors(partition).iter();
        neighbors.filter_map(|(neighbor, _)| self.of(*neighbor)).collect()
    }

    /// Returns the total traffic cost, counting each pair once.
    pub(crate) fn all_traffic(&self) -> u64 {
        // The partitions of sets have no traffic.
        let connected = 0..self.view.first_of_sets;
        if connected.clone().all(|it| self.of(it) == self.view.worker_of[it as usize]) {
            return u64::try_from(self.view.sums.traffic).unwrap_or(u64::MAX);
        }
        let placed = connected.filter_map(|it| Some((it, self.of(it)?)));
        let sum: u128 =
            placed.map(|(it, worker)| u128::from(self.traffic(it, worker).unsigned_abs())).sum();
        u64::try_from(sum / 2).unwrap_or(u64::MAX)
    }

    /// Returns a partition's dominant share of the total usage, in parts per million.
    pub(crate) fn size(&self, partition: u32, totals: &[u128]) -> u64 {
        dominant_share(self.view.effective_usage(partition).iter(), totals)
    }

    /// Like `size`, for all partitions of `workers`.
    pub(crate) fn size_of_workers(&self, workers: &[u32], totals: &[u128]) -> u64 {
        dominant_share(self.usage_of_workers(workers).into_iter(), totals)
    }

    /// Returns the total usage of all partitions by resource, each at least 1.
    pub(crate) fn totals(&self) -> Vec<u128> {
        self.view.sums.effective_usage.iter().map(|total| (*total).max(1)).collect()
    }

    pub(crate) fn standing(&self) -> Standing {
        let takers = self.view.worker_numbers().filter(|worker| self.view.is_active(*worker));
        let relative = self.relative_loads();
        let workers: Vec<WorkerStanding> = takers
            .map(|worker| WorkerStanding {
                worker: self.view.workers[worker as usize].name.clone(),
                partitions: u32::try_from(self.members(worker).len()).unwrap_or(u32::MAX),
                load_ppm: relative[worker as usize],
            })
            .collect();
        let loads: Vec<u64> = workers.iter().map(|worker| worker.load_ppm).collect();
        let deviation_ppm = imbalance_ppm(&loads);
        Standing { workers, deviation_ppm, traffic: self.all_traffic() }
    }
}

fn dominant_share(usage: impl Iterator<Item = (usize, u128)>, totals: &[u128]) -> u64 {
    usage.map(|(resource, usage)| share(usage, totals[resource])).max().unwrap_or(0)
}
