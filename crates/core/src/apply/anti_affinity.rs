//! Anti-affinity: the locations of partitions whose groups must be on different workers.
//!
//! The index is built in one pass when a command first touches a partition with a group, and is
//! then updated incrementally. A command on partitions without groups pays nothing.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::draft::Draft;
use crate::{
    key::{Key, KeyRange, Kind, PartitionId},
    name::Name,
    record::{Partition, Record},
};

/// Returns the worker that a partition counts against, if any.
type WorkerOf = fn(&Partition) -> Option<&Name>;

/// The members of anti-affinity groups, indexed by worker.
pub(super) struct GroupMembers {
    at: WorkerOf,
    /// Tuples of network, group, worker and partition key. `None` until the first lookup.
    index: Option<BTreeSet<(Name, Name, Name, Bytes)>>,
}

impl GroupMembers {
    pub(super) fn new(at: WorkerOf) -> Self {
        Self { at, index: None }
    }

    /// Finds another partition on `worker` that shares a group with `partition`. Returns the group
    /// and that partition's id.
    pub(super) fn find_conflict(
        &mut self,
        draft: &Draft<'_>,
        id: &PartitionId,
        partition: &Partition,
        worker: &Name,
    ) -> Option<(Name, String)> {
        if partition.apart.is_empty() {
            return None;
        }
        let at = self.at;
        let index = self.index.get_or_insert_with(|| build_index(draft, at));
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
    pub(super) fn find_in_zone(
        &mut self,
        draft: &Draft<'_>,
        id: &PartitionId,
        partition: &Partition,
        worker: &Name,
    ) -> Option<(Name, String)> {
        let at = self.at;
        let index = self.index.get_or_insert_with(|| build_index(draft, at));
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
    pub(super) fn changed(&mut self, id: &PartitionId, before: &Partition, after: &Partition) {
        let (at, Some(index)) = (self.at, &mut self.index) else { return };
        for place in places(at, id, before) {
            index.remove(&place);
        }
        index.extend(places(at, id, after));
    }
}

fn build_index(draft: &Draft<'_>, at: WorkerOf) -> BTreeSet<(Name, Name, Name, Bytes)> {
    let mut index = BTreeSet::new();
    for (key, record) in draft.range(&KeyRange::all(Kind::Partition)) {
        let Record::Partition(partition) = &record.value else { continue };
        if partition.apart.is_empty() {
            continue;
        }
        index.extend(key.as_partition().iter().flat_map(|id| places(at, id, partition)));
    }
    index
}

fn places(at: WorkerOf, id: &PartitionId, partition: &Partition) -> Vec<(Name, Name, Name, Bytes)> {
    let Some(worker) = at(partition) else { return Vec::new() };
    let key = Key::partition(id).bytes;
    let place = |group: &Name| (id.network.clone(), group.clone(), worker.clone(), key.clone());
    partition.apart.iter().map(place).collect()
}
