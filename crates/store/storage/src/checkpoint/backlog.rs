//! Input for scheduling checkpoints: the amount of applied log, and a wakeup at a given index.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Tracks the applied log, including the replay at startup.
#[derive(Debug, Default)]
pub struct Backlog {
    index: AtomicU64,
    bytes: AtomicU64,
    wake_at: AtomicU64,
    reached: Notify,
}

impl Backlog {
    /// Records that the entry at `index`, which took `bytes` of log, has been applied.
    pub(crate) fn add(&self, index: u64, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.index.store(index, Ordering::SeqCst);
        if index >= self.wake_at.load(Ordering::SeqCst) {
            self.reached.notify_one();
        }
    }

    /// Returns the bytes of log applied since startup.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Waits until the entry at `index` is applied. Earlier entries cause no wakeup. Supports one
    /// waiter at a time.
    pub async fn applied(&self, index: u64) {
        self.wake_at.store(index, Ordering::SeqCst);
        while self.index.load(Ordering::SeqCst) < index {
            self.reached.notified().await;
        }
    }
}
