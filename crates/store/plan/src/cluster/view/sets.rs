//! The partitions of sets in a view, which come and go one by one.
//!
//! They follow those of networks, and have neither connections nor groups. So a new one takes the next number, and the last one
//! takes the number of one that is removed. Neither touches any other.

use std::collections::BTreeSet;

use quorate_core::{
    Name,
    access::permission_label,
    internal::{policy::NETWORK_VALUE, shard_set::former::in_shards},
};

use super::{
    ClusterView, Labels, PartitionSpec,
    amounts::Amounts,
    from_state::{RESOURCE_LABEL, member_label},
    number,
    observed::Mean,
};

impl ClusterView {
    /// Returns whether a partition belongs to a set that is a record.
    pub(crate) fn is_of_set(&self, partition: u32) -> bool {
        partition >= self.first_of_sets
    }

    /// Returns whether a partition was removed from its set, and its owner has yet to release it.
    pub(crate) fn is_removed(&self, partition: u32) -> bool {
        self.is_of_set(partition) && self.partitions[partition as usize].is_deleted
    }

    /// Returns whether a partition is of a named set, and has no reported load.
    pub(crate) fn is_named_without_load(&self, partition: u32) -> bool {
        let spec = &self.partitions[partition as usize];
        spec.observed_ppm.is_none()
            && self.implied.as_ref().is_some_and(|implied| implied.is_named(&spec.id.network))
    }

    /// Returns whether a partition belongs to a hashed set that is a record.
    fn is_of_hashed_set(&self, partition: u32) -> bool {
        let set = &self.partitions[partition as usize].id.network;
        self.is_of_set(partition) && self.implied.as_ref().is_some_and(|it| !it.is_named(set))
    }

    /// Returns whether two partitions are equal shards of one hashed set, without a past. No rule of placement tells them apart.
    pub(crate) fn are_interchangeable(&self, a: u32, b: u32) -> bool {
        let is_plain = |partition: u32| {
            let spec = &self.partitions[partition as usize];
            spec.wish.is_none()
                && spec.observed_ppm.is_none()
                && !spec.is_waiting
                && !spec.is_deleted
                && !self.ties.of.contains_key(&partition)
        };
        let (one, other) = (&self.partitions[a as usize], &self.partitions[b as usize]);

        // An edge of a single shard can bar that one from a worker, and a worker can be reserved for one.
        self.ties.avoided.blame.is_empty()
            && self.ties.reserved.is_empty()
            && self.is_of_hashed_set(a)
            && is_plain(a)
            && is_plain(b)
            && one.id.network == other.id.network
            && one.demand == other.demand
            && one.requires == other.requires
    }

    /// Counts the partitions of a set or network.
    #[must_use]
    pub fn count_in(&self, network: &Name) -> usize {
        if let Some(set) = self.sums.by_set.get(network) {
            return set.partitions;
        }
        let sorted = &self.partitions[..self.first_of_sets as usize];
        sorted.partition_point(|spec| spec.id.network <= *network)
            - sorted.partition_point(|spec| spec.id.network < *network)
    }

    /// Adds a partition to a set. Returns false if it is the set's first, or needs a resource that no other partition does.
    pub(super) fn add_to_set(&mut self, spec: PartitionSpec) -> bool {
        let Some(model) = self.members_of(&spec.id.network).next_back() else { return false };
        let model = model as usize;
        if spec.demand.iter().any(|(name, _)| self.resources.binary_search(name).is_err()) {
            return false;
        }

        let new = number(self.partitions.len());
        if let Some(alike) = self.requirements.get_mut(&*spec.requires) {
            alike.insert(new);
        } else {
            self.requirements.insert(Labels::clone(&spec.requires), [new].into());
            self.index_workers();
        }
        self.needs.push(match spec.demand == self.partitions[model].demand {
            true => self.needs[model].clone(),
            false => Amounts::of(&spec.demand, &self.resources),
        });
        self.partitions.push(spec);
        self.of_sets.insert(&self.partitions, new);
        self.worker_of.push(None);
        self.sums.holdings.place.push(0);
        if let Some(&network) = self.network_of.get(model) {
            self.network_of.push(network);
        }
        if let Some(observed) = &mut self.observed {
            observed.usage.push(Amounts::default());
        }

        self.locate(new);
        self.observe(new);
        self.add_to_sums(new);
        true
    }

