//! The index of connections by partition.
//!
//! Outgoing connections share a key prefix, so only incoming connections need this index.
//!
//! Invariant: the index is derived from the records and updated with every change, so an operation
//! on one partition scans only that partition's connections.

use std::ops::Bound;

use crate::{
    key::{ConnectionId, Key, KeyRange, PartitionId},
    record::Record,
    size,
    state::State,
};

/// Connections as pairs of destination partition and source partition index.
pub(crate) type IncomingConnections = imbl::OrdSet<(PartitionId, u32)>;

impl State {
    /// Returns a partition's outgoing connections, followed by its incoming ones.
    pub fn connections_of(&self, id: &PartitionId) -> Vec<ConnectionId> {
        let range = KeyRange::from_partition(id);
        let outgoing = self.range(&range).filter_map(|(key, _)| key.as_connection());
        let incoming = self.incoming(id).map(|(to, from)| ConnectionId {
            network: to.network.clone(),
            from: *from,
            to: to.index,
        });
        outgoing.chain(incoming).collect()
    }

    /// Returns the bytes that ending all of a partition's connections adds to the size of ending
    /// its owner's session.
    pub(crate) fn bytes_of_connections(&self, id: &PartitionId) -> u64 {
        let count = self.range(&KeyRange::from_partition(id)).count() + self.incoming(id).count();
        size::release_size_of_connection(&id.network).saturating_mul(count as u64)
    }

    fn incoming(&self, id: &PartitionId) -> impl Iterator<Item = &(PartitionId, u32)> {
        let bounds = |index| (id.clone(), index);
        let range = (Bound::Included(bounds(0)), Bound::Included(bounds(u32::MAX)));
        self.incoming.range::<_, (PartitionId, u32)>(range)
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
        let [_, to] = id.ends();
        match after {
            Some(_) => _ = self.incoming.insert((to, id.from)),
            None => _ = self.incoming.remove(&(to, id.from)),
        }
    }
}
