//! The clock of a copy's handoffs.
//!
//! A host may save one shard at a time, so a handoff times out only when none makes progress.

use std::{pin::pin, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// When the host last read an event or finished a handoff.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<Option<Instant>>);

impl Progress {
    pub(super) fn advance(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// Runs `work`, whose end counts as progress. Returns false after `limit` without any progress.
    pub(super) async fn completes(&self, limit: Duration, work: impl Future<Output = ()>) -> bool {
        let (mut work, mut left) = (pin!(work), limit);
        while timeout(left, &mut work).await.is_err() {
            left = self.0.lock().map_or(Duration::ZERO, |at| limit.saturating_sub(at.elapsed()));
            if left.is_zero() {
                return false;
            }
        }
        self.advance();
        true
    }
}
