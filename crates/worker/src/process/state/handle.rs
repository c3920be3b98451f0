//! The host's view of a process's keyed state, and its means to stop the timers for a suspension.

use std::sync::{Arc, OnceLock, Weak};

use tokio_util::sync::CancellationToken;

use super::SavedState;
use crate::process::now_ms;

/// The host's handle for reading state statistics and for holding timers and sources.
#[derive(Debug, Default)]
pub(crate) struct StateHandle {
    loaded: OnceLock<Weak<SavedState>>,
    /// Cancelled by the host: a source reads nothing new from then on. No timer fires and no value expires, unless the network
    /// waits for a quota.
    pub(crate) hold: CancellationToken,
    /// Cancelled when timers are held and no firing is in flight.
    pub(crate) quiet: CancellationToken,
    /// How many instances run, including those that are finishing their last message.
    pub(crate) instances: std::sync::atomic::AtomicUsize,
}

/// The size of a keyed state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StateStats {
    pub(crate) keys: u64,
    pub(crate) timers: u64,
    /// How long the earliest timer that is not queued yet has been due.
    pub(crate) timer_lag_ms: u64,
}

impl StateHandle {
    pub(in crate::process) fn set(&self, state: &Arc<SavedState>) {
        self.loaded.get_or_init(|| Arc::downgrade(state));
    }

    /// Returns the size of the state, or `None` if the process keeps none or has not loaded it yet.
    pub(crate) fn stats(&self) -> Option<StateStats> {
        let state = self.loaded.get()?.upgrade()?;
        let saved = state.0.lock();
        let (timers, next_ms) = saved.timers.pending();
        let timer_lag_ms = next_ms.map_or(0, |at_ms| now_ms().saturating_sub(at_ms));
        Some(StateStats { keys: saved.values.len() as u64, timers: timers as u64, timer_lag_ms })
    }
}

impl StateStats {
    /// Combines the statistics of two processes.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            timers: self.timers + other.timers,
            timer_lag_ms: self.timer_lag_ms.max(other.timer_lag_ms),
        }
    }
}