    /// Removes a partition. Returns false if it is not of a set, or the last of its set.
    pub(super) fn remove_from_set(&mut self, partition: u32) -> bool {
        let at = partition as usize;
        if !self.is_of_set(partition) || self.count_in(&self.partitions[at].id.network) == 1 {
            return false;
        }

        let last = number(self.partitions.len() - 1);
        self.unindex(partition);
        if last != partition {
            self.unindex(last);
        }

        let removed = self.partitions.swap_remove(at);
        self.needs.swap_remove(at);
        self.worker_of.swap_remove(at);
        self.sums.holdings.place.swap_remove(at);
        if !self.network_of.is_empty() {
            self.network_of.swap_remove(at);
        }
        if let Some(observed) = &mut self.observed {
            observed.usage.swap_remove(at);
        }
        self.ties.swap_remove(partition, last);

        if let Some(moved) = self.partitions.get(at) {
            self.of_sets.insert(&self.partitions, partition);
            if let Some(alike) = self.requirements.get_mut(&*moved.requires) {
                alike.insert(partition);
            }
            self.add_to_sums(partition);
        }
        if self.requirements.get(&*removed.requires).is_some_and(BTreeSet::is_empty) {
            self.requirements.remove(&*removed.requires);
            self.index_workers();
        }
        true
    }

    /// Updates the mean load of each set, and the usage that depends on it.
    pub(super) fn follow_means(&mut self) {
        let Some(observed) = &mut self.observed else { return };

        // Each with whether the usage of the partitions with a reported load is outdated too.
        let mut outdated = Vec::new();
        for (name, set) in &self.sums.by_set {
            let mean = Mean::of(set);
            let before = observed.means.insert(name.clone(), mean).unwrap_or_default();
            let has_new_unit = before.unit() != mean.unit();
            if has_new_unit || (before != mean && set.reported < set.partitions) {
                outdated.push((name.clone(), has_new_unit));
            }
        }

        for (set, has_new_unit) in outdated {
            let members: Vec<u32> = self.members_of(&set).collect();
            for partition in members {
                if has_new_unit || self.partitions[partition as usize].observed_ppm.is_none() {
                    self.change(partition, |view| view.observe(partition));
                }
            }
        }
    }

    /// Returns the resource that an implied label stands for.
    pub(crate) fn resource_of_label(&self, label: &str) -> Option<usize> {
        let name = label.strip_prefix(RESOURCE_LABEL)?;
        self.resources.iter().position(|resource| resource.as_str() == name)
    }

    /// Returns a label that a partition requires, as explanations name it. Of a set that is stored as a network, that is membership.
    pub(crate) fn shown_label(&self, partition: u32, name: &str, value: &str) -> String {
        let network = &self.partitions[partition as usize].id.network;
        if self.is_former_set(network) && name != permission_label(network) {
            return format!("{}={NETWORK_VALUE}", member_label(network));
        }
        format!("{name}={value}")
    }

    /// Like `shown_label`, for an amount of a resource.
    pub(crate) fn shown_amount(&self, partition: u32, resource: usize, amount: u64) -> (Name, u64) {
        let resource = &self.resources[resource];
        match self.is_former_set(&self.partitions[partition as usize].id.network) {
            true => in_shards(resource, amount),
            false => (resource.clone(), amount),
        }
    }

    fn is_former_set(&self, network: &Name) -> bool {
        self.implied.as_ref().is_some_and(|implied| implied.former_sets.contains(network))
    }

    fn members_of(&self, set: &Name) -> impl DoubleEndedIterator<Item = u32> {
        let of_sets = self.first_of_sets..number(self.partitions.len());
        of_sets.filter(move |partition| self.partitions[*partition as usize].id.network == *set)
    }

    /// Takes a partition out of everything that holds its number.
    fn unindex(&mut self, partition: u32) {
        self.subtract_from_sums(partition);
        self.of_sets.remove(&self.partitions, partition);
        let spec = &self.partitions[partition as usize];
        if let Some(alike) = self.requirements.get_mut(&*spec.requires) {
            alike.remove(&partition);
        }
    }
}
