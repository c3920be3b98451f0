//! The parts of a policy record that come from the reports of holders, and from the ways in which they end.
//!
//! Times are on the state's clock.

use serde::{Deserialize, Serialize};

use super::timing::{AVOID_MS, PATIENCE_MS, QUICK_MS, RECOVERY_MS, WAIT_MS_MAX, backoff_ms};
use crate::base::{
    extensible::{Since, extensible},
    id::SessionId,
    level::{Level, WITH_BREAKERS, WITH_GATE, WITH_REPORTS},
};

/// The most sessions that a partition remembers as having failed with it.
pub const FAILED_SESSIONS_MAX: usize = 8;

/// How a partition stood out among those of its last crashed owner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It did not.
    #[default]
    Unremarkable,
    /// It was one of a few with the most crashes.
    Shared,
    /// No other had as many crashes.
    Sole,
}

impl Since for Standing {}
impl Since for Vec<SessionId> {}

extensible! {
    /// The evidence that a partition kills its owners, beyond their number.
    pub struct Evidence {
        /// How it stood out in the last crash.
        1 => standing: Standing, since WITH_REPORTS;
        /// How many owners died that had nothing else, after it was singled out.
        2 => deaths_alone: u32, since WITH_REPORTS;
        /// The time from the grant until the owner was last known to be alive, for the last two crashes.
        3 => lifetimes_ms: Vec<u64>, since WITH_REPORTS;
        /// How many of the owners that had nothing else died soon after the grant.
        4 => quick_deaths_alone: u32, since WITH_REPORTS;
    }
}

extensible! {
    /// The recent errors of workers with one partition.
    pub struct Failures {
        /// The sessions that could not load or serve it, the latest last.
        1 => sessions: Vec<SessionId>, since WITH_REPORTS;
        /// How many owners in a row gave it back.
        2 => count: u32, since WITH_REPORTS;
        /// Whether its owner could not save it.
        3 => is_unsaved: bool, since WITH_REPORTS;
        /// When the last error was reported.
        4 => last_ms: u64, since WITH_REPORTS;
        /// Whether its task keeps failing on its owner. If `sessions` has that owner too, the partition should leave it.
        5 => is_task_failing: bool, since WITH_BREAKERS;
    }
}

extensible! {
    /// How well a session loads partitions.
    pub struct Loads {
        /// Whether it reports when it serves a partition.
        1 => is_reported: bool, since WITH_REPORTS;
        /// The number of loads that succeeded since one has failed.
        2 => successes: u32, since WITH_REPORTS;
        /// The number of loads that failed since one has succeeded, although the partition had no errors before.
        3 => failures: u32, since WITH_REPORTS;
        /// When the first of them failed.
        4 => first_failed_ms: u64, since WITH_REPORTS;
        /// When the last of them failed.
        5 => last_failed_ms: u64, since WITH_REPORTS;
        /// The last one's error.
        6 => error: String, since WITH_REPORTS;
    }
}

extensible! {
    /// The failures of the tasks that a session runs for its partitions.
    pub struct Tasks {
        /// When the present series of failures began.
        1 => first_failed_ms: u64, since WITH_BREAKERS;
        /// When the last failure was reported.
        2 => last_failed_ms: u64, since WITH_BREAKERS;
        /// Whether most of its tasks failed while those of another worker succeeded.
        3 => is_blamed: bool, since WITH_BREAKERS;
        /// When it began to serve a partition as a trial, after it was blamed and had lost all others.
        4 => tried_ms: u64, since WITH_BREAKERS;
        /// The last error.
        5 => error: String, since WITH_BREAKERS;
    }
}

extensible! {
    /// When a worker's name was alive, and whether it has its share.
    pub struct Lifetime {
        /// Since when it belongs to its fleet. A restart within [`WAIT_MS_MAX`] does not change that.
        1 => joined_ms: u64, since WITH_REPORTS;
        /// When its latest session registered it.
        2 => registered_ms: u64, since WITH_REPORTS;
        /// When it was last known to be alive, if it is down.
        3 => died_ms: Option<u64>, since WITH_REPORTS;
        /// Whether it has yet to get its share: since it registered, was undrained, or failed with its partitions.
        4 => is_owed: bool, since WITH_BREAKERS;
        /// When it last got its share.
        5 => settled_ms: u64, since WITH_BREAKERS;
    }
}

