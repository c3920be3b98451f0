//! Aggregates that every plan starts from, cached in the view so that no plan sums over all
//! partitions.
//!
//! Invariant: the sums always match the view. A partition or edge is subtracted before it changes,
//! and added again afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::Name;

use super::{ClusterView, Labels, PartitionSpec, holdings::Holdings};

/// A partition with more neighbors than this is a hub: its traffic cost is maintained incrementally
/// instead of recomputed.
pub(crate) const HUB_DEGREE: usize = 32;

/// Sums over all partitions, at their current workers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sums {
    pub(crate) holdings: Holdings,
    /// The total usage of all partitions, with or without a worker, by resource.
    pub(crate) effective_usage: Vec<u128>,
    /// The partitions without a known worker, except those that wait.
    pub(crate) unplaced: BTreeSet<u32>,
    /// The partitions that may not be assigned yet, by the labels that they require.
    pub(crate) waiting: BTreeMap<Arc<Labels>, BTreeSet<u32>>,
    /// The partitions that still run on the worker that they are leaving.
    pub(crate) leaving: BTreeSet<u32>,
    /// The partitions whose worker lacks a label that they require.
    pub(crate) mislabelled: BTreeSet<u32>,
    /// The partitions with more than [`HUB_DEGREE`] neighbors.
    pub(crate) hubs: Vec<u32>,
    /// The number of connected pairs of partitions.
    pub(crate) edges: u128,
    /// The total rate of those pairs.
    pub(crate) rates: u128,
    /// The total traffic cost: rates times distances.
    pub(crate) traffic: u128,
    /// The traffic cost of each partition's own edges. Omits the partitions of sets.
    pub(crate) costs: Vec<u128>,
    /// The number of partitions with a reported load.
    pub(crate) reported: usize,
    /// By set that has partitions.
    pub(crate) by_set: BTreeMap<Name, SetSums>,
}

/// Sums over the partitions of one set.
#[derive(Debug, Clone, Default)]
pub(crate) struct SetSums {
    pub(crate) partitions: usize,
    /// How many of them have a reported load.
    pub(crate) reported: usize,
    /// The sum of those loads.
    pub(super) load_ppm: u128,
    /// The shards that all of them use.
    pub(super) usage: u128,
}

impl SetSums {
    /// Counts a partition and its reported load.
    pub(super) fn add_report(&mut self, partition: &PartitionSpec) {
        self.partitions += 1;
        self.reported += usize::from(partition.observed_ppm.is_some());
        self.load_ppm += u128::from(partition.observed_ppm.unwrap_or(0));
    }
}

impl Sums {
    pub(crate) fn of(view: &ClusterView) -> Self {
        let mut sums = Self {
            holdings: Holdings::empty(view),
            effective_usage: vec![0; view.resources.len()],
            hubs: view
                .partition_numbers()
                .filter(|it| view.neighbors(*it).len() > HUB_DEGREE)
                .collect(),
            costs: vec![0; view.first_of_sets as usize],
            ..Self::default()
        };
        for partition in view.partition_numbers() {
            sums.add(view, partition);
            let higher = view.neighbors(partition).iter().filter(|(other, _)| *other > partition);
            higher.for_each(|edge| sums.add_edge(view, partition, *edge));
        }
        sums
    }

    fn add(&mut self, view: &ClusterView, partition: u32) {
        view.effective_usage(partition).iter().for_each(|(at, it)| self.effective_usage[at] += it);
        let spec = &view.partitions[partition as usize];
        self.reported += usize::from(spec.observed_ppm.is_some());
        if view.is_of_set(partition) {
            let set = self.by_set.entry(spec.id.network.clone()).or_default();
            set.add_report(spec);
            set.usage += view.effective_usage(partition).iter().map(|(_, it)| it).sum::<u128>();
        }

        if spec.leaving.is_some() {
            self.leaving.insert(partition);
        }
        let Some(worker) = view.worker_of[partition as usize] else {
            match spec.is_waiting {
                true => {
                    self.waiting.entry(Arc::clone(&spec.requires)).or_default().insert(partition)
                }
                false => self.unplaced.insert(partition),
            };
            return;
        };
        self.holdings.add(view, partition, worker);
        if view.lacks(partition, worker).is_some() {
            self.mislabelled.insert(partition);
        }
    }

    fn remove(&mut self, view: &ClusterView, partition: u32) {
        view.effective_usage(partition).iter().for_each(|(at, it)| self.effective_usage[at] -= it);
        let spec = &view.partitions[partition as usize];
        self.reported -= usize::from(spec.observed_ppm.is_some());
        if let Some(set) = self.by_set.get_mut(&spec.id.network) {
            set.partitions -= 1;
            set.reported -= usize::from(spec.observed_ppm.is_some());
            set.load_ppm -= u128::from(spec.observed_ppm.unwrap_or(0));
            set.usage -= view.effective_usage(partition).iter().map(|(_, it)| it).sum::<u128>();
        }

        if spec.is_waiting
            && let Some(alike) = self.waiting.get_mut(&spec.requires)
            && alike.remove(&partition)
            && alike.is_empty()
        {
            self.waiting.remove(&spec.requires);
        }
        self.unplaced.remove(&partition);
        self.leaving.remove(&partition);
        self.mislabelled.remove(&partition);
        if let Some(worker) = view.worker_of[partition as usize] {
            self.holdings.remove(view, partition, worker);
        }
    }

