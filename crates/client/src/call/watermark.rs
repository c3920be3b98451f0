//! The highest revision that a client has seen, which keeps its reads monotonic.
//!
//! Invariant: the revision only increases, and belongs to the cluster and restore epoch of the
//! first response.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use quorate_core::{ClusterId, RestoreEpoch, Revision};
use quorate_proto::convert::Header;

/// A cluster's id and restore epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: ClusterId,
    pub(crate) restore_epoch: RestoreEpoch,
}

/// The cluster that a client is bound to, and the highest revision seen from it.
#[derive(Debug, Default)]
pub(crate) struct Watermark {
    identity: OnceLock<Identity>,
    revision: AtomicU64,
    /// The other cluster that responded with the highest restore epoch, if that is higher than this one's.
    successor: Mutex<Option<Identity>>,
}

impl Watermark {
    /// Creates a watermark that accepts only this cluster.
    pub(crate) fn of(identity: Identity) -> Self {
        Self { identity: identity.into(), ..Self::default() }
    }

    /// Returns the restored cluster that has responded in place of this client's, if any.
    pub(crate) fn successor(&self) -> Option<Identity> {
        *self.successor.lock()
    }

    /// Returns the id of the cluster, once it has responded.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.identity.get().map(|it| it.cluster_id)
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
        let known = *self.identity.get_or_init(|| answered);
        if known == answered {
            return Ok(());
        }
        let Identity { cluster_id, restore_epoch } = answered;
        let mut successor = self.successor.lock();
        if restore_epoch > successor.unwrap_or(known).restore_epoch {
            *successor = Some(answered);
        }
        Err(format!(
            "the response is from cluster {cluster_id} (restore epoch {restore_epoch}), but this \
             client uses cluster {} (restore epoch {}); after a restore, restart the client",
            known.cluster_id, known.restore_epoch
        ))
    }
}
