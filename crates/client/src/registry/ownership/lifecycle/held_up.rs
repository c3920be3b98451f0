//! Partitions whose work in flight has outlasted a handoff.
//!
//! Another owner would act beside that work, so the partition stays. Its host serves it again, and declines every move without a
//! pause until the work has ended. A stop or a removal waits for the work instead.

use std::time::Duration;

use quorate_core::{
    Epoch, PartitionId,
    internal::{status::Report, timing::QUICK_MS},
};
use tokio::time::Instant;

use super::{Entry, Lifecycle, Notice, Phase};

/// The pause between two reports for a move that is still requested.
const DECLINE_EVERY: Duration = Duration::from_millis(QUICK_MS);
const CAUSE: &str = "a request still holds it after the handoff timeout";

impl Lifecycle {
    /// Answers `Step::Save` for a partition whose requests have not ended. Call [`Self::caught_up`] when they have.
    pub fn held_up(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        let Some(entry) = self.answering(id, epoch).filter(|entry| entry.phase == Phase::Saving)
        else {
            return;
        };
        entry.held_up_at = Some(now);
        if self.is_held_up(&self.entries[id]) {
            self.serve_again(id);
            self.decline_move(id, now);
        } else {
            self.failed(id, epoch, CAUSE, now);
        }
    }

    /// The requests that held up a partition's handoff have ended.
    pub fn caught_up(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        let Some(entry) = self.current(id, epoch) else { return };
        entry.held_up_at = None;
        if !entry.may_stay() {
            self.hand_off(id, now);
        }
    }

    pub(super) fn is_held_up(&self, entry: &Entry) -> bool {
        let may_stay = self.stop.is_none() && !entry.partition.is_removed;
        entry.held_up_at.is_some() && may_stay && !self.must_leave(entry)
    }

    /// Asks the cluster to cancel or postpone the move, if there is one.
    pub(super) fn decline_move(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.get_mut(id).filter(|entry| entry.is_requested) else {
            return;
        };
        entry.held_up_at = Some(now);
        entry.is_unsaved = true;
        let report = Report::SaveFailed(entry.epoch, CAUSE.to_owned());
        self.notices.push(Notice::Report(id.clone(), report));
        self.busy.insert(id.clone());
        self.wake(now + DECLINE_EVERY);
    }

    /// Repeats the reports, since the cluster may have asked again in a way that the stream did not show.
    pub(super) fn decline_moves_again(&mut self, now: Instant) {
        if self.is_suspended {
            return;
        }
        let mut requested = Vec::new();
        for id in &self.busy {
            let entry = &self.entries[id];
            if entry.is_requested && entry.phase == Phase::Serving && self.is_held_up(entry) {
                requested.push((id.clone(), entry.held_up_at.map(|at| at + DECLINE_EVERY)));
            }
        }
        for (id, due_at) in requested {
            if self.is_due(due_at, now) {
                self.decline_move(&id, now);
            }
        }
    }
}
