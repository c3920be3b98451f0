//! Anti-affinity: the locations of partitions whose groups must be on different workers.
//!
//! A network is indexed when a command first touches one of its partitions with a group, and is
//! then updated incrementally. A command on partitions without groups pays nothing.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{
    base::{
        key::{Key, KeyRange, Kind, PartitionId},
        name::Name,
    },
    store::{
        apply::draft::Draft,
        record::{Partition, Record},
    },
};

/// Returns the worker that a partition counts against, if any.
type WorkerOf = fn(&Partition) -> Option<&Name>;

/// The members of anti-affinity groups, indexed by worker.
pub(crate) struct GroupMembers {
    at: WorkerOf,
    /// Tuples of network, group, worker and partition key.
    index: BTreeSet<(Name, Name, Name, Bytes)>,
    /// The networks that the index covers.
    networks: BTreeSet<Name>,
}

impl GroupMembers {
    pub(crate) fn new(at: WorkerOf) -> Self {
        Self { at, index: BTreeSet::new(), networks: BTreeSet::new() }
    }

    /// Finds another partition on `worker` that shares a group with `partition`. Returns the group
    /// and that partition's id.
    pub(crate) fn find_conflict(
        &mut self,
        draft: &Draft<'_>,
        id: &PartitionId,
        partition: &Partition,
        worker: &Name,
    ) -> Option<(Name, String)> {
        if partition.apart.is_empty() {
            return None;
        }
        let index = self.index_with(draft, &id.network);
        let own = Key::partition(id).bytes;
        partition.apart.iter().find_map(|group| {
            let first = (id.network.clone(), group.clone(), worker.clone(), Bytes::new());
            let here = index.range(first..).take_while(|(network, other, at, _)| {
                (network, other, at) == (&id.network, group, worker)
            });
            let mut others = here.filter(|(.., key)| *key != own);
            let (.., key) = others.next()?;
            Some((group.clone(), String::from_utf8_lossy(key).into_owned()))
        })
    }

    /// Like [`Self::find_conflict`], for the whole zone of `worker`.
    pub(crate) fn find_in_zone(
        &mut self,
        draft: &Draft<'_>,
        id: &PartitionId,
        partition: &Partition,
        worker: &Name,
    ) -> Option<(Name, String)> {
        let index = self.index_with(draft, &id.network);
        let zone = |name| draft.state().worker(name).and_then(|it| it.labels.get("zone"));
        let own = Key::partition(id).bytes;
        partition.apart.iter().find_map(|group| {
            let is_member =
                |it: &&(Name, Name, Name, Bytes)| (&it.0, &it.1) == (&id.network, group);
            let middle = (id.network.clone(), group.clone(), worker.clone(), Bytes::new());
            let before = index.range(..&middle).rev().take_while(is_member);
            let mut members = before.chain(index.range(&middle..).take_while(is_member));
            let (.., key) =
                members.find(|(.., at, key)| *key != own && zone(at) == zone(worker))?;
            Some((group.clone(), String::from_utf8_lossy(key).into_owned()))
        })
    }

    /// Updates the index after a partition has changed.
    pub(crate) fn changed(&mut self, id: &PartitionId, before: &Partition, after: &Partition) {
        if !self.networks.contains(&id.network) {
            return;
        }
        for place in places(self.at, id, before) {
            self.index.remove(&place);
        }
        self.index.extend(places(self.at, id, after));
    }

    /// Returns the index, after adding `network` if it is missing.
    fn index_with(
        &mut self,
        draft: &Draft<'_>,
        network: &Name,
    ) -> &BTreeSet<(Name, Name, Name, Bytes)> {
        if self.networks.insert(network.clone()) {
            for (key, record) in draft.range(&KeyRange::in_network(Kind::Partition, network)) {
                if let Record::Partition(partition) = &record.value
                    && !partition.apart.is_empty()
                    && let Some(id) = key.as_partition()
                {
                    self.index.extend(places(self.at, &id, partition));
                }
            }
        }
        &self.index
    }
}

fn places(at: WorkerOf, id: &PartitionId, partition: &Partition) -> Vec<(Name, Name, Name, Bytes)> {
    let Some(worker) = at(partition) else { return Vec::new() };
    let key = Key::partition(id).bytes;
    let place = |group: &Name| (id.network.clone(), group.clone(), worker.clone(), key.clone());
    partition.apart.iter().map(place).collect()
}
