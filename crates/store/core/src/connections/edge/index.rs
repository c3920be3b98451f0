//! Lookups of edges by either end, and of the workers that own the partitions of an end.
//!
//! Invariant: the index is derived from the records and updated with every change.

use imbl::{OrdMap, OrdSet};

use super::{Edge, EdgeEnd, EdgeId};
use crate::{
    base::{key::Key, name::Name},
    store::{
        kind::RecordValue as _,
        record::{Partition, PartitionState, Record},
        state::State,
    },
};

/// The edges and the hosts of sets. No inner collection is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EdgeIndex {
    receivers: OrdMap<EdgeEnd, OrdSet<EdgeEnd>>,
    senders: OrdMap<EdgeEnd, OrdSet<EdgeEnd>>,
    /// The edges that begin or end in each set.
    by_set: OrdMap<Name, OrdSet<EdgeId>>,
    /// For each set, how many edges join it to each other set, in either direction.
    neighbors: Counts,
    /// For each set, how many of its partitions each worker owns.
    hosts: Counts,
}

type Counts = OrdMap<Name, OrdMap<Name, u32>>;

impl EdgeIndex {
    /// Updates the index when a record is created, changed or deleted.
    pub(crate) fn note(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        if before.is_some() != after.is_some()
            && let Some(id) = key.id::<Edge>()
        {
            let exists = after.is_some();
            put_or_remove(&mut self.receivers, &id.from, &id.to, exists);
            put_or_remove(&mut self.senders, &id.to, &id.from, exists);
            for end in id.ends() {
                put_or_remove(&mut self.by_set, end.set(), &id, exists);
            }
            let [from, to] = id.ends().map(EdgeEnd::set);
            if from != to {
                count(&mut self.neighbors, from, to, exists);
                count(&mut self.neighbors, to, from, exists);
            }
        }

        let former = before.and_then(host_of);
        let next = after.and_then(host_of);
        if former != next
            && let Some(id) = key.as_partition()
        {
            if let Some(worker) = next {
                count(&mut self.hosts, &id.network, worker, true);
            }
            if let Some(worker) = former {
                count(&mut self.hosts, &id.network, worker, false);
            }
        }
    }

    /// Returns the sets that have edges.
    pub(crate) fn connected_sets(&self) -> impl Iterator<Item = &Name> {
        self.by_set.keys()
    }

    /// Returns how many partitions of a set a worker owns.
    pub(crate) fn owned(&self, set: &Name, worker: &Name) -> u32 {
        self.hosts.get(set).and_then(|counts| counts.get(worker)).copied().unwrap_or(0)
    }
}

/// Counts one more or one less of `name` in a set.
fn count(all: &mut Counts, set: &Name, name: &Name, is_added: bool) {
    let counts = all.entry(set.clone()).or_default();
    let count = counts.entry(name.clone()).or_default();
    *count = if is_added { *count + 1 } else { count.saturating_sub(1) };
    if *count == 0 {
        counts.remove(name);
    }
    if counts.is_empty() {
        all.remove(set);
    }
}

fn put_or_remove<K: Ord + Clone, V: Ord + Clone>(
    map: &mut OrdMap<K, OrdSet<V>>,
    key: &K,
    value: &V,
    exists: bool,
) {
    let values = map.entry(key.clone()).or_default();
    if exists {
        values.insert(value.clone());
    } else {
        values.remove(value);
    }
    if values.is_empty() {
        map.remove(key);
    }
}

/// Returns the partition in a record, if it belongs to a set and is no tombstone.
pub(crate) fn live_shard(record: &Record) -> Option<&Partition> {
    let partition = Partition::of(record)?;
    (partition.processes.is_empty() && partition.state != PartitionState::Deleted)
        .then_some(partition)
}

/// Returns the owner of a [`live_shard`].
pub(crate) fn host_of(record: &Record) -> Option<&Name> {
    Some(&live_shard(record)?.owner.as_ref()?.worker)
}

/// Returns the other ends of the edges that begin at exactly this end, sorted.
pub fn edges_from<'a>(
    state: &'a State,
    from: &EdgeEnd,
) -> impl Iterator<Item = &'a EdgeEnd> + use<'a> {
    state.edges().receivers.get(from).into_iter().flatten()
}

/// Returns the other ends of the edges that lead to exactly this end.
pub(crate) fn edges_to<'a>(
    state: &'a State,
    to: &EdgeEnd,
) -> impl Iterator<Item = &'a EdgeEnd> + use<'a> {
    state.edges().senders.get(to).into_iter().flatten()
}

/// Returns the edges that begin or end at a set or at one of its partitions.
pub(crate) fn edges_of_set<'a>(
    state: &'a State,
    set: &Name,
) -> impl Iterator<Item = &'a EdgeId> + use<'a> {
    state.edges().by_set.get(set).into_iter().flatten()
}

/// Returns the other sets that a set or one of its partitions sends to, or receives from.
pub fn neighbor_sets<'a>(state: &'a State, set: &Name) -> impl Iterator<Item = &'a Name> + use<'a> {
    state.edges().neighbors.get(set).into_iter().flat_map(OrdMap::keys)
}

/// Returns the workers that own the partitions of an end, sorted.
#[must_use]
pub fn hosts<'a>(state: &'a State, end: &EdgeEnd) -> Vec<&'a Name> {
    match end {
        EdgeEnd::Set(set) => {
            state.edges().hosts.get(set).into_iter().flat_map(OrdMap::keys).collect()
        }
        EdgeEnd::Partition(id) => {
            let record = state.get(&Key::partition(id));
            record.and_then(|record| host_of(&record.value)).into_iter().collect()
        }
    }
}

impl State {
    pub(crate) fn edges(&self) -> &EdgeIndex {
        &self.in_use.links.edges
    }
}
