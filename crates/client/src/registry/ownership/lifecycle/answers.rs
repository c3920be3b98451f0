//! What a host tells the lifecycle about the partitions that it owns. Outdated answers are ignored.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{
    Epoch, PartitionId,
    internal::{
        status::{Report, error_text},
        timing::QUICK_MS,
    },
};
use tokio::time::Instant;

use super::{Departure, Entry, Lifecycle, Notice, Phase};

/// The attempts to load or save before the cluster is told.
const ATTEMPTS: u32 = 3;
/// The pause after the first failed attempt. Each further one doubles it.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// The pause between two reports of failing tasks.
const TASK_REPORTS_EVERY: Duration = Duration::from_millis(QUICK_MS);

/// The failures of tasks that the cluster has yet to hear of. They are reported together, so that it sees how many there are.
#[derive(Debug, Default)]
pub(super) struct FailingTasks {
    errors: BTreeMap<PartitionId, Report>,
    reported_at: Option<Instant>,
}

impl Lifecycle {
    /// The host has loaded the partition, and serves it.
    pub fn loaded(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        let Some(entry) = self.answering(id, epoch).filter(|it| it.phase == Phase::Loading) else {
            return;
        };
        entry.phase = Phase::Serving;
        entry.attempts = 0;
        entry.error = None;
        let interrupted_at = entry.since.take();
        let began = entry.loading.take().map(|(at, _)| at).or(interrupted_at);
        self.progress.record(began, now);
        self.readiness.served(id);
        self.notices.push(Notice::Report(id.clone(), Report::Serving(epoch)));
        if interrupted_at.is_some() {
            self.hand_off(id, now);
        }
    }

    /// The host's load or save has failed. For a partition that it serves, this says that it has stopped doing so.
    pub fn failed(&mut self, id: &PartitionId, epoch: Epoch, error: &str, now: Instant) {
        let counts = !self.is_suspended;
        let Some(entry) = self.answering(id, epoch) else { return };
        let error = entry.error.insert(error_text(error)).clone();
        entry.attempts += u32::from(counts);
        entry.loading = None;
        match entry.phase {
            Phase::Loading if entry.attempts < ATTEMPTS && entry.since.is_none() => {
                self.retry(id, now)
            }
            Phase::Saving if counts => self.save_failed(id, error, now),
            Phase::Saving => self.retry(id, now),
            Phase::Lost => self.end(id, now),
            phase => {
                entry.departure = Some(Departure::GiveBack(error));
                if phase == Phase::Loading {
                    self.readiness.failed(id);
                }
                self.end(id, now);
            }
        }
    }

    /// The host cannot serve the partition any more. It is handed off even if it cannot be saved, and reported as failed.
    pub fn give_back(&mut self, id: &PartitionId, epoch: Epoch, error: &str, now: Instant) {
        let Some(entry) = self.current(id, epoch) else { return };
        if !matches!(entry.departure, Some(Departure::GiveBack(_))) {
            entry.departure = Some(Departure::GiveBack(error_text(error)));
            self.restart_handoff(id, now);
            self.hand_off(id, now);
        }
    }

    /// The partition's task keeps failing. It is still served, and the cluster decides whether it moves.
    pub fn task_failed(&mut self, id: &PartitionId, epoch: Epoch, error: &str, now: Instant) {
        if self.serves(id, epoch) {
            let report = Report::TaskFailed(epoch, error_text(error));
            self.failing_tasks.errors.insert(id.clone(), report);
            self.report_tasks(now);
        }
    }

    /// The host cannot save a partition that it goes on serving, so a move would fail too.
    pub fn periodic_save_failed(&mut self, id: &PartitionId, epoch: Epoch, error: &str) {
        if self.serves(id, epoch) {
            self.entries.entry(id.clone()).and_modify(|entry| entry.is_unsaved = true);
            self.notices
                .push(Notice::Report(id.clone(), Report::SaveFailed(epoch, error_text(error))));
        }
    }

