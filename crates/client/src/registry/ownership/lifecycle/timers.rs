//! The lifecycle's retries and timeouts.
//!
//! | what is late | the host may stay | the host stops, or the partition was removed | the host insists on leaving |
//! | --- | --- | --- | --- |
//! | a load | given back, if there is a load timeout | interrupted | interrupted |
//! | the work in flight | the save fails | the save fails, and is retried | saved anyway |
//! | a save | it fails | it is reported, and goes on | discarded |
//!
//! Each save that succeeds after it was given up doubles the time for the partition's next save. So a partition with slow saves
//! moves in the end, while a save that hangs earns no longer pause. A host that insists on leaving waits only for the handoff timeout.
//!
//! A host that does not keep state cannot give up a save, and is stopped by force instead, unless it `awaits_saves`.
//!
//! After a revocation, the work in flight gets at most half of the grace period. Saves are then tried for the rest of it, whatever
//! the handoff timeout, and every host is stopped by force at its end.

use std::{collections::VecDeque, time::Duration};

use quorate_core::{
    PartitionId,
    internal::{
        lease::ALLOWANCE_MS,
        status::{Report, error_text},
    },
};
use quorate_platform::log;
use tokio::time::Instant;

use super::{Departure, Entry, Lifecycle, Notice, Phase, Step, Stop, TIMEOUT_MAX};

/// A load that takes longer is logged.
const SLOW_LOAD: Duration = Duration::from_secs(60);

/// How long after a grace period a host may take to discard a partition. The rest of the cluster's allowance is for stopping it by
/// force, and for the release.
const DISCARD_MAX: Duration = Duration::from_millis(ALLOWANCE_MS / 3);

/// The steps that the host has finished. It may work through its steps one at a time, so each that ends restarts the
/// timeouts of the others. Only those count that began before a step's first timeout: otherwise a busy host would never
/// give up on one that hangs.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// When steps began, if that is known, and when they ended. Invariant: both increase.
    steps: VecDeque<(Option<Instant>, Instant)>,
}

impl Progress {
    pub(super) fn record(&mut self, began: Option<Instant>, now: Instant) {
        self.steps.truncate(self.steps.partition_point(|it| it.0 < began));
        self.steps.push_back((began, now));
    }

    fn deadline(&self, since: Instant, timeout: Duration) -> Instant {
        let count = self.steps.partition_point(|it| it.0 < Some(since + timeout));
        let last = count.checked_sub(1).map_or(since, |at| self.steps[at].1);
        last.max(since) + timeout
    }

    /// Forgets the steps that ended too long ago to delay any timeout.
    fn prune(&mut self, timeout_max: Duration, now: Instant) {
        self.steps.drain(..self.steps.partition_point(|it| now - it.1 > timeout_max));
    }
}

impl Lifecycle {
    /// Returns when [`Self::tick`] may have work.
    pub(in crate::registry::ownership) fn wake_at(&self) -> Option<Instant> {
        self.wake_at
    }

    /// Starts the retries that are due, and ends the waits that have timed out.
    pub(in crate::registry::ownership) fn tick(&mut self, now: Instant) {
        if self.wake_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        match self.stop {
            Some(Stop::WarmingUp(until)) if until <= now => self.hand_off_all(now),
            Some(Stop::WarmingUp(until)) => self.wake(until),
            _ => {}
        }
        if self.is_due(self.insists_at, now) {
            self.insist(now);
        }
        self.report_tasks(now);
        self.try_resume(now);
        self.decline_moves_again(now);

        let is_served = |id: &PartitionId| self.entries[id].phase == Phase::Serving;
        self.busy.retain(|id| !is_served(id) || self.entries[id].is_requested);
        let busy: Vec<_> = self.busy.iter().filter(|id| !is_served(id)).cloned().collect();
        let timeout_max = self.handoff_timeout.max(self.load_timeout.unwrap_or_default());
        self.progress.prune(if busy.is_empty() { Duration::ZERO } else { timeout_max }, now);

        for id in &busy {
            if self.is_due(self.handoff_deadline(&self.entries[id]), now) {
                self.time_out(id, now);
            } else if !self.is_suspended {
                self.check_load(id, now);
                self.check_retry(id, now);
            }
        }
    }

    pub(super) fn wake(&mut self, at: Instant) {
        self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
    }

    /// Sets the timer for a load that begins now.
    pub(super) fn time_load(&mut self, now: Instant) {
        self.wake(now + self.load_timeout.map_or(SLOW_LOAD, |it| it.min(SLOW_LOAD)));
    }

    /// Returns whether the time has come, and otherwise sets the timer for it.
    pub(super) fn is_due(&mut self, at: Option<Instant>, now: Instant) -> bool {
        at.filter(|at| *at > now).into_iter().for_each(|at| self.wake(at));
        at.is_some_and(|at| at <= now)
    }

    /// Sets the timer for the current step of a revoked partition, which can be due before the handoff timeout.
    pub(super) fn time_revocation(&mut self, id: &PartitionId) {
        if let Some(at) = self.entries.get(id).and_then(Entry::grace_deadline) {
            self.wake(at);
        }
    }

