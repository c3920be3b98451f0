//! What the node needs in order to schedule checkpoints: how much log was applied, and a wakeup at an entry.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Counts what is applied, the replay after a start included.
#[derive(Debug, Default)]
pub struct Backlog {
    index: AtomicU64,
    bytes: AtomicU64,
    wake_at: AtomicU64,
    reached: Notify,
}

impl Backlog {
    /// Notes that the state is at this entry, which took this many bytes of log.
    pub(crate) fn add(&self, index: u64, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.index.store(index, Ordering::SeqCst);
        if index >= self.wake_at.load(Ordering::SeqCst) {
            self.reached.notify_one();
        }
    }

    /// Bytes of log applied since the start.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns once this entry is applied; earlier entries wake nobody. For one waiter at a time.
    pub async fn applied(&self, index: u64) {
        self.wake_at.store(index, Ordering::SeqCst);
        while self.index.load(Ordering::SeqCst) < index {
            self.reached.notified().await;
        }
    }
}