    /// The partition's save has failed in a way that no retry can change, so a stop, a removal or a revocation waits only for the handoff timeout.
    pub fn save_refused(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        let is_exiting = self.is_exiting;
        if let Some(entry) = self.current(id, epoch)
            && (is_exiting || entry.partition.is_removed || entry.release_by.is_some())
            && entry.phase == Phase::Saving
        {
            entry.is_refused = true;
            self.wake(now);
        }
    }

    /// A save that was given up has succeeded. It was slow and did not hang, so the next one gets twice the time.
    pub fn saved_late(&mut self, id: &PartitionId, epoch: Epoch) {
        if let Some(entry) = self.current(id, epoch) {
            entry.late_saves += 1;
        }
    }

    /// The host has lost unsaved state of a partition.
    pub fn state_lost(&mut self, id: &PartitionId, cause: &str) {
        self.notices.push(Notice::Report(id.clone(), Report::StateLost(error_text(cause))));
    }

    /// Reports the failing tasks, or sets the timer for that.
    pub(super) fn report_tasks(&mut self, now: Instant) {
        if self.failing_tasks.errors.is_empty() {
            return;
        }
        let due_at = self.failing_tasks.reported_at.map_or(now, |at| at + TASK_REPORTS_EVERY);
        if now < due_at {
            return self.wake(due_at);
        }

        self.failing_tasks.reported_at = Some(now);
        self.readiness.failures += 1;
        for (id, report) in std::mem::take(&mut self.failing_tasks.errors) {
            self.notices.push(Notice::Report(id, report));
        }
    }

    fn serves(&mut self, id: &PartitionId, epoch: Epoch) -> bool {
        !self.is_suspended && self.current(id, epoch).is_some_and(|it| it.phase == Phase::Serving)
    }

    /// The partition's state is intact, but may have shut itself down. It is released if it can be saved.
    pub fn reload(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        let Some(entry) = self.current(id, epoch) else { return };
        if !matches!(entry.departure, Some(Departure::GiveBack(_))) {
            entry.departure = Some(Departure::Reload);
            self.hand_off(id, now);
        }
    }

    /// The partition's work in flight is done.
    pub fn quiesced(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        if self.answering(id, epoch).is_some_and(|it| it.phase == Phase::Quiescing) {
            self.save(id, now);
        }
    }

    /// The host has stopped the partition. Returns false if it was not asked to.
    pub fn stopped(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) -> bool {
        let Some(&mut Entry { phase, since, .. }) = self.current(id, epoch) else { return true };
        if phase <= Phase::Serving && since.is_none() {
            return false;
        }
        // What was stopped by force gives the others no more time.
        if since.is_some() {
            self.progress.record(since, now);
        }
        self.end(id, now);
        true
    }

    /// The host is working through its directives.
    pub fn progressed(&mut self, now: Instant) {
        self.progress.record(None, now);
    }

    fn save_failed(&mut self, id: &PartitionId, error: String, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if entry.is_given_up {
            entry.attempts = entry.attempts.next_multiple_of(ATTEMPTS);
        }
        // The report is repeated, since the cluster may have asked again in a way that the stream did not show.
        if entry.attempts.is_multiple_of(ATTEMPTS) && !entry.may_stay() {
            entry.departure.take_if(|it| !matches!(it, Departure::GiveBack(_)));
            entry.is_unsaved = true;
            self.notices.push(Notice::Report(id.clone(), Report::SaveFailed(entry.epoch, error)));
        }
        if self.stop.is_none() && entry.may_stay() {
            self.serve_again(id);
        } else {
            self.retry(id, now);
        }
    }

    fn retry(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let factor = 2_u32.saturating_pow(entry.attempts.saturating_sub(1));
        let at = now + RETRY_MIN.saturating_mul(factor).min(RETRY_MAX);
        entry.retry_at = Some(at);
        entry.deferred = None;
        self.wake(at);
    }

    pub(super) fn current(&mut self, id: &PartitionId, epoch: Epoch) -> Option<&mut Entry> {
        self.entries.get_mut(id).filter(|it| it.epoch == epoch)
    }

    /// Returns the entry, unless it has its answer already and waits for a retry.
    pub(super) fn answering(&mut self, id: &PartitionId, epoch: Epoch) -> Option<&mut Entry> {
        self.current(id, epoch).filter(|it| it.retry_at.is_none())
    }
}
