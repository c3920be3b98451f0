//! Each worker's partitions, and the sums of their demand and observed usage.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use super::{ClusterView, amounts::Amounts, paged::Paged};

/// Sums by resource. Invariant: none is 0.
pub(crate) type Totals = BTreeMap<usize, u128>;

/// The partitions on each worker.
#[derive(Clone, Default)]
pub(crate) struct Holdings {
    /// Each worker's partitions, in arbitrary order. A plan copies only the lists that it changes.
    pub(crate) members: Vec<Arc<Vec<u32>>>,
    /// Each partition's index in its worker's `members`.
    pub(super) place: Paged<u32>,
    /// Declared demand, by worker, then by resource.
    pub(crate) used: Vec<Totals>,
    /// Observed usage (the demand where none was observed), by worker, then by resource.
    pub(crate) effective_usage: Vec<Totals>,
    /// The number of unconnected partitions, by worker and network.
    pub(crate) unconnected: BTreeMap<(u32, u32), u32>,
}

impl Holdings {
    /// Creates holdings in which no worker has a partition.
    pub(crate) fn empty(view: &ClusterView) -> Self {
        let nothing = vec![Totals::new(); view.workers.len()];
        Self {
            members: view.workers.iter().map(|_| Arc::default()).collect(),
            place: Paged::filled(0, view.partitions.len()),
            used: nothing.clone(),
            effective_usage: nothing,
            unconnected: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, view: &ClusterView, partition: u32, worker: u32) {
        let members = Arc::make_mut(&mut self.members[worker as usize]);
        self.place[partition as usize] = u32::try_from(members.len()).unwrap_or(u32::MAX);
        members.push(partition);
        add(&mut self.used[worker as usize], view.needs(partition));
        add(&mut self.effective_usage[worker as usize], view.effective_usage(partition));
        if let Some(network) = view.network_of_unconnected(partition) {
            *self.unconnected.entry((worker, network)).or_default() += 1;
        }
    }

    /// Removes a partition from the worker that it was last added to.
    pub(crate) fn remove(&mut self, view: &ClusterView, partition: u32, worker: u32) {
        let members = Arc::make_mut(&mut self.members[worker as usize]);
        let place = self.place[partition as usize];
        members.swap_remove(place as usize);
        if let Some(last) = members.get(place as usize) {
            self.place[*last as usize] = place;
        }
        subtract(&mut self.used[worker as usize], view.needs(partition));
        subtract(&mut self.effective_usage[worker as usize], view.effective_usage(partition));
        if let Some(network) = view.network_of_unconnected(partition) {
            self.unconnected.entry((worker, network)).and_modify(|count| *count -= 1);
        }
    }

    /// Gives each worker its number in `view`. `numbers` has `None` for a worker that is gone, which must hold nothing.
    pub(crate) fn renumber(&mut self, view: &ClusterView, numbers: &[Option<u32>]) {
        let mut old = std::mem::replace(self, Self::empty(view));
        for (from, to) in numbers.iter().enumerate() {
            let Some(to) = to.map(|to| to as usize) else { continue };
            self.members[to] = std::mem::take(&mut old.members[from]);
            self.used[to] = std::mem::take(&mut old.used[from]);
            self.effective_usage[to] = std::mem::take(&mut old.effective_usage[from]);
        }
        let renumbered = |((worker, network), count): ((u32, u32), u32)| {
            Some(((numbers[worker as usize]?, network), count))
        };
        self.unconnected = old.unconnected.into_iter().filter_map(renumbered).collect();
        self.place = old.place;
    }
}

/// Prints equal holdings identically, regardless of insertion order.
impl fmt::Debug for Holdings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> =
            self.members.iter().map(|own| BTreeSet::from_iter(own.iter())).collect();
        f.debug_tuple("Holdings")
            .field(&members)
            .field(&self.used)
            .field(&self.effective_usage)
            .field(&self.unconnected.iter().filter(|(_, count)| **count > 0).collect::<Vec<_>>())
            .finish()
    }
}

fn add(sums: &mut Totals, parts: &Amounts) {
    parts.iter().for_each(|(resource, part)| *sums.entry(resource).or_default() += part);
}

fn subtract(sums: &mut Totals, parts: &Amounts) {
    for (resource, part) in parts.iter() {
        match sums.get_mut(&resource) {
            Some(sum) if *sum > part => *sum -= part,
            _ => _ = sums.remove(&resource),
        }
    }
}
