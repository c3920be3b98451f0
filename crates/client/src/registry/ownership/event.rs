//! Ownership events, and how a worker must react to each.

use std::sync::Arc;

use quorate_core::{Epoch, PartitionId, PlacedProcess, SessionId};

use super::OwnedPartition;
use crate::sessions::session::SessionLoss;

/// A change to a worker's session or to one of its partitions. See
/// [`Ownership::next`](super::Ownership::next).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum OwnershipEvent {
    /// The worker is registered under this session, and owns nothing yet.
    Registered(SessionId),
    /// The partition was assigned to this worker. Start its processes.
    Assigned(OwnedPartition),
    /// The worker keeps the partition, with this new content. Stop the removed processes, then
    /// start the new ones. The others keep running, under this epoch. Also sent when a release
    /// request is withdrawn.
    Changed(OwnedPartition),
    /// The partition is moving to another worker, was removed, or loses its resources. Finish the work in flight, stop
    /// its processes, then call [`Ownership::release`](super::Ownership::release). The processes may act until
    /// then. Sent again if a moving partition is removed or loses its resources. In that last case, the worker is evicted unless
    /// it releases the partition within the pool's grace period.
    ReleaseRequested(OwnedPartition),
    /// The partition was deleted, and its epoch has ended. Its processes may already run elsewhere: stop
    /// them immediately, then call [`Ownership::release`](super::Ownership::release).
    Deleted(OwnedPartition),
    /// The partition was released: this epoch has ended.
    Released(OwnedPartition),
    /// The partition was taken away without being released. Stop its processes immediately.
    Lost(OwnedPartition),
    /// The session is lost, and with it all partitions. Stop all processes immediately: the
    /// partitions may be granted to another worker once the session's safety margin has passed. The
    /// next call of [`Ownership::next`](super::Ownership::next) re-registers the worker, so make it
    /// only after everything has stopped.
    SessionLost(SessionLoss),
    /// The partition is about to move here, and its owner still runs it. Load what it needs, write nothing, then call
    /// [`Ownership::ready`](super::Ownership::ready). Sent only after
    /// [`Ownership::with_warm_up`](super::Ownership::with_warm_up).
    WarmUp(IncomingPartition),
    /// The move was cancelled during the warm-up. Once the release was requested, it can still be cancelled, without an
    /// event.
    WarmUpCancelled(PartitionId),
}

/// A partition that is about to move to this worker. It has no epoch here yet.
#[derive(Debug, Clone)]
pub struct IncomingPartition {
    pub(super) id: PartitionId,
    pub(super) processes: Arc<[PlacedProcess]>,
    pub(super) counts: Arc<[u32]>,
    pub(super) following: Option<Following>,
}

/// What a standby knows beyond a warm-up.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Following {
    /// When it was told to start. With another, it starts again.
    pub since: Epoch,
    /// The address of the latest owner that it has seen.
    pub owner: Option<String>,
}

/// Returns `None` for a warm-up, which ends with its move.
#[must_use]
pub fn following(partition: &IncomingPartition) -> Option<&Following> {
    partition.following.as_ref()
}

/// Returns the counts that the partition's shard set has had. Empty unless it was resized.
#[must_use]
pub fn incoming_counts(partition: &IncomingPartition) -> &[u32] {
    &partition.counts
}

impl IncomingPartition {
    pub(super) fn since(&self) -> Option<Epoch> {
        self.following.as_ref().map(|it| it.since)
    }

    /// Returns the partition's id.
    #[must_use]
    pub fn id(&self) -> &PartitionId {
        &self.id
    }

    /// Returns the partition's processes, sorted by id.
    #[must_use]
    pub fn processes(&self) -> &[PlacedProcess] {
        &self.processes
    }
}
