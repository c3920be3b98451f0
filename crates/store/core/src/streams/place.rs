//! The position of a record within a network, derived from its key. Filters by network and by
//! partition use it to match keys and to choose the ranges to scan.
//!
//! ```text
//! Network       net
//! Partition     net/0, set/acme
//! Connection    net/0->net/1
//! ```
//!
//! Invariant: matching does not allocate, because many filters inspect every change.

use crate::{
    base::{
        key::{ConnectionId, Key, KeyRange, PartitionId},
        name::Name,
    },
    store::kind::Kind,
};

/// The form in which a kind's keys refer to a network. Keys of any other form belong to no network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// A network.
    Network,
    /// A partition.
    Partition,
    /// Two partitions of a network.
    Connection,
}

impl Place {
    /// Returns whether a key belongs to `network`.
    pub(crate) fn is_in(self, key: &[u8], network: &Name) -> bool {
        let Some(rest) = key.strip_prefix(network.as_bytes()) else { return false };
        match self {
            Self::Network => rest.is_empty(),
            Self::Partition | Self::Connection => rest.first() == Some(&b'/'),
        }
    }

    /// Returns whether a key names `partition`, alone or as one end of a connection.
    pub(crate) fn touches(self, key: &[u8], partition: &PartitionId) -> bool {
        match self {
            Self::Network => false,
            // A load has the key of a partition or of a connection.
            Self::Partition | Self::Connection => partition.is(key) || has_end(key, partition),
        }
    }

    /// The keys of a kind for which [`Self::is_in`] holds.
    pub(crate) fn range(self, kind: Kind, network: &Name) -> KeyRange {
        match self {
            Self::Network => KeyRange::Single(Key { kind, bytes: network.to_string().into() }),
            Self::Partition | Self::Connection => {
                KeyRange::Prefix(kind, format!("{network}/").into())
            }
        }
    }
}

/// Returns whether the key is that of a connection from or to `partition`. The name of another partition may contain an arrow too.
fn has_end(key: &[u8], partition: &PartitionId) -> bool {
    let Some(at) = key.windows(2).position(|it| it == b"->") else { return false };
    (partition.is(&key[..at]) || partition.is(&key[at + 2..]))
        && ConnectionId::from_bytes(key).is_some()
}
