//! Anti-affinity groups: partitions that must be on different workers, by index.
//!
//! Invariants: groups are scoped to their network, so the same name in two networks is two groups;
//! groups are indexed in order of network and name. If no partition has a group, nothing is stored.
//!
//! The shards of a process form a soft group, named after the first of them: see [`spread`](super::spread).

use std::collections::BTreeSet;

use quorate_core::{Name, internal::Shard};

use super::view::PartitionSpec;

/// The anti-affinity groups of each partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Groups {
    /// The group names, by index.
    names: Vec<Name>,
    is_soft: Vec<bool>,
    /// The groups of all partitions, concatenated.
    of: Vec<u32>,
    /// Each partition's offset in `of`, plus the end. Empty if no partition has a group.
    starts: Vec<usize>,
}

impl Groups {
    pub(super) fn new(partitions: &[PartitionSpec]) -> Self {
        let pairs = |it: &'_ PartitionSpec| {
            let network = it.id.network.clone();
            it.apart.iter().map(move |group| (network.clone(), group.clone())).collect::<Vec<_>>()
        };
        let all: BTreeSet<(Name, Name)> = partitions.iter().flat_map(pairs).collect();
        if all.is_empty() {
            return Self::default();
        }
        let all: Vec<(Name, Name)> = all.into_iter().collect();
        let mut groups = Self::default();
        groups.starts.push(0);
        for partition in partitions {
            let numbers = pairs(partition).into_iter().filter_map(|pair| {
                all.binary_search(&pair).ok().and_then(|at| u32::try_from(at).ok())
            });
            groups.of.extend(numbers);
            groups.starts.push(groups.of.len());
        }
        groups.names = all.into_iter().map(|(_, group)| group).collect();
        groups.is_soft = groups.names.iter().map(|name| Shard::of(name).count > 1).collect();
        groups
    }

    /// Returns the groups of a partition.
    pub(super) fn of(&self, partition: u32) -> &[u32] {
        let at = partition as usize;
        if self.starts.is_empty() {
            return &[];
        }
        &self.of[self.starts[at]..self.starts[at + 1]]
    }

    /// Returns the partitions that are in any group, in ascending order.
    pub(super) fn members(&self) -> Vec<u32> {
        let all = (0..).zip(self.starts.windows(2));
        all.filter(|(_, its)| its[0] < its[1]).map(|(partition, _)| partition).collect()
    }

    pub(super) fn name(&self, group: u32) -> &Name {
        &self.names[group as usize]
    }
}

/// The locations of group members, as (group, worker, partition).
#[derive(Debug, Clone, Default)]
pub(super) struct GroupPlaces(BTreeSet<(u32, u32, u32)>);

impl GroupPlaces {
    pub(super) fn put(&mut self, groups: &Groups, partition: u32, worker: u32) {
        self.0.extend(groups.of(partition).iter().map(|group| (*group, worker, partition)));
    }

    pub(super) fn take(&mut self, groups: &Groups, partition: u32, worker: u32) {
        for group in groups.of(partition) {
            self.0.remove(&(*group, worker, partition));
        }
    }

    /// Returns the first hard group that `partition` shares with another partition on `worker`, and
    /// the first such partition.
    pub(super) fn shared(
        &self,
        groups: &Groups,
        partition: u32,
        worker: u32,
    ) -> Option<(u32, u32)> {
        let mut hard = groups.of(partition).iter().filter(|it| !groups.is_soft[**it as usize]);
        hard.find_map(|group| Some((*group, self.others(*group, partition, worker).next()?)))
    }

    /// Counts the other members of a partition's soft groups on `worker`.
    pub(super) fn siblings(&self, groups: &Groups, partition: u32, worker: u32) -> usize {
        let soft = groups.of(partition).iter().filter(|it| groups.is_soft[**it as usize]);
        soft.map(|group| self.others(*group, partition, worker).count()).sum()
    }

    fn others(&self, group: u32, partition: u32, worker: u32) -> impl Iterator<Item = u32> {
        let there = self.0.range((group, worker, 0)..=(group, worker, u32::MAX));
        there.map(|(.., other)| *other).filter(move |other| *other != partition)
    }
}
