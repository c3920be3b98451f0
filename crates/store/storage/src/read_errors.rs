//! Records failed reads of data that the state in memory makes redundant.
//!
//! A checkpoint or an applied log entry is read only to send it to a follower, or to copy it into the next checkpoint.
//! If that fails, nothing is lost yet, but a restart would fail. So the member keeps running and replaces the files:
//! it writes a checkpoint that shares no block with a corrupt one, and purges the log past a corrupt entry.

use std::fmt::Display;

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// The read errors since this process started.
#[derive(Debug, Default)]
pub struct ReadErrors {
    last: Mutex<Option<ReadError>>,
    log_upto: Mutex<Option<u64>>,
    occurred: Notify,
}

/// A failed read of the local disk.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ReadError {
    /// What could not be read, and why.
    pub cause: String,
    /// When the read failed.
    pub at: Instant,
    /// How many reads have failed, including this one.
    pub count: u64,
}

impl ReadErrors {
    /// Returns the latest error.
    #[must_use]
    pub fn last(&self) -> Option<ReadError> {
        self.last.lock().clone()
    }

    /// Returns the index up to which the log may be corrupt, and must be purged.
    #[must_use]
    pub fn log_upto(&self) -> Option<u64> {
        *self.log_upto.lock()
    }

    /// Waits for an error. One since the previous call also counts.
    pub async fn occurred(&self) {
        self.occurred.notified().await;
    }

    pub(crate) fn record(&self, cause: impl Display) {
        tracing::error!(%cause, "cannot read from the disk; rewriting the data from memory");
        let mut last = self.last.lock();
        let count = last.as_ref().map_or(0, |before| before.count) + 1;
        *last = Some(ReadError { cause: cause.to_string(), at: Instant::now(), count });
        self.occurred.notify_one();
    }

    /// Records that entry `index` is unreadable, in a log that ends at `last_index`. Any later entry may share its file.
    pub(crate) fn record_in_log(&self, index: u64, last_index: u64, error: impl Display) {
        let mut upto = self.log_upto.lock();
        if *upto < Some(index) {
            *upto = Some(last_index);
            self.record(format_args!("log entry {index}: {error}"));
        }
    }
}
