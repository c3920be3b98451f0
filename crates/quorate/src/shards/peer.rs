//! The owner of a shard, as somebody to send to and to report on.

use std::sync::Arc;

use quorate_core::{Epoch, PartitionId};

/// The owner of a shard in one epoch, from [`Router::peer`](crate::Router::peer). Cheap to clone.
///
/// Send to its address, then report the outcome with [`Shard::report_up`](crate::Shard::report_up) or
/// [`Shard::report_broken`](crate::Shard::report_broken). Get a new one for each attempt, since the shard can move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub(super) partition: PartitionId,
    pub(super) epoch: Epoch,
    pub(super) address: Arc<str>,
}

impl Peer {
    /// Returns the address that the owner passed to [`serve_at`](crate::ShardSet::serve_at).
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the id of the shard, such as `totals/3`.
    #[must_use]
    pub fn partition(&self) -> &PartitionId {
        &self.partition
    }

    /// Returns the epoch of this ownership.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }
}
