//! The time of day, behind a trait so that tests can move it, and the one by which a leader stamps.
//!
//! A wall clock can be set wrong at any moment. So a leader asks a majority for the time once, and from
//! then on counts with a clock that nobody sets (`LeaderClock`). Must not know how the others are
//! asked. Timers use tokio's clock, which a simulation can pause.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::{sync::watch, time::Instant};

/// Tells the time of day.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since 1970-01-01 UTC.
    fn unix_ms(&self) -> u64;

    /// The time since some moment, by a clock that nobody sets and that runs while the machine sleeps.
    /// None: by the runtime's, which may stand still then.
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

/// The time by which a coordinator stamps while it leads: from a start that a majority agreed on, by a
/// clock that nobody sets. While it does not lead, its wall clock.
pub(crate) struct LeaderClock {
    wall: Arc<dyn Clock>,
    created: Instant,
    start: watch::Sender<Option<Start>>,
}

/// The time of day at a moment of the clock that nobody sets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start {
    unix_ms: u64,
    uptime: Duration,
}

impl LeaderClock {
    /// Of a coordinator that does not lead yet.
    pub(crate) fn new(wall: Arc<dyn Clock>) -> Self {
        Self { wall, created: Instant::now(), start: watch::Sender::new(None) }
    }

    /// It is this late now, whatever the wall clock says from now on.
    pub(crate) fn start(&self, unix_ms: u64) {
        self.start.send_replace(Some(Start { unix_ms, uptime: self.uptime_here() }));
    }

    /// The wall clock counts again.
    pub(crate) fn stop(&self) {
        self.start.send_replace(None);
    }

    /// Tells when it is started or stopped. None: it is stopped.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Start>> {
        self.start.subscribe()
    }

    /// What the wall clock says.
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

/// The time on which these clocks agree: the one in the middle. Of two in the middle one is wrong when
/// they differ, and nothing says which: it is the earlier one, since too late a time ends things too
/// early, unless `known_ms`, the last time that is known, was later already. None: there is no clock.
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
