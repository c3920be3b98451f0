//! Rate-limits the logging of a failure that is retried.

use std::time::Duration;

use tokio::time::Instant;

/// How often a failure that persists is logged.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// When a failure was last logged.
#[derive(Debug, Default)]
pub struct LogLimit(Option<Instant>);

impl LogLimit {
    /// Returns whether to log now, and if so starts a new interval.
    pub fn is_due(&mut self) -> bool {
        let is_due = self.0.is_none_or(|last| last.elapsed() >= LOG_EVERY);
        if is_due {
            self.0 = Some(Instant::now());
        }
        is_due
    }
}
