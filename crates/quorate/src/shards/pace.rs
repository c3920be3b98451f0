//! How many callbacks may run concurrently, so that one of them always finishes before their deadline. Pure.
//!
//! Saves that share a link each take as long as all of them together, so if all start at once, all miss the deadline. Saves that
//! only wait should all start. Only completions can tell them apart:
//!
//! - A completion lets the concurrency grow eightfold, but only as far as would take half the deadline if they shared everything.
//! - If more concurrency has not made them slower, they share nothing, and that bound does not apply.
//! - While none completes, one more starts from time to time, so callbacks that hang cannot starve the others.

use std::time::Duration;

use tokio::time::Instant;

/// Before the first completion, one callback starts for each such part of the deadline.
const DEADLINE_PER_CALLBACK: Duration = Duration::from_secs(10);
/// Before the first completion, the longest wait until one more starts. It is also at most a tenth of the deadline.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The most periodic callbacks that start in that way.
const COLD_PERIODIC_MAX: u32 = 10;
/// Callbacks share nothing if this many times the concurrency has made them at most that many times slower.
const MORE_CONCURRENT: f64 = 1.5;
const NO_SLOWER: f64 = 1.2;
const GROWTH: f64 = 8.0;

/// Whether anything waits for a callback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// It must start soon enough to complete before the deadline.
    Handoff,
    /// It can wait. If many piled up while a database hangs, they would all be late afterwards, and so would a stop.
    Periodic,
}

#[derive(Debug)]
pub(super) struct Pace {
    deadline: Duration,
    running: u32,
    limit: f64,
    /// The completion that later ones are compared with: the first, or the last that has run alone.
    baseline: Option<Completion>,
    /// The time that a callback would have had a shared resource to itself, if it had been running all along. In seconds.
    share: f64,
    /// When a callback last started or ended.
    changed_at: Instant,
}

/// A callback that is running.
#[derive(Debug, Clone, Copy)]
pub(super) struct Started {
    at: Instant,
    share: f64,
}

#[derive(Debug, Clone, Copy)]
struct Completion {
    seconds: f64,
    /// The mean number of callbacks that were running meanwhile, including itself.
    concurrency: f64,
}

impl Pace {
    pub(super) fn new(deadline: Duration, now: Instant) -> Self {
        let limit = deadline.div_duration_f64(DEADLINE_PER_CALLBACK);
        Self { deadline, running: 0, limit, baseline: None, share: 0.0, changed_at: now }
    }

    /// Returns when another callback may start, unless one ends before. `None` means now.
    pub(super) fn next_start(&self, urgency: Urgency) -> Option<Instant> {
        if self.running == 0 || f64::from(self.running + 1) <= self.limit {
            return None;
        }

        let stall = STALL_MAX.min(self.deadline / 10);
        let is_cold = self.baseline.is_none();
        let wait = match urgency {
            Urgency::Handoff if is_cold => stall,
            // Each further one slows those that run, so the wait grows with their number.
            Urgency::Handoff => (stall * self.running).min(self.deadline.mul_f64(0.7)),
            Urgency::Periodic
                if self.running == 1 || (is_cold && self.running < COLD_PERIODIC_MAX) =>
            {
                stall
            }
            Urgency::Periodic => self.deadline * self.running,
        };
        Some(self.changed_at + wait)
    }

    pub(super) fn start(&mut self, now: Instant) -> Started {
        // What an earlier burst has measured says nothing about this one.
        if self.running == 0 && now - self.changed_at > self.deadline {
            *self = Self::new(self.deadline, now);
        }
        self.advance(now);
        self.running += 1;
        Started { at: now, share: self.share }
    }

    /// A callback that has failed or was cancelled says nothing about how long the others take.
    pub(super) fn end(&mut self, started: Started, has_succeeded: bool, now: Instant) {
        self.advance(now);
        let running = f64::from(self.running);
        self.running -= 1;
        if !has_succeeded {
            return;
        }

        let seconds = (now - started.at).as_secs_f64();
        let share = self.share - started.share;
        let concurrency = if share > 0.0 { seconds / share } else { running };
        let completion = Completion { seconds, concurrency };
        if concurrency < NO_SLOWER {
            self.baseline = Some(completion);
        }
        let baseline = *self.baseline.get_or_insert(completion);

        let deadline = self.deadline.as_secs_f64();
        let shares_nothing = seconds < deadline
            && seconds <= NO_SLOWER * baseline.seconds
            && concurrency >= MORE_CONCURRENT * baseline.concurrency;
        self.limit = GROWTH * concurrency;
        if !shares_nothing && share > 0.0 {
            self.limit = self.limit.min(deadline / 2.0 / share);
        }
    }

    fn advance(&mut self, now: Instant) {
        if self.running > 0 {
            self.share += (now - self.changed_at).as_secs_f64() / f64::from(self.running);
        }
        self.changed_at = now;
    }
}
