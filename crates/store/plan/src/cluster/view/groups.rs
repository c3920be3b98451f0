//! Anti-affinity groups: partitions that must be on different workers, by index.
//!
//! Invariants: groups are scoped to their network, so the same name in two networks is two groups;
//! groups are indexed in order of network and name. If no partition has a group, nothing is stored.
//!
//! The shards of a process form a soft group, named after the first of them: see [`spread`](crate::cluster::placement::spread).

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Name, internal::Shard};

use super::{ClusterView, PartitionSpec, topology::DOMAIN_LEVELS};

/// The anti-affinity groups of each partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Groups {
    /// The network and the name of each group.
    names: Vec<(Name, Name)>,
    is_soft: Vec<bool>,
    /// The groups of all partitions, concatenated.
    of: Vec<u32>,
    /// Each partition's offset in `of`, plus the end. Omits those of sets. Empty if no partition has a group.
    starts: Vec<usize>,
}

impl Groups {
    pub(crate) fn new(partitions: &[PartitionSpec]) -> Self {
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
        groups.names = all;
        groups.is_soft = groups.names.iter().map(|(_, name)| Shard::of(name).count > 1).collect();
        groups
    }

    /// Returns the groups of a partition.
    pub(crate) fn of(&self, partition: u32) -> &[u32] {
        let at = partition as usize;
        let Some(&end) = self.starts.get(at + 1) else { return &[] };
        &self.of[self.starts[at]..end]
    }

    /// Returns the partitions that are in any group, in ascending order.
    pub(crate) fn members(&self) -> Vec<u32> {
        let all = (0..).zip(self.starts.windows(2));
        all.filter(|(_, its)| its[0] < its[1]).map(|(partition, _)| partition).collect()
    }

    pub(crate) fn name(&self, group: u32) -> &Name {
        &self.names[group as usize].1
    }

    /// Returns the hard groups of each network that has any.
    pub(crate) fn hard_by_network(&self) -> BTreeMap<&Name, Vec<u32>> {
        let mut networks = BTreeMap::<_, Vec<u32>>::new();
        let hard = (0..).zip(&self.names).filter(|(group, _)| !self.is_soft[*group as usize]);
        hard.for_each(|(group, (network, _))| networks.entry(network).or_default().push(group));
        networks
    }

    pub(crate) fn hard(&self, partition: u32) -> impl Iterator<Item = u32> {
        self.of(partition).iter().copied().filter(|it| !self.is_soft[*it as usize])
    }
}

/// The node above all zones.
const ROOT: u32 = u32::MAX;

/// The locations of group members.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupPlaces {
    /// As (group, worker, partition).
    members: BTreeSet<(u32, u32, u32)>,
    /// The number of members of each hard group below a topology node. Empty if there is only one rack.
    below: BTreeMap<(u32, u32), usize>,
}

impl GroupPlaces {
    pub(crate) fn put(&mut self, view: &ClusterView, partition: u32, worker: u32) {
        self.members
            .extend(view.groups.of(partition).iter().map(|group| (*group, worker, partition)));
        domains(view, partition, worker).for_each(|it| *self.below.entry(it).or_default() += 1);
    }

    pub(crate) fn take(&mut self, view: &ClusterView, partition: u32, worker: u32) {
        for group in view.groups.of(partition) {
            self.members.remove(&(*group, worker, partition));
        }
        domains(view, partition, worker).for_each(|it| *self.below.entry(it).or_insert(1) -= 1);
    }

    /// Returns the first hard group that `partition` shares with another partition on `worker`, or in its zone if the
    /// group is strict, and the first such partition.
    pub(crate) fn shared(
        &self,
        view: &ClusterView,
        partition: u32,
        worker: u32,
    ) -> Option<(u32, u32)> {
        let zone = |worker| view.topology.path(worker)[0];
        view.groups.hard(partition).find_map(|group| {
            if !view.ties.strict.contains(&group) {
                return Some((group, self.others(group, partition, worker).next()?));
            }
            let mut all = self.members.range((group, 0, 0)..=(group, u32::MAX, u32::MAX));
            let found = all.find(|(_, at, other)| *other != partition && zone(*at) == zone(worker));
            found.map(|(.., other)| (group, *other))
        })
    }

    /// Counts the other members of a partition's hard groups in the zone and in the rack of `worker`. `home` is where the
    /// partition is now.
    pub(crate) fn nearby(
        &self,
        view: &ClusterView,
        (partition, home): (u32, Option<u32>),
        worker: u32,
    ) -> [usize; DOMAIN_LEVELS] {
        let mut counts = [0; DOMAIN_LEVELS];
        for (level, count) in counts.iter_mut().enumerate().take(view.topology.domains.len()) {
            let node = |worker| view.topology.path(worker)[level];
            let own = usize::from(home.is_some_and(|home| node(home) == node(worker)));
            *count = view.groups.hard(partition).map(|it| self.count(it, node(worker)) - own).sum();
        }
        counts
    }

    /// Returns the counts of [`Self::nearby`] that an even spread cannot avoid.
    pub(crate) fn unavoidable(
        &self,
        view: &ClusterView,
        (partition, home): (u32, Option<u32>),
    ) -> [usize; DOMAIN_LEVELS] {
        let mut counts = [0; DOMAIN_LEVELS];
        for (count, domains) in counts.iter_mut().zip(&view.topology.domains) {
            let others = |group| self.count(group, ROOT) - usize::from(home.is_some());
            *count = view.groups.hard(partition).map(|group| others(group) / domains).sum();
        }
        counts
    }

    fn count(&self, group: u32, node: u32) -> usize {
        self.below.get(&(group, node)).copied().unwrap_or(0)
    }

    /// Counts the other members of a partition's soft groups on `worker`.
    pub(crate) fn siblings(&self, groups: &Groups, partition: u32, worker: u32) -> usize {
        let soft = groups.of(partition).iter().filter(|it| groups.is_soft[**it as usize]);
        soft.map(|group| self.others(*group, partition, worker).count()).sum()
    }

    fn others(&self, group: u32, partition: u32, worker: u32) -> impl Iterator<Item = u32> {
        let there = self.members.range((group, worker, 0)..=(group, worker, u32::MAX));
        there.map(|(.., other)| *other).filter(move |other| *other != partition)
    }
}

/// Returns each hard group of a partition with each failure domain of a worker.
fn domains(view: &ClusterView, partition: u32, worker: u32) -> impl Iterator<Item = (u32, u32)> {
    let nodes = &view.topology.path(worker)[..view.topology.domains.len()];
    let root = (!nodes.is_empty()).then_some(ROOT);
    let nodes = move || nodes.iter().copied().chain(root);
    view.groups.hard(partition).flat_map(move |group| nodes().map(move |node| (group, node)))
}
