//! Whether a process can run on this worker. A failure that a message may have caused says nothing about that.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use parking_lot::Mutex;

use super::{Failure, FailureKind};

/// This many failed starts in a row give the partition back.
const FAILURES_MAX: u32 = 3;

/// Written by the instances of one process, and read by the host.
#[derive(Debug, Default)]
pub(crate) struct Startup {
    is_loaded: AtomicBool,
    has_started: AtomicBool,
    failures: AtomicU32,
    last_failure: Mutex<Option<Failure>>,
}

impl Startup {
    /// Records that the process has read its state or its offset.
    pub(crate) fn loaded(&self) {
        self.is_loaded.store(true, Relaxed);
    }

    /// Records the result of a call of the component. It writes nothing while all is well.
    pub(crate) fn record<T>(&self, result: &Result<T, Failure>) {
        match result {
            Err(failure) if failure.kind == FailureKind::Start => {
                *self.last_failure.lock() = Some(failure.clone());
                self.has_started.store(false, Relaxed);
                self.failures.fetch_add(1, Relaxed);
            }
            // It may have been cancelled before the component ran.
            Err(failure) if failure.kind == FailureKind::Retry => {}
            _ if self.has_started() => {}
            _ => {
                self.failures.store(0, Relaxed);
                self.has_started.store(true, Relaxed);
            }
        }
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Relaxed)
    }

    /// Returns whether the component has handled or produced a message since it last failed to start.
    pub(crate) fn has_started(&self) -> bool {
        self.has_started.load(Relaxed)
    }

    /// Returns whether the component has failed to start since it last did.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures.load(Relaxed) > 0
    }

    /// Returns why the process keeps failing to start, if it does.
    pub(crate) fn failure(&self) -> Option<Failure> {
        (self.failures.load(Relaxed) >= FAILURES_MAX).then(|| self.last_failure.lock().clone())?
    }
}
