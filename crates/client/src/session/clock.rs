//! What sessions are counted by.

use std::{fmt, time::Duration};

/// A clock that never goes back and runs while the machine sleeps.
pub trait Clock: fmt::Debug + Send + Sync {
    /// The time since some fixed point.
    fn now(&self) -> Duration;
}

/// `CLOCK_BOOTTIME` on Linux. Elsewhere the monotonic clock, plus whatever the wall clock gains on it.
#[derive(Debug, Clone, Copy, Default)]
pub struct BootClock;

impl Clock for BootClock {
    fn now(&self) -> Duration {
        quorate_platform::lease_time()
    }
}
