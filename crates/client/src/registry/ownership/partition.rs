//! A partition owned by a worker, and the lease that allows its processes to act.
//!
//! Invariant: once [`OwnedPartition::may_act`] is false, it stays false. It checks the clock, so it
//! is correct even after the OS process was paused. The exception is a `Holder` that keeps state: its partitions may act
//! again after a suspension, so they must not reach users.

use std::sync::Arc;

use quorate_core::{
    Epoch, Partition, PartitionId, PlacedProcess, Revision, internal::lease::Units,
};
use tokio::{sync::watch, time::Instant};

use super::FencedWrites;
use crate::{Client, TransactionBuilder, sessions::session::Lease};

/// A partition during one ownership epoch. Cheap to clone: give one to each running process.
#[derive(Debug, Clone)]
pub struct OwnedPartition {
    id: PartitionId,
    epoch: Epoch,
    record: Arc<Partition>,
    permit: Arc<Permit>,
    /// The counts that its shard set had had at the grant. Empty unless it was resized.
    pub(super) counts: Arc<[u32]>,
    /// Whether it was removed in this epoch. That stays true if its name returns.
    pub(super) is_removed: bool,
    pub(super) units: Arc<Units>,
    /// The end of the grace period, if its resources are revoked.
    pub(super) release_by: Option<Instant>,
}

/// Returns the end of the grace period, if a partition's resources are revoked. Nothing cancels or postpones that request.
#[must_use]
pub fn release_by(partition: &OwnedPartition) -> Option<Instant> {
    partition.release_by
}

/// Returns whether a partition was removed, so that nothing can cancel the request to release it.
#[must_use]
pub fn is_removed(partition: &OwnedPartition) -> bool {
    partition.is_removed
}

/// Returns the counts that a partition's shard set had had at the grant. Empty unless it was resized.
#[must_use]
pub fn shard_counts(partition: &OwnedPartition) -> &[u32] {
    &partition.counts
}

/// The permission to act, shared by all handles of one epoch.
#[derive(Debug)]
struct Permit {
    lease: Arc<Lease>,
    /// Set to true when the epoch ends for this worker.
    revoked: watch::Sender<bool>,
    writes: Arc<FencedWrites>,
}

impl OwnedPartition {
    /// Creates the handle for a new epoch.
    pub(super) fn new(
        id: PartitionId,
        epoch: Epoch,
        record: Arc<Partition>,
        lease: Arc<Lease>,
    ) -> Self {
        let permit =
            Arc::new(Permit { lease, revoked: watch::Sender::new(false), writes: Arc::default() });
        Self {
            id,
            epoch,
            record,
            permit,
            counts: Arc::default(),
            is_removed: false,
            units: Arc::default(),
            release_by: None,
        }
    }

    /// Returns a handle for the same epoch with an updated record.
    pub(super) fn with_record(&self, record: Arc<Partition>) -> Self {
        // Within an epoch, only the conversion of a shard set removes processes, and that changes no work.
        if record.processes.is_empty() {
            return self.clone();
        }
        Self { record, ..self.clone() }
    }

    /// Returns how often its shard set had been resized at the grant.
    pub(super) fn splits(&self) -> usize {
        self.counts.len().saturating_sub(1)
    }

    /// Returns whether it has the same keys as in an earlier epoch. Its shard set may have been converted since.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        (self.processes().is_empty() || self.processes() == earlier.processes())
            && self.splits() == earlier.splits()
    }

    /// Revokes the permission to act for all handles of this epoch.
    pub(super) fn revoke(&self) {
        self.permit.revoked.send_replace(true);
    }

    /// Returns the partition's id.
    #[must_use]
    pub fn id(&self) -> &PartitionId {
        &self.id
    }

    /// Returns the fencing epoch, which increases with every grant and every change to the set of
    /// processes. Pass its [`token`](Epoch::token) to external systems, or fence writes to the store with it
    /// ([`guard_partition`](crate::TransactionBuilder::guard_partition)).
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the partition's processes with their instance counts, sorted by id.
    #[must_use]
    pub fn processes(&self) -> &[PlacedProcess] {
        &self.record.processes
    }

    /// Returns the names of the partition's units of a resource, such as `["0"]` for `gpu`. They come from its pool or from this
    /// worker, and do not change within an epoch. Empty if it has none, or the resource has no named units.
    #[must_use]
    pub fn units(&self, resource: &str) -> &[String] {
        let found = self.units.iter().find(|(name, _)| name.as_str() == resource);
        found.map_or(&[], |(_, names)| names)
    }

    /// Returns the [units](OwnedPartition::units) of all resources.
    #[must_use]
    pub fn all_units(&self) -> &Units {
        &self.units
    }

    /// Returns whether the partition's processes may act. Check it before every side effect. It
    /// turns false for good when the session becomes invalid, or the partition is released, taken
    /// away, deleted, or moves to a later epoch.
    #[must_use]
    pub fn may_act(&self) -> bool {
        !*self.permit.revoked.borrow() && self.permit.lease.remaining().is_ok()
    }

    /// Returns how much longer the processes may act if the lease is not renewed. Zero means that
    /// they must not act.
    #[must_use]
    pub fn remaining(&self) -> std::time::Duration {
        if *self.permit.revoked.borrow() {
            return std::time::Duration::ZERO;
        }
        self.permit.lease.remaining().unwrap_or_default()
    }

    /// Waits until the processes may no longer act. Usable as a watchdog in any task, independently
    /// of the task that calls [`Ownership::next`](super::Ownership::next).
    pub async fn ended(&self) {
        let mut revoked = self.permit.revoked.subscribe();
        tokio::select! {
            biased;
            _ = revoked.wait_for(|revoked| *revoked) => {}
            () = self.permit.lease.within(std::time::Duration::ZERO) => {}
        }
    }
}

/// Returns whether the epoch has ended for good, and is not merely suspended.
#[must_use]
pub fn has_ended(partition: &OwnedPartition) -> bool {
    *partition.permit.revoked.borrow() || partition.permit.lease.loss().is_some()
}

/// Waits until a suspended partition may act again. Never returns if its epoch has ended.
pub async fn resumed(partition: &OwnedPartition) {
    partition.permit.lease.valid().await;
    if has_ended(partition) {
        std::future::pending().await
    }
}

/// Starts a transaction that is fenced by the partition's epoch, and that [`owner_read_revision`] accounts
/// for. All of an epoch's transactions must use the same client.
pub fn fenced_transaction(client: &Client, partition: &OwnedPartition) -> TransactionBuilder {
    let mut builder = client.transaction().guard_partition(partition.id.clone(), partition.epoch);
    builder.fenced = Some(partition.permit.writes.clone());
    builder
}

/// Returns a revision that includes every fenced write to the partition so far, by any owner. A read that
/// has already begun is linearizable on any state at or after it. `None` means that it needs a quorum.
#[must_use]
pub fn owner_read_revision(partition: &OwnedPartition) -> Option<Revision> {
    let written = partition.permit.writes.settled()?;
    partition.may_act().then(|| written.max(partition.epoch.revision))
}
