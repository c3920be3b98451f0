//! Delays session expiry after the leader's process was paused.
//!
//! A process that was paused finds all deadlines passed, while the keep-alives that arrived in the
//! meantime are still unread. It first allows time to read them. A process that is always late
//! still expires sessions, after each such wait.

use std::time::Duration;

use tokio::time::Instant;

/// How often deadlines are checked while one is near.
pub(super) const EVERY: Duration = Duration::from_millis(50);
/// A check that runs more than this behind schedule indicates a pause.
const LATE: Duration = Duration::from_millis(50);
/// A pause of this length gets a whole grace period, even if it interrupts another.
const LONG: Duration = Duration::from_secs(1);
/// Bounds of the grace period after a pause, which otherwise lasts as long as the pause did. The maximum
/// covers a response timeout and a backoff of a client whose connection the pause has broken.
const WAIT_MIN: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Checks begin this long before the first deadline. A pause that covers the first check is either
/// measured as half of this or more, or ends that long before the deadline.
pub(super) const LEAD_TIME: Duration = Duration::from_secs(2);

/// Detects pauses from deadline checks that run late.
#[derive(Debug, Default)]
pub(super) struct PauseGuard {
    wait_until: Option<Instant>,
    was_paused: bool,
}

impl PauseGuard {
    /// Records a check that was scheduled for `planned`. Returns whether it may expire sessions.
    pub(super) fn may_expire(&mut self, planned: Instant, now: Instant) -> bool {
        let late = now.saturating_duration_since(planned);
        let was_paused = std::mem::replace(&mut self.was_paused, late >= LONG);
        if self.was_paused && !was_paused {
            self.wait_until = None;
        }
        match self.wait_until {
            Some(until) if now < until => false,
            // The end of a grace period excuses only the check that was scheduled for it.
            Some(until) if planned <= until + EVERY => {
                self.wait_until = None;
                true
            }
            _ if late > LATE => {
                self.wait_until = Some(now + late.clamp(WAIT_MIN, WAIT_MAX));
                false
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_look_in_time_decides() {
        let mut now = Instant::now();
        let mut guard = PauseGuard::default();
        for _ in 0..100 {
            now += EVERY + 20 * MS;
            assert!(guard.may_expire(now - 20 * MS, now));
        }
    }

    #[test]
    fn after_a_pause_it_waits_as_long_but_not_forever() {
        for (paused_ms, waits_ms) in [(150, 100), (400, 350), (60_000, 4_000)] {
            let mut now = Instant::now();
            let mut guard = PauseGuard::default();
            let planned = now + EVERY;
            now += paused_ms * MS;
            assert!(!guard.may_expire(planned, now));
            let resumed = now;
            while !guard.may_expire(now, now) {
                now += 10 * MS;
            }
            assert_eq!(now - resumed, waits_ms * MS, "after {paused_ms} ms");
        }
    }

    #[test]
    fn one_that_is_always_late_decides_now_and_then() {
        let mut now = Instant::now();
        let mut guard = PauseGuard::default();
        let mut decided = 0;
        for _ in 0..100 {
            let planned = now + EVERY;
            now += 300 * MS;
            decided += u32::from(guard.may_expire(planned, now));
        }
        assert_eq!(decided, 50);
    }

    #[test]
    fn a_long_pause_during_a_grace_period_starts_another() {
        let mut guard = PauseGuard::default();
        let start = Instant::now();
        for (planned, now) in [(0, 20_000), (20_050, 20_050), (20_100, 40_000), (43_000, 43_000)] {
            assert!(!guard.may_expire(start + planned * MS, start + now * MS), "at {now} ms");
        }
    }

    #[test]
    fn a_wait_that_ended_while_idle_does_not_hide_the_next_pause() {
        let (mut guard, start) = (PauseGuard::default(), Instant::now());
        assert!(!guard.may_expire(start, start + 200 * MS));
        assert!(!guard.may_expire(start + 8_000 * MS, start + 20_000 * MS));
    }
}
