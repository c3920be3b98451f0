//! Judges this member's disk: whether it has stalled, and whether it is fast enough for an election.
//!
//! openraft acknowledges a heartbeat without waiting for later entries to become durable. A follower whose disk hangs
//! would thus count as healthy forever, both at its leader and for its own clients. So it refuses heartbeats, but only
//! once the others have committed without it. Until then its clients would fare no better elsewhere, and the leader may
//! need it to confirm reads and keep-alives, which wait for no disk.
//!
//! Invariant: the members that refuse are no quorum, since a quorum has stored each committed entry. So slow disks alone
//! do not cost a leader its quorum.
//!
//! Only storage can tell. After an election, openraft reports no entry as durable until one of the new leader arrives,
//! which can take long on a slow link.

use std::{sync::Arc, time::Duration};

use quorate_storage::{
    Checkpoints,
    internal::{fsync, fsync_wait},
};
use tokio::time::timeout;

use super::confirmed::Confirmed;
use crate::{
    config,
    transport::{PeerError, PeerErrorKind},
};

/// Watches the disk of the log.
pub(crate) struct StallDetector {
    stall_max: Duration,
    /// How long a candidate waits for a vote.
    vote_max: Duration,
    checkpoints: Checkpoints,
    confirmed: Arc<Confirmed>,
}

impl StallDetector {
    pub(crate) fn new(
        config: &config::Raft,
        checkpoints: Checkpoints,
        confirmed: Arc<Confirmed>,
    ) -> Self {
        let vote_max = Duration::from_millis(config.election_ms_min);
        Self { stall_max: config.stall_max(), vote_max, checkpoints, confirmed }
    }

    /// Returns how long the log has waited for its current fsync.
    pub(super) fn fsync_wait(&self) -> Duration {
        fsync_wait(&self.checkpoints)
    }

    /// Describes the stall, if the log has waited for one fsync for over `stall_max`.
    pub(crate) fn stall(&self) -> Option<String> {
        let wait = self.fsync_wait();
        (wait > self.stall_max).then(|| format!("its disk has completed no fsync for {wait:.1?}"))
    }

    /// Fails if the disk has stalled, and the others have committed entries without it.
    pub(super) fn check(&self) -> Result<(), PeerError> {
        match self.stall() {
            Some(cause) if self.confirmed.is_behind() => {
                Err(PeerError::new(PeerErrorKind::NotReady, cause))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether an fsync succeeds within the time that a candidate waits for a vote.
    ///
    /// It runs one, because earlier ones say nothing about an idle disk: that may have hung or recovered since.
    pub(super) async fn can_store_vote(&self) -> bool {
        // Tests must not pile up behind an fsync that hangs.
        if self.fsync_wait() > self.vote_max {
            return false;
        }
        matches!(timeout(self.vote_max, fsync(&self.checkpoints)).await, Ok(Ok(())))
    }
}
