//! The clock that times session leases.

use std::{fmt, time::Duration};

/// A monotonic clock that keeps running while the machine is suspended.
pub trait Clock: fmt::Debug + Send + Sync {
    /// Returns the time since an arbitrary fixed point.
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
