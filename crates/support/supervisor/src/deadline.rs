//! Decides when a command gets SIGTERM and SIGKILL. Pure: times in, signals out.
//!
//! ```text
//!   start              until - grace                 until
//!   |------------------------|------------------------|---------
//!   |  runs                  |  terminating: TERM     |  KILL
//!            extended: later |                        |
//!            the owner is gone: TERM immediately ->|  | (KILL within the grace period)
//! ```
//!
//! Invariants: the deadline grows only by an extension; each signal is due once; SIGKILL is final.
//! All times are on one clock that keeps running while the machine is suspended.

use std::time::Duration;

use rustix::process::Signal;

/// A command's deadline, and the signals already sent for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Deadline {
    /// The time by which the whole command must be dead.
    until: Duration,
    /// How long before `until` SIGTERM is sent.
    grace: Duration,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Running,
    Terminating,
    Killed,
}

impl Deadline {
    /// Creates the deadline of a command that has not started yet.
    pub(super) fn new(until: Duration, grace: Duration) -> Self {
        Self { until, grace, stage: Stage::Running }
    }

    /// Returns whether the deadline is still ahead, so that the command may start.
    pub(super) fn may_start(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Extends the deadline to `until`. An earlier time is ignored.
    pub(super) fn extend(&mut self, until: Duration) {
        self.until = self.until.max(until);
    }

    /// Shortens the deadline when the owner is gone: SIGTERM is due now, and SIGKILL within the
    /// grace period.
    pub(super) fn abandon(&mut self, now: Duration) {
        self.until = self.until.min(now + self.grace);
    }

    /// Returns the signal that has become due, if any.
    pub(super) fn due(&mut self, now: Duration) -> Option<Signal> {
        let stage = if now >= self.until {
            Stage::Killed
        } else if now + self.grace >= self.until {
            Stage::Terminating
        } else {
            Stage::Running
        };
        if stage <= self.stage {
            return None;
        }
        self.stage = stage;
        match stage {
            Stage::Running => None,
            Stage::Terminating => Some(Signal::TERM),
            Stage::Killed => Some(Signal::KILL),
        }
    }

    /// Returns when the next signal is due, unless the deadline is extended.
    pub(super) fn next(&self) -> Option<Duration> {
        match self.stage {
            Stage::Running => Some(self.until.saturating_sub(self.grace)),
            Stage::Terminating => Some(self.until),
            Stage::Killed => None,
        }
    }

    /// Returns whether the deadline has caused a SIGTERM or SIGKILL.
    pub(super) fn ran_out(&self) -> bool {
        self.stage > Stage::Running
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    /// Runs it to its end without an extension: what is sent when.
    fn script(deadline: &mut Deadline) -> Vec<(Duration, Signal)> {
        let mut sent = Vec::new();
        while let Some(now) = deadline.next() {
            sent.extend(deadline.due(now).map(|signal| (now, signal)));
        }
        sent
    }

    #[test]
    fn it_is_asked_first_and_killed_at_the_deadline() {
        let mut deadline = Deadline::new(10 * S, 2 * S);
        assert_eq!(deadline.due(7 * S), None);
        assert_eq!(script(&mut deadline), [(8 * S, Signal::TERM), (10 * S, Signal::KILL)]);
        assert!(deadline.ran_out());
    }

    #[test]
    fn an_extension_counts_from_what_it_says_and_never_shortens() {
        let mut deadline = Deadline::new(10 * S, 2 * S);
        deadline.extend(15 * S);
        deadline.extend(12 * S);
        assert_eq!(deadline.due(12 * S), None);
        assert!(!deadline.ran_out());
        assert_eq!(script(&mut deadline), [(13 * S, Signal::TERM), (15 * S, Signal::KILL)]);
    }

    #[test]
    fn who_was_asked_stays_asked_and_is_killed_at_the_later_deadline() {
        let mut deadline = Deadline::new(10 * S, 2 * S);
        assert_eq!(deadline.due(9 * S), Some(Signal::TERM));
        deadline.extend(20 * S);
        assert_eq!(deadline.due(11 * S), None);
        assert!(deadline.ran_out());
        assert_eq!(script(&mut deadline), [(20 * S, Signal::KILL)]);
    }

    #[test]
    fn who_slept_through_all_of_it_kills_at_once() {
        let mut deadline = Deadline::new(10 * S, 2 * S);
        assert_eq!(deadline.due(100 * S), Some(Signal::KILL));
        assert_eq!((deadline.due(200 * S), deadline.next()), (None, None));
    }

    #[test]
    fn an_abandoned_command_has_the_grace_and_never_more_than_its_time() {
        let mut deadline = Deadline::new(10 * S, 2 * S);
        deadline.abandon(3 * S);
        assert_eq!(script(&mut deadline), [(3 * S, Signal::TERM), (5 * S, Signal::KILL)]);
        let mut late = Deadline::new(10 * S, 2 * S);
        assert_eq!(late.due(9 * S), Some(Signal::TERM));
        late.abandon(9 * S);
        assert_eq!(script(&mut late), [(10 * S, Signal::KILL)]);
    }

    #[test]
    fn nothing_is_started_when_the_time_is_over() {
        let deadline = Deadline::new(10 * S, 2 * S);
        assert!(deadline.may_start(9 * S));
        assert!(!deadline.may_start(10 * S));
    }
}