    fn handoff_deadline(&self, entry: &Entry) -> Option<Instant> {
        let since = entry.since?;
        let has_no_timeout = entry.retry_at.is_some() || entry.release_by.is_some();
        let timeout = match entry.phase {
            // Only a host that insists cannot wait for the cluster to return.
            phase if self.is_suspended && !self.insists && phase != Phase::Lost => return None,
            Phase::Saving if has_no_timeout && !self.gives_up(entry) => None,
            Phase::Quiescing => Some(since + self.handoff_timeout),
            Phase::Saving if !self.must_leave(entry) && !entry.is_given_up => {
                let shared = self.progress.deadline(since, self.handoff_timeout);
                Some(shared.max(since + self.save_timeout(entry)))
            }
            _ => Some(self.progress.deadline(since, self.handoff_timeout)),
        };
        timeout.into_iter().chain(entry.grace_deadline()).min()
    }

    fn save_timeout(&self, entry: &Entry) -> Duration {
        let factor = 2_u32.saturating_pow(entry.late_saves);
        self.handoff_timeout.saturating_mul(factor).min(TIMEOUT_MAX)
    }

    fn check_retry(&mut self, id: &PartitionId, now: Instant) {
        if !self.is_due(self.entries[id].retry_at, now) {
            return;
        }
        let entry = &self.entries[id];
        match entry.phase {
            Phase::Loading => self.load(id, now),
            // If it must leave, all attempts share one deadline.
            _ => self.save(id, entry.since.filter(|_| self.must_leave(entry)).unwrap_or(now)),
        }
    }

    fn check_load(&mut self, id: &PartitionId, now: Instant) {
        let Some((began, is_reported)) = self.entries[id].loading else { return };
        let is_slow = !is_reported && self.is_due(Some(began + SLOW_LOAD), now);
        let is_overdue =
            self.is_due(self.load_timeout.map(|it| self.progress.deadline(began, it)), now);
        let Some(entry) = self.entries.get_mut(id) else { return };
        if is_overdue {
            let cause = "load did not finish within the load timeout";
            entry.departure = Some(Departure::GiveBack(cause.to_owned()));
            self.readiness.failed(id);
            self.discard(id, cause.to_owned(), now);
        } else if is_slow {
            log::warn!(partition = %id, after = ?SLOW_LOAD, "a partition is still loading");
            entry.loading = Some((began, true));
            self.readiness.stalled(id);
        }
    }

    fn time_out(&mut self, id: &PartitionId, now: Instant) {
        let may_give_up = self.keeps_state && !self.must_leave(&self.entries[id]);
        let Some(entry) = self.entries.get_mut(id) else { return };
        let is_final = self.stop.is_some() || entry.partition.is_removed;
        let is_grace_over = entry.release_by.is_some_and(|at| at <= now);
        let mut cause =
            entry.error.clone().unwrap_or_else(|| "save did not finish in time".to_owned());
        if is_grace_over {
            cause = format!("its resources were revoked, and the grace period is over: {cause}");
        }
        match entry.phase {
            Phase::Lost => self.direct(id, Phase::Lost, Step::Overdue(cause), None),
            _ if self.is_suspended => {
                self.discard(
                    id,
                    "it was stopped while no coordinator confirmed its session".to_owned(),
                    now,
                );
            }
            Phase::Quiescing => self.save(id, now),
            // The host will not serve it again, and a second save would take as long.
            Phase::Saving if may_give_up && !entry.is_given_up && is_final => {
                log::warn!(partition = %id, "the stop or removal is waiting for a slow save");
                entry.since = Some(now);
                let error = "save has not returned within the handoff timeout".to_owned();
                self.notices
                    .push(Notice::Report(id.clone(), Report::SaveFailed(entry.epoch, error)));
                self.wake(now + self.handoff_timeout);
            }
            Phase::Saving if may_give_up && !entry.is_given_up => {
                self.direct(id, Phase::Saving, Step::GiveUp, Some(now));
            }
            Phase::Saving if self.awaits_saves && entry.retry_at.is_none() && !is_grace_over => {
                log::warn!(partition = %id, "the handoff is waiting for a slow save");
                entry.since = Some(now);
                self.wake(now + self.handoff_timeout);
                self.time_revocation(id);
            }
            Phase::Saving => {
                if self.keeps_state || entry.error.is_some() && !self.awaits_work {
                    let error = error_text(&format!("its unsaved state is lost: {cause}"));
                    entry.departure = Some(Departure::GiveBack(error));
                    let lost = Report::StateLost(error_text(&cause));
                    self.notices.push(Notice::Report(id.clone(), lost));
                }
                // Force would cost a host in another process the state of all its partitions.
                if entry.retry_at.is_some()
                    || self.awaits_saves
                    || self.keeps_state && !entry.is_given_up
                {
                    self.discard(id, cause, now);
                } else {
                    self.direct(id, Phase::Lost, Step::Overdue(cause), None);
                }
            }
            Phase::Loading | Phase::Serving => self.discard(id, cause, now),
        }
    }
}

impl Entry {
    /// Returns when its current step must end for it to be released within its grace period, if it is revoked.
    fn grace_deadline(&self) -> Option<Instant> {
        let release_by = self.release_by?;
        let since = self.since?;
        Some(match self.phase {
            Phase::Quiescing => since + release_by.saturating_duration_since(since) / 2,
            Phase::Lost => release_by + DISCARD_MAX,
            Phase::Loading | Phase::Serving | Phase::Saving => release_by,
        })
    }
}
