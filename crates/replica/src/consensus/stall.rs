//! Detects that a follower's disk has stalled.
//!
//! openraft acknowledges a heartbeat without waiting for later entries to become durable. A follower whose disk hangs
//! would thus count as healthy forever, both at its leader and for its own clients.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Raft, durable_index};
use crate::transport::{PeerError, PeerErrorKind};

/// Samples the progress of the log at each heartbeat and append.
pub(crate) struct StallDetector {
    stall_max: Duration,
    /// While entries wait for an fsync: the last durable index, and when it was first seen.
    waiting: Mutex<Option<(Option<u64>, Instant)>>,
}

impl StallDetector {
    pub(crate) fn new(stall_max: Duration) -> Self {
        Self { stall_max, waiting: Mutex::default() }
    }

    /// Fails if entries have waited for `stall_max`, and none became durable in that time.
    pub(super) fn check(&self, raft: &Raft) -> Result<(), PeerError> {
        let appended = raft.metrics().borrow_watched().last_log_index;
        let (durable, mut waiting) = (durable_index(raft), self.waiting.lock());
        waiting.take_if(|(before, _)| *before != durable || durable >= appended);
        if durable >= appended {
            return Ok(());
        }
        let stalled = waiting.get_or_insert((durable, Instant::now())).1.elapsed();
        if stalled <= self.stall_max {
            return Ok(());
        }
        let message = format!("its disk has completed no fsync for {stalled:.1?}");
        Err(PeerError::new(PeerErrorKind::NotReady, message))
    }
}