    fn add_edge(&mut self, view: &ClusterView, one: u32, (other, rate): (u32, i64)) {
        let rate = u128::from(rate.unsigned_abs());
        self.edges += 1;
        self.rates += rate;
        let cost = rate * distance(view, one, other);
        self.traffic += cost;
        self.costs[one as usize] += cost;
        self.costs[other as usize] += cost;
    }

    fn remove_edge(&mut self, view: &ClusterView, one: u32, (other, rate): (u32, i64)) {
        let rate = u128::from(rate.unsigned_abs());
        self.edges -= 1;
        self.rates -= rate;
        let cost = rate * distance(view, one, other);
        self.traffic -= cost;
        self.costs[one as usize] -= cost;
        self.costs[other as usize] -= cost;
    }
}

/// Returns the distance between the workers of two partitions, or 0 if either has none.
fn distance(view: &ClusterView, one: u32, other: u32) -> u128 {
    let homes = view.worker_of[one as usize].zip(view.worker_of[other as usize]);
    homes.map_or(0, |(one, other)| view.distance(one, other).into())
}

impl ClusterView {
    /// Applies a change to one partition's location, requirements or usage, and updates the sums.
    pub(crate) fn change(&mut self, partition: u32, change: impl FnOnce(&mut Self)) {
        let mut sums = std::mem::take(&mut self.sums);
        sums.remove(self, partition);
        self.neighbors(partition).iter().for_each(|edge| sums.remove_edge(self, partition, *edge));
        change(self);
        sums.add(self, partition);
        self.neighbors(partition).iter().for_each(|edge| sums.add_edge(self, partition, *edge));
        self.sums = sums;
    }

    /// Counts a partition without edges that has just got its number.
    pub(super) fn add_to_sums(&mut self, partition: u32) {
        let mut sums = std::mem::take(&mut self.sums);
        sums.add(self, partition);
        self.sums = sums;
    }

    /// Stops counting a partition without edges that is about to lose its number.
    pub(super) fn subtract_from_sums(&mut self, partition: u32) {
        let mut sums = std::mem::take(&mut self.sums);
        sums.remove(self, partition);
        self.sums = sums;
    }

    /// Updates the sums for an edge whose rate changed from `before` to `now`.
    pub(crate) fn recount(&mut self, (one, other): (u32, u32), before: i64, now: i64) {
        let mut sums = std::mem::take(&mut self.sums);
        sums.remove_edge(self, one, (other, before));
        sums.add_edge(self, one, (other, now));
        self.sums = sums;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::{
        Resources, Revision, WorkerState,
        fixtures::{name, partition},
    };

    use super::*;
    use crate::cluster::{Traffic, WorkerSpec, placement::usage::Usage};

    /// Three workers in two zones, and a ring of six partitions that each want one of the zones.
    fn ring() -> ClusterView {
        let zone = |number: u32| [("zone".to_owned(), (number % 2).to_string())].into();
        let id = |number: u32| partition(&format!("n/{}", number % 6));
        let worker = |number| WorkerSpec {
            name: name(&format!("w{number}")),
            version: Revision(1),
            capacity: Resources::default(),
            labels: zone(number),
            partitions_max: 6,
            state: WorkerState::Active,
        };
        let spec = |number| PartitionSpec {
            requires: std::sync::Arc::new(zone(number)),
            ..PartitionSpec::new(id(number), Revision(1), Resources::default())
        };
        let traffic: Vec<_> =
            (0..6).map(|it| Traffic { from: id(it), to: id(it + 1), rate: 7 }).collect();
        ClusterView::new((0..3).map(worker).collect(), (0..6).map(spec).collect(), &traffic)
            .unwrap()
    }

    proptest! {
        #[test]
        fn sums_that_are_kept_up_are_those_that_are_added_anew(
            steps in prop::collection::vec((0..6_u32, prop::option::of(0..3_u32), 0..99_i64), 1..30),
        ) {
            let mut view = ring();
            for (moved, home, rate) in steps {
                view.change(moved, |view| view.worker_of[moved as usize] = home);
                prop_assert!(view.set_rate((moved, (moved + 1) % 6), rate));
                prop_assert_eq!(format!("{:?}", view.sums), format!("{:?}", Sums::of(&view)));
                let usage = Usage::new(&view);
                let cost = |it| usage.of(it).map_or(0, |home| usage.traffic(it, home).unsigned_abs());
                prop_assert_eq!(u128::from(cost(moved)), view.sums.costs[moved as usize]);
                prop_assert_eq!((0..6).map(cost).sum::<u64>(), 2 * usage.all_traffic());
            }
        }
    }
}
