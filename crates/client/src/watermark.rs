//! What a client has seen of its cluster, so that it never sees an older state again.
//!
//! Invariant: the revision only grows, and belongs to the one cluster and restore epoch that
//! answered first.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use quorate_core::{ClusterId, RestoreEpoch, Revision};
use quorate_proto::convert::Header;

/// Which cluster, between which restores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: ClusterId,
    pub(crate) restore_epoch: RestoreEpoch,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Watermark {
    identity: OnceLock<Identity>,
    revision: AtomicU64,
    /// The other cluster that responded with the highest restore epoch, if that is higher than this one's.
    successor: Mutex<Option<Identity>>,
}

impl Watermark {
    /// One that accepts only this cluster.
    pub(crate) fn of(identity: Identity) -> Self {
        Self { identity: identity.into(), ..Self::default() }
    }

    /// The restored cluster that has responded in place of this client's.
    pub(crate) fn successor(&self) -> Option<Identity> {
        *self.successor.lock()
    }

    /// The highest revision seen.
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.revision.load(Ordering::Acquire))
    }

    /// Takes note of an answer. The error says how it is of another cluster.
    pub(crate) fn observe(&self, header: &Header) -> Result<(), String> {
        let Header { cluster_id, restore_epoch, .. } = *header;
        self.check(Identity { cluster_id, restore_epoch })?;
        self.revision.fetch_max(header.revision.get(), Ordering::AcqRel);
        Ok(())
    }

    /// Checks, or learns, which cluster this is.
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
