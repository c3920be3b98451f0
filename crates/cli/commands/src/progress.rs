//! Progress reports of long operations, on standard error.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::{self, Instant, MissedTickBehavior};

use crate::output;

/// The delay before the first report, and the interval between reports.
const INTERVAL: Duration = Duration::from_secs(3);

/// Reports `done` of `total` periodically until `work` completes, and returns its result.
pub(crate) async fn while_running<T>(
    what: &str,
    done: &AtomicU64,
    total: u64,
    work: impl Future<Output = T>,
) -> T {
    tokio::pin!(work);
    let mut ticks = time::interval_at(Instant::now() + INTERVAL, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            result = &mut work => return result,
            _ = ticks.tick() => {
                let done = done.load(Ordering::Relaxed).min(total);
                output::note(&format!("{what}: {done} of {total}"));
            }
        }
    }
}
