//! Detects that a follower's disk has stalled.
//!
//! openraft acknowledges a heartbeat without waiting for later entries to become durable. A follower whose disk hangs
//! would thus count as healthy forever, both at its leader and for its own clients.
//!
//! Only storage can tell. After an election, openraft reports no entry as durable until one of the new leader arrives,
//! which can take long on a slow link.

use std::time::Duration;

use quorate_storage::{Checkpoints, internal::fsync_wait};

use crate::transport::{PeerError, PeerErrorKind};

/// Checks the disk at each heartbeat and append.
pub(crate) struct StallDetector {
    stall_max: Duration,
    checkpoints: Checkpoints,
}

impl StallDetector {
    pub(crate) fn new(stall_max: Duration, checkpoints: Checkpoints) -> Self {
        Self { stall_max, checkpoints }
    }

    /// Fails if the log has waited for one fsync for over `stall_max`.
    pub(super) fn check(&self) -> Result<(), PeerError> {
        let stalled = fsync_wait(&self.checkpoints);
        if stalled <= self.stall_max {
            return Ok(());
        }
        let message = format!("its disk has completed no fsync for {stalled:.1?}");
        Err(PeerError::new(PeerErrorKind::NotReady, message))
    }
}
