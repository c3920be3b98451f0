//! Clocks built from the standard library alone.
//!
//! The monotonic clock may stop during suspend, and a holder would then trust a lease that has expired. The wall
//! clock keeps running, so whatever it gains on the monotonic clock counts as elapsed too.

use std::{
    sync::{LazyLock, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// The wall clock counts as set back if it falls behind by more than this. Less may be a delay
/// between two readings.
const JITTER: Duration = Duration::from_millis(10);

/// The environment variable with the earliest reading of the lease clock, in nanoseconds.
pub(crate) const CLOCK_FLOOR_VARIABLE: &str = "_QUORATE_LEASE_NS";

/// Monotonic time since the first call.
pub(crate) fn elapsed() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// Returns the lease clock. It starts at the wall clock, so that processes on one machine agree
/// unless that clock is set back.
pub(crate) fn lease_time() -> Duration {
    static CLOCK: LazyLock<Mutex<LeaseClock>> = LazyLock::new(|| {
        let floor = std::env::var(CLOCK_FLOOR_VARIABLE).ok().and_then(|nanos| nanos.parse().ok());
        Mutex::new(LeaseClock::starting_at(Duration::from_nanos(floor.unwrap_or(0))))
    });
    let mut clock = CLOCK.lock().unwrap_or_else(PoisonError::into_inner);
    // In this order, a delay between the readings never looks like a suspend.
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    clock.read(wall, elapsed())
}

struct LeaseClock {
    /// The reading against which the wall clock's gain is measured: wall and monotonic time.
    anchor: (Duration, Duration),
    /// The sum of all gains.
    gained: Duration,
}

impl LeaseClock {
    /// Its first reading is `floor` or the wall clock, whichever is later.
    fn starting_at(floor: Duration) -> Self {
        Self { anchor: (floor, Duration::ZERO), gained: floor }
    }

    fn read(&mut self, wall: Duration, monotonic: Duration) -> Duration {
        let expected = self.anchor.0 + monotonic.saturating_sub(self.anchor.1);
        if wall > expected || wall + JITTER < expected {
            self.gained += wall.saturating_sub(expected);
            self.anchor = (wall, monotonic);
        }
        monotonic + self.gained
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds that pass between readings of the wall clock and the monotonic clock.
    fn steps(readings: &[(u64, u64)]) -> Vec<u128> {
        let (mut clock, ms) = (LeaseClock::starting_at(Duration::ZERO), Duration::from_millis);
        let read = |(wall, monotonic): &(u64, u64)| clock.read(ms(*wall), ms(*monotonic));
        let times: Vec<_> = readings.iter().map(read).collect();
        times.windows(2).map(|two| (two[1] - two[0]).as_millis()).collect()
    }

    #[test]
    fn a_suspend_counts() {
        assert_eq!(steps(&[(9_000, 0), (69_100, 100), (69_200, 200)]), [60_100, 100]);
    }

    #[test]
    fn a_clock_that_is_set_back_neither_stops_it_nor_hides_a_later_suspend() {
        assert_eq!(steps(&[(90_000, 0), (0, 100), (100, 200), (5_100, 200)]), [100, 100, 5_000]);
    }

    #[test]
    fn a_child_starts_at_its_parents_clock_if_the_wall_clock_is_behind() {
        let seconds = Duration::from_secs;
        let first = |wall| LeaseClock::starting_at(seconds(60)).read(seconds(wall), Duration::ZERO);
        assert_eq!([first(10), first(70)], [seconds(60), seconds(70)]);
    }

    #[test]
    fn delays_between_the_readings_do_not_add_up() {
        assert_eq!(steps(&[(9_000, 0), (9_095, 100), (9_200, 200), (9_295, 300)]), [100; 3]);
    }
}
