//! The wall clock, behind a trait so that tests can control it, and the clock with which a leader
//! timestamps entries.
//!
//! A wall clock can jump at any moment. So a leader asks a majority for the time once, and from
//! then on advances it with a monotonic clock (`LeaderClock`). This module must not know how peers
//! are queried. Timers use tokio's clock, which a simulation can pause.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::{sync::watch, time::Instant};

/// A source of wall clock time.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since 1970-01-01 UTC.
    fn unix_ms(&self) -> u64;

    /// Returns the time since an arbitrary origin, on a monotonic clock that also runs during
    /// system suspend. `None`: use the runtime's clock, which may stop during suspend.
    fn uptime(&self) -> Option<Duration> {
        None
    }
}

/// The operating system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        millis(since)
    }

    fn uptime(&self) -> Option<Duration> {
        quorate_platform::boot_time()
    }
}

/// The clock that timestamps a leader's entries: a start time agreed by a majority, advanced
/// monotonically. While the coordinator does not lead, it is the wall clock.
pub(crate) struct LeaderClock {
    wall: Arc<dyn Clock>,
    created: Instant,
    start: watch::Sender<Option<Start>>,
}

/// A wall clock time paired with a reading of the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start {
    unix_ms: u64,
    uptime: Duration,
}

impl LeaderClock {
    /// Creates a stopped clock, for a coordinator that does not lead yet.
    pub(crate) fn new(wall: Arc<dyn Clock>) -> Self {
        Self { wall, created: Instant::now(), start: watch::Sender::new(None) }
    }

    /// Sets the current time to `unix_ms`, and ignores the wall clock from then on.
    pub(crate) fn start(&self, unix_ms: u64) {
        self.start.send_replace(Some(Start { unix_ms, uptime: self.uptime_here() }));
    }

    /// Reverts to the wall clock.
    pub(crate) fn stop(&self) {
        self.start.send_replace(None);
    }

    /// Returns a receiver that is notified when the clock starts or stops. `None`: it is stopped.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Start>> {
        self.start.subscribe()
    }

    /// Returns the wall clock's time, even while leading.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall.unix_ms()
    }

    fn uptime_here(&self) -> Duration {
        self.wall.uptime().unwrap_or_else(|| self.created.elapsed())
    }
}

impl Clock for LeaderClock {
    fn unix_ms(&self) -> u64 {
        let start = *self.start.borrow();
        start.map_or_else(
            || self.wall_ms(),
            |start| {
                let since = self.uptime_here().saturating_sub(start.uptime);
                start.unix_ms.saturating_add(millis(since))
            },
        )
    }
}

/// Returns the median of `clocks_ms`, or `None` if it is empty. Of two middle values either may be
/// wrong. The earlier one is used, since a fast clock expires things too soon, unless it is before
/// `known_ms`, the last known time.
pub(crate) fn agreed(mut clocks_ms: Vec<u64>, known_ms: u64) -> Option<u64> {
    clocks_ms.sort_unstable();
    let earlier = *clocks_ms.get(clocks_ms.len().checked_sub(1)? / 2)?;
    let later = clocks_ms[clocks_ms.len() / 2];
    Some(if earlier < known_ms { later } else { earlier })
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const NOW_MS: u64 = 1_700_000_000_000;

    struct HandClock(AtomicU64);

    impl Clock for HandClock {
        fn unix_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_does_not_follow_its_wall_clock() {
        let wall = Arc::new(HandClock(AtomicU64::new(NOW_MS)));
        let clock = LeaderClock::new(wall.clone());
        clock.start(clock.wall_ms());
        for wrong_ms in [NOW_MS + HOUR_MS, 0, u64::MAX] {
            wall.0.store(wrong_ms, Ordering::Relaxed);
            let before_ms = clock.unix_ms();
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(clock.unix_ms(), before_ms + 1_000);
        }
        clock.stop();
        assert_eq!(clock.unix_ms(), u64::MAX);
    }

    #[test]
    fn most_clocks_win() {
        let (late_ms, early_ms) = (NOW_MS + HOUR_MS, NOW_MS - HOUR_MS);
        let known_ms = NOW_MS - 5;
        for clocks_ms in [
            vec![NOW_MS],
            vec![NOW_MS, late_ms],
            vec![early_ms, NOW_MS],
            vec![late_ms, early_ms, NOW_MS],
            vec![NOW_MS, late_ms, late_ms, NOW_MS],
            vec![0, NOW_MS, NOW_MS, u64::MAX, NOW_MS],
        ] {
            assert_eq!(agreed(clocks_ms.clone(), known_ms), Some(NOW_MS), "{clocks_ms:?}");
        }
        assert_eq!(agreed(Vec::new(), known_ms), None);
    }

    #[test]
    fn a_cluster_that_was_off_or_ahead_follows_its_clocks() {
        assert_eq!(agreed(vec![NOW_MS; 2], NOW_MS - 168 * HOUR_MS), Some(NOW_MS));
        assert_eq!(agreed(vec![NOW_MS; 3], NOW_MS + HOUR_MS), Some(NOW_MS));
    }

    #[test]
    fn the_uptime_of_the_system_goes_on() {
        let before = SystemClock.uptime().unwrap();
        assert!(SystemClock.uptime().unwrap() >= before);
    }
}
