//! The highest revision that a client has seen, which keeps its reads monotonic.
//!
//! Invariant: the revision only increases, and belongs to the cluster of the first response. That cluster keeps its history
//! when it takes a higher restore epoch after a rival; a restore or a recovery gives it a new id.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
pub(crate) use quorate_core::Identity;
use quorate_core::{ClusterId, RestoreEpoch, Revision};
use quorate_proto::convert::Header;
use tokio::sync::Notify;

/// The cluster that a client is bound to, and the highest revision seen from it.
#[derive(Debug, Default)]
pub(crate) struct Watermark {
    cluster_id: OnceLock<ClusterId>,
    /// The highest restore epoch seen from that cluster.
    restore_epoch: AtomicU64,
    revision: AtomicU64,
    /// The other cluster that responded with the highest restore epoch.
    other: Mutex<Option<Identity>>,
    doubt: Notify,
}

impl Watermark {
    /// Creates a watermark that accepts only this cluster.
    pub(crate) fn of(identity: Identity) -> Self {
        Self {
            cluster_id: identity.cluster_id.into(),
            restore_epoch: identity.restore_epoch.get().into(),
            ..Self::default()
        }
    }

    /// Returns the highest restore epoch seen from this client's cluster.
    pub(crate) fn restore_epoch(&self) -> RestoreEpoch {
        RestoreEpoch(self.restore_epoch.load(Ordering::Acquire))
    }

    /// Returns the restored cluster that has responded in place of this client's, if any.
    pub(crate) fn successor(&self) -> Option<Identity> {
        self.other.lock().filter(|other| other.restore_epoch > self.restore_epoch())
    }

    /// Waits until a response suggests that all sessions of this client have ended: it is from another cluster, or has a higher
    /// restore epoch. Only one task may wait.
    pub(crate) async fn sessions_in_doubt(&self) {
        self.doubt.notified().await;
    }

    /// Returns the id of the cluster, once it has responded.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id.get().copied()
    }

    /// Returns the highest revision seen.
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.revision.load(Ordering::Acquire))
    }

    /// Records the revision of a response. Fails with a description if the response is from another
    /// cluster.
    pub(crate) fn observe(&self, header: &Header) -> Result<(), String> {
        let Header { cluster_id, restore_epoch, .. } = *header;
        self.check(Identity { cluster_id, restore_epoch })?;
        // Most reads see nothing new, and a write would take the cache line from the other cores.
        if header.revision > self.revision() {
            self.revision.fetch_max(header.revision.get(), Ordering::AcqRel);
        }
        Ok(())
    }

    /// Checks that a response is from the expected cluster. The first response sets the
    /// expectation.
    pub(crate) fn check(&self, answered: Identity) -> Result<(), String> {
        let Identity { cluster_id, restore_epoch } = answered;
        let own_id = *self.cluster_id.get_or_init(|| {
            self.restore_epoch.store(restore_epoch.get(), Ordering::Release);
            cluster_id
        });
        let own_epoch = self.restore_epoch();
        if cluster_id == own_id {
            if restore_epoch > own_epoch {
                self.restore_epoch.fetch_max(restore_epoch.get(), Ordering::AcqRel);
                self.doubt.notify_one();
            }
            return Ok(());
        }

        let mut other = self.other.lock();
        if other.is_none_or(|other| restore_epoch > other.restore_epoch) {
            *other = Some(answered);
        }
        self.doubt.notify_one();
        Err(format!(
            "the response is from cluster {cluster_id} (restore epoch {restore_epoch}), but this \
             client uses cluster {own_id} (restore epoch {own_epoch}); after a restore, restart \
             the client"
        ))
    }
}
