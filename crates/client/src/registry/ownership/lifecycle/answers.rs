//! What a host tells the lifecycle about the partitions that it owns. Outdated answers are ignored.

use std::time::Duration;

use quorate_core::{
    Epoch, PartitionId,
    internal::status::{Report, error_text},
};
use tokio::time::Instant;

use super::{Departure, Entry, Lifecycle, Notice, Phase};

/// The attempts to load or save before the cluster is told.
const ATTEMPTS: u32 = 3;
/// The pause after the first failed attempt. Each further one doubles it.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// How long a partition with a failing task is served after a failed save, before the next handoff.
const UNSAVED_STAY: Duration = Duration::from_secs(60);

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
        self.readiness.served(id, now);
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
            Phase::Lost => self.end(id),
            phase => {
                entry.departure = Some(Departure::GiveBack(error));
                if phase == Phase::Loading {
                    self.readiness.failed(id, now);
                }
                self.end(id);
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

    /// The partition's task keeps failing. It is given back if it can be saved.
    pub fn task_failed(&mut self, id: &PartitionId, epoch: Epoch, error: &str, now: Instant) {
        let counts = !self.is_suspended;
        let Some(entry) = self.current(id, epoch).filter(|_| counts) else { return };
        if entry.phase == Phase::Serving
            && entry.unsaved_at.is_none_or(|at| at + UNSAVED_STAY <= now)
        {
            entry.departure = Some(Departure::TaskFailed(error_text(error)));
            self.hand_off(id, now);
        }
        self.readiness.task_failed(id, now);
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
        self.end(id);
        true
    }

    /// The host is working through its directives.
    pub fn progressed(&mut self, now: Instant) {
        self.progress.record(None, now);
    }

    fn save_failed(&mut self, id: &PartitionId, mut error: String, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if entry.is_given_up {
            entry.attempts = entry.attempts.next_multiple_of(ATTEMPTS);
        }
        // The report is repeated, since the cluster may have asked again in a way that the stream did not show.
        if entry.attempts.is_multiple_of(ATTEMPTS) && !entry.may_stay() {
            if let Some(Departure::TaskFailed(cause)) = &entry.departure {
                error = error_text(&format!("{error}, after its {cause}"));
            }
            entry.departure.take_if(|it| !matches!(it, Departure::GiveBack(_)));
            entry.unsaved_at = Some(now);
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

    fn current(&mut self, id: &PartitionId, epoch: Epoch) -> Option<&mut Entry> {
        self.entries.get_mut(id).filter(|it| it.epoch == epoch)
    }

    /// Returns the entry, unless it has its answer already and waits for a retry.
    fn answering(&mut self, id: &PartitionId, epoch: Epoch) -> Option<&mut Entry> {
        self.current(id, epoch).filter(|it| it.retry_at.is_none())
    }
}