extensible! {
    /// The evidence that a partition kills the workers that follow it.
    pub struct StandbyCrashes {
        /// How many standbys in a row died, all but the first while they caught up or right after.
        1 => count: u32, since WITH_GATE;
        /// When the last of them ended.
        2 => crashed_ms: u64, since WITH_GATE;
        /// When a standby was last added, if that was after a crash.
        3 => added_ms: Option<u64>, since WITH_GATE;
    }
}

impl StandbyCrashes {
    /// Records that a standby has died, up to `unnoticed_ms` ago.
    pub(crate) fn add(&mut self, was_ready: bool, unnoticed_ms: u64, now_ms: u64) {
        self.count = match self.added_ms.take().map(|at_ms| now_ms.saturating_sub(at_ms)) {
            // It was dead already.
            Some(ms) if ms < unnoticed_ms / 2 => self.count,
            Some(ms) if was_ready && ms > unnoticed_ms + QUICK_MS => 1,
            Some(_) => self.count.saturating_add(1),
            None => self.count.max(1),
        };
        self.crashed_ms = now_ms;
    }

    /// Returns when the partition may get another standby.
    #[must_use]
    pub fn retry_at_ms(&self) -> u64 {
        let retries = self.count.checked_sub(2);
        retries.map_or(0, |it| self.crashed_ms + backoff_ms(PATIENCE_MS, it, AVOID_MS))
    }
}

impl Evidence {
    /// Counts the death of an owner that had nothing else.
    pub(crate) fn died_alone(&mut self, lifetime_ms: Option<u64>) {
        let is_quick = lifetime_ms.is_some_and(|ms| ms <= QUICK_MS);
        self.deaths_alone = self.deaths_alone.saturating_add(1);
        self.quick_deaths_alone = self.quick_deaths_alone.saturating_add(is_quick.into());
    }

    /// Returns whether the last two owners both died quickly. Chance rarely causes that, and a slower poison can be moved
    /// to a restarted worker before it strikes.
    #[must_use]
    pub fn kills_quickly(&self) -> bool {
        matches!(self.lifetimes_ms[..], [one, other] if one.max(other) <= QUICK_MS)
    }
}

impl Failures {
    pub(crate) fn add(&mut self, session: SessionId, now_ms: u64) {
        self.sessions.retain(|it| *it != session);
        if self.sessions.len() == FAILED_SESSIONS_MAX {
            self.sessions.remove(0);
        }
        self.sessions.push(session);
        self.last_ms = now_ms;
    }

    /// Forgets the errors once the last one is old enough. Those of a partition that was given back stay until it is served,
    /// and a failed save stays while a move waits for the next attempt.
    pub(super) fn prune(&mut self, is_served: bool, is_moving: bool, now_ms: u64) {
        let is_pending = (self.count > 0 && !is_served) || (self.is_unsaved && is_moving);
        if !is_pending && now_ms.saturating_sub(self.last_ms) >= PATIENCE_MS {
            *self = Self::default();
        }
    }

    /// The rule of [`Failures::prune`] below feature level 12.
    pub(super) fn prune_slowly(&mut self, is_served: bool, now_ms: u64) {
        let age_ms = now_ms.saturating_sub(self.last_ms);
        if is_served && age_ms >= RECOVERY_MS {
            self.count = 0;
        }
        if self.count == 0 && age_ms >= AVOID_MS {
            *self = Self::default();
        }
    }
}

impl Loads {
    pub(crate) fn succeeded(&mut self, level: Level, now_ms: u64) {
        // A session that began below this feature level could not declare itself.
        self.is_reported = true;
        self.successes = self.successes.saturating_add(1);
        if level >= WITH_BREAKERS || now_ms.saturating_sub(self.last_failed_ms) >= PATIENCE_MS {
            self.forget_failures();
        }
    }

    pub(crate) fn failed(&mut self, error: &str, now_ms: u64) {
        if self.failures == 0 {
            self.first_failed_ms = now_ms;
        }
        self.failures = self.failures.saturating_add(1);
        (self.last_failed_ms, self.error) = (now_ms, error.to_owned());
    }

    pub(crate) fn forget_failures(&mut self) {
        *self =
            Self { is_reported: self.is_reported, successes: self.successes, ..Self::default() };
    }

    /// Returns whether the worker is to blame for its failures, rather than one partition.
    pub(crate) fn is_failing(&self) -> bool {
        self.failures > self.successes.max(1)
    }
}

impl Lifetime {
    pub(crate) fn registered(&mut self, now_ms: u64) {
        if self.died_ms.take().is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= WAIT_MS_MAX) {
            self.joined_ms = now_ms;
        }
        self.registered_ms = now_ms;
    }
}
