//! A timer for periodic work whose interval is a cluster setting.

use std::time::Duration;

use quorate_core::Settings;
use tokio::time::{Instant, sleep, timeout_at};

use crate::store::Store;

/// How soon after a change of the state the setting is read again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A periodic timer that follows changes of its interval setting.
pub struct Periodic {
    interval_ms: fn(&Settings) -> u64,
    last: Instant,
}

impl Periodic {
    /// Creates a timer that first fires after one interval.
    pub fn new(interval_ms: fn(&Settings) -> u64) -> Self {
        Self { interval_ms, last: Instant::now() }
    }

    /// Waits until the timer next fires.
    pub async fn next(&mut self, store: &Store) {
        let mut applied = store.applied();
        loop {
            applied.mark_unchanged();
            let interval = (self.interval_ms)(store.view().state.settings());
            let due = self.last + Duration::from_millis(interval);
            let now = Instant::now();
            if now >= due {
                self.last = now;
                return;
            }
            let changed = async {
                drop(applied.changed().await);
                sleep(POLL_INTERVAL).await;
            };
            drop(timeout_at(due, changed).await);
        }
    }
}
