//! What the leader's replication streams share with the tasks that supervise them.
//!
//! openraft's metrics have only each member's position. This record adds the failed attempts and the checkpoint
//! transfers, for `progress` and `retention`. In the other direction, it tells the streams which entries are to be purged.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_core::MemberId;
use tokio::sync::watch;

use crate::transport::{PeerError, PeerErrorKind};
use quorate_platform::log;

/// The state of replication to all members.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    members: Mutex<BTreeMap<MemberId, Delivery>>,
    /// The last entry that openraft was asked to purge.
    purge_upto: watch::Sender<Option<u64>>,
    stall: Mutex<Option<String>>,
    is_starved: watch::Sender<bool>,
}

/// The state of replication to one member.
#[derive(Debug, Clone, Default)]
pub(super) struct Delivery {
    /// How many streams and transfers have failed.
    pub(super) failures: u64,
    /// The last failure, unless the member has stored something since.
    pub(super) error: Option<PeerError>,
    /// The checkpoint that the member is receiving, or from which it is still catching up.
    pub(super) transfer: Option<Transfer>,
}

/// The transfer of a checkpoint.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Transfer {
    /// The last entry in the checkpoint.
    pub(super) index: u64,
    pub(super) sent_bytes: u64,
}

impl Deliveries {
    /// Returns why this leader cannot replicate to a quorum that responds to it.
    pub(crate) fn stall(&self) -> Option<String> {
        self.stall.lock().clone()
    }

    /// Sets the cause of the stall, and returns the previous one.
    pub(super) fn replace_stall(&self, cause: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.stall.lock(), cause)
    }

    /// Tracks whether this follower hears its leader, but does not get the entries that the others have committed.
    pub(crate) fn starved(&self) -> watch::Receiver<bool> {
        self.is_starved.subscribe()
    }

    pub(super) fn set_starved(&self, is_starved: bool) {
        self.is_starved
            .send_if_modified(|before| std::mem::replace(before, is_starved) != is_starved);
    }

    pub(super) fn of(&self, member: MemberId) -> Delivery {
        self.members.lock().get(&member).cloned().unwrap_or_default()
    }

    /// Records that `member` has stored entries or a checkpoint.
    pub(super) fn succeeded(&self, member: MemberId) {
        self.members.lock().entry(member).or_default().error = None;
    }

    pub(super) fn failed(&self, member: MemberId, error: PeerError) {
        let mut members = self.members.lock();
        let delivery = members.entry(member).or_default();
        delivery.failures += 1;
        delivery.error = Some(error);
    }

    pub(super) fn set_transfer(&self, member: MemberId, transfer: Option<Transfer>) {
        self.members.lock().entry(member).or_default().transfer = transfer;
    }

    /// Adds to the bytes of the member's transfer, unless that has ended.
    pub(super) fn add_sent_bytes(&self, member: MemberId, bytes: u64) {
        if let Some(transfer) = &mut self.members.lock().entry(member).or_default().transfer {
            transfer.sent_bytes += bytes;
        }
    }

    /// Forgets former members.
    pub(super) fn retain(&self, is_member: impl Fn(MemberId) -> bool) {
        self.members.lock().retain(|id, _| is_member(*id));
    }

    /// Ends the streams and transfers whose members need an entry up to `index`.
    pub(super) fn purge_upto(&self, index: u64) {
        self.purge_upto.send_replace(Some(index));
    }

    /// Returns whether the entry at `index` is purged, or about to be.
    pub(super) fn is_purged(&self, index: u64) -> bool {
        *self.purge_upto.borrow() >= Some(index)
    }

    /// Waits until [`Self::is_purged`] holds.
    pub(super) async fn purged(&self, index: u64) {
        // It cannot fail, since `self` has the sender.
        drop(self.purge_upto.subscribe().wait_for(|upto| *upto >= Some(index)).await);
    }
}

/// Logs that a purge ends a stream or a transfer to `member`, and returns its error.
pub(super) fn overtaken(member: MemberId) -> PeerError {
    let cause = "it is slower than the writes, and the log that it needs is being purged";
    log::warn!(%member, "a member starts over from the newest checkpoint: {cause}");
    // A timeout also closes the connection, which discards what is buffered for it.
    PeerError::new(PeerErrorKind::Timeout, cause)
}
