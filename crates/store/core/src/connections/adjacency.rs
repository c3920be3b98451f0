//! The index of connections by partition.
//!
//! Every grant and release reads it, so it compares numbers and not the text of keys.
//!
//! Invariant: the index is derived from the records and updated with every change, so an operation
//! on one partition scans only that partition's connections.

use imbl::{OrdMap, OrdSet};

use crate::{
    base::{
        key::{ConnectionId, Key, PartitionId},
        name::Name,
    },
    store::{record::Record, size, state::State},
};

/// Both ends of all connections, by network. No set is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Adjacency(OrdMap<Name, OrdSet<End>>);

/// A connection as one of its partitions sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    partition: u32,
    receives: bool,
    peer: u32,
}

impl Adjacency {
    pub(crate) fn insert(&mut self, id: &ConnectionId) {
        self.0.entry(id.network.clone()).or_default().extend(End::both(id));
    }

    fn remove(&mut self, id: &ConnectionId) {
        let Some(ends) = self.0.get_mut(&id.network) else { return };
        for end in End::both(id) {
            ends.remove(&end);
        }
        if ends.is_empty() {
            self.0.remove(&id.network);
        }
    }

    /// Returns a partition's outgoing connections and then its incoming ones, each by the peer's number.
    pub(crate) fn of(&self, id: &PartitionId) -> impl Iterator<Item = ConnectionId> {
        self.ends(id).map(|&End { partition, receives, peer }| {
            let (from, to) = if receives { (peer, partition) } else { (partition, peer) };
            ConnectionId { network: id.network.clone(), from, to }
        })
    }

    fn ends(&self, id: &PartitionId) -> impl Iterator<Item = &End> {
        let first = End { partition: id.index(), receives: false, peer: 0 };
        let later = self.0.get(&id.network).into_iter().flat_map(move |it| it.range(first..));
        later.take_while(|it| it.partition == id.index())
    }
}

impl End {
    fn both(id: &ConnectionId) -> [Self; 2] {
        [
            Self { partition: id.from, receives: false, peer: id.to },
            Self { partition: id.to, receives: true, peer: id.from },
        ]
    }
}

impl State {
    /// Returns a partition's outgoing connections in key order, followed by its incoming ones.
    pub fn connections_of(&self, id: &PartitionId) -> Vec<ConnectionId> {
        let mut all: Vec<_> = self.adjacency.of(id).collect();
        let outgoing = all.partition_point(|it| it.from == id.index());
        all[..outgoing].sort_by_cached_key(Key::connection);
        all
    }

    /// Returns the bytes that ending all of a partition's connections adds to the size of ending
    /// its owner's session.
    pub(crate) fn bytes_of_connections(&self, id: &PartitionId) -> u64 {
        let count = self.adjacency.ends(id).count();
        size::release_size_of_connection(&id.network).saturating_mul(count as u64)
    }

    /// Updates the indexes when a connection is created or deleted.
    pub(crate) fn connect(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        if before.is_some() == after.is_some() {
            return;
        }
        let Some(id) = key.as_connection() else { return };
        for end in id.ends() {
            self.index_session_connection(&end, after.is_some());
        }
        match after {
            Some(_) => self.adjacency.insert(&id),
            None => self.adjacency.remove(&id),
        }
    }
}
