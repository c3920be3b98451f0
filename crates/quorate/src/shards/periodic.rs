//! Saves one shard at regular intervals while it is served, so that a crash loses only its latest changes.
//!
//! By default, a save has the state to itself, as in a handoff: the shard's requests and its task pause. A program that chooses
//! the interval takes a consistent snapshot itself, and nothing pauses.
//!
//! Invariant: a periodic save holds a guard, so a handoff waits for it as for a request, and it never overwrites a later save.

use std::{pin::pin, sync::Arc, time::Duration};

use quorate_core::internal::timing::{PATIENCE_MS, RETRY_MS, TICK_MS, WAIT_MS_MAX, backoff_ms};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    Shard, admission::Permit, callbacks::StateKeeper, shard::Remark, state::AnyState, table::Table,
    task_gate::GateGuard,
};

/// This many failures in a row are reported to the cluster.
const ATTEMPTS: u32 = 3;
/// The fractional part of the golden ratio. Its multiples spread any number of shards evenly over an interval.
const SPREAD: f64 = 0.618_033_988_749_895;

/// The limits of the default interval.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
const INTERVAL_MAX: Duration = Duration::from_millis(WAIT_MS_MAX);
/// Between those limits, a shard is served this many times as long as it pauses for a save.
const SERVED_PER_SAVE: u32 = 100;
/// The same for an attempt that has failed.
const SERVED_PER_FAILURE: u32 = 4;
/// How long new requests first wait for those in flight.
const DRAIN_MIN: Duration = Duration::from_millis(100);
/// A save that requests or the task delay for this long is reported.
const DELAY_MAX: Duration = Duration::from_millis(PATIENCE_MS);

/// When a shard is saved, apart from its handoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schedule {
    /// If it may have changed, and in a pause.
    AfterChanges,
    /// At this interval, while it is served.
    Every(Duration),
}

/// How the shards of a copy are saved.
#[derive(Clone)]
pub(super) struct PeriodicSaves {
    pub(super) keeper: Arc<StateKeeper>,
    pub(super) table: Arc<Table>,
    pub(super) schedule: Schedule,
    /// A save that takes longer is reported, and its shard is served again.
    pub(super) overdue_after: Duration,
}

/// Keeps requests from a shard until it is dropped.
struct Pause<'a> {
    shard: &'a Shard,
    table: &'a Table,
    task: Option<GateGuard>,
}

impl PeriodicSaves {
    /// Saves the shard until it leaves, or is suspended.
    pub(super) async fn run(self, shard: Shard, state: AnyState) {
        let (interval, pauses) = match self.schedule {
            Schedule::AfterChanges => (INTERVAL_MIN, true),
            Schedule::Every(interval) => (interval, false),
        };
        let phase = ((f64::from(shard.partition().id().fingerprint()) + 1.0) * SPREAD).fract();
        let mut due_at = Instant::now() + interval.mul_f64(phase);
        let mut failures = 0;
        while timeout_at(due_at, shard.leaving()).await.is_err() {
            let began = Instant::now();
            due_at = began + interval;
            if pauses && !shard.task_gate().is_running() && !shard.traffic().has_unsaved_changes() {
                continue;
            }

            let (permit, pause) = tokio::select! {
                biased;
                () = shard.leaving() => return,
                (permit, pause) = self.pause(&shard), if pauses => (permit, Some(pause)),
                permit = self.keeper.admit_periodic_save(), if !pauses => (permit, None),
            };
            let admitted_at = Instant::now();
            let Some(saved) = self.save(&shard, &state, permit, pause).await else { return };
            let paused =
                if pauses { admitted_at.elapsed().min(self.overdue_after) } else { Duration::ZERO };

            let Err(error) = saved else {
                failures = 0;
                let late = Instant::now().checked_duration_since(due_at);
                if let Some(late) = late {
                    self.keeper.warn_of_late_saves(shard.name(), late);
                }
                due_at = due_at.max(admitted_at + (paused * SERVED_PER_SAVE).min(INTERVAL_MAX));
                continue;
            };

            let backoff = Duration::from_millis(backoff_ms(TICK_MS, failures, RETRY_MS));
            due_at = Instant::now() + backoff.min(interval).max(paused * SERVED_PER_FAILURE);
            failures = failures.saturating_add(1);
            if failures >= ATTEMPTS {
                shard.say(Remark::PeriodicSaveFailed(format!("periodic {error}")));
            }
        }
    }

    /// Waits until a save may start, no request is in flight and the task rests. The shard is served during every long wait.
    async fn pause<'a>(&'a self, shard: &'a Shard) -> (Permit, Pause<'a>) {
        let mut report_at = Instant::now() + DELAY_MAX;
        let mut drain_max = DRAIN_MIN;
        let mut task = None;
        loop {
            // A save that a handoff has given up may still run.
            drop(shard.save_lock().lock().await);
            let admitted = self.keeper.admit_periodic_save();
            let permit = if task.is_none() {
                admitted.await
            } else if let Ok(permit) = timeout(self.overdue_after, admitted).await {
                permit
            } else {
                task = None;
                continue;
            };

            // The requests come first, since they may wait for the task.
            let mut pause = Pause { shard, table: &self.table, task: task.take() };
            if timeout(drain_max, shard.traffic().close()).await.is_err() {
                let slow = shard.traffic().in_flight();
                drop((permit, pause));
                let resumed_at = Instant::now();
                self.await_delay(shard, "a request", &mut report_at, slow.ended()).await;
                let served = resumed_at.elapsed();
                sleep((drain_max * SERVED_PER_FAILURE).saturating_sub(served)).await;

                // Requests may always overlap, so the next pause is long enough for ones like these, if any may be.
                let needed = drain_max + 2 * served;
                drain_max = if needed <= self.overdue_after { needed } else { DRAIN_MIN };
                continue;
            }

            pause.task.get_or_insert_with(|| shard.task_gate().hold());
            if shard.task_gate().is_held() {
                return (permit, pause);
            }
            task = pause.task.take();
            drop((permit, pause));
            self.await_delay(shard, "its task", &mut report_at, shard.task_gate().held()).await;
        }
    }

    /// Waits for what delays a save, and reports it from `report_at` on.
    async fn await_delay(
        &self,
        shard: &Shard,
        culprit: &str,
        report_at: &mut Instant,
        ended: impl Future<Output = ()>,
    ) {
        let mut ended = pin!(ended);
        loop {
            if *report_at <= Instant::now() {
                self.report(shard, format!("periodic save is overdue: it waits for {culprit}"));
                *report_at = Instant::now() + Duration::from_millis(RETRY_MS);
            }
            if timeout_at(*report_at, &mut ended).await.is_ok() {
                return;
            }
        }
    }

    /// Returns `None` if the shard has begun to leave first.
    async fn save(
        &self,
        shard: &Shard,
        state: &AnyState,
        permit: Permit,
        mut pause: Option<Pause<'_>>,
    ) -> Option<Result<(), String>> {
        // A handoff marks the shard before it waits for the guards, so one of the two sees the other.
        let guard = shard.guard(None);
        if shard.is_leaving() {
            return None;
        }

        let changes = shard.traffic().changes();
        let mut saving = pin!(self.keeper.run_save(permit, guard, state.clone()));
        let mut patience = self.overdue_after;
        loop {
            if let Ok(saved) = timeout(patience, &mut saving).await {
                if saved.is_ok() {
                    shard.traffic().note_saved(changes);
                }
                return Some(saved);
            }
            // A database that hangs must not stop the service.
            drop(pause.take());
            let cause = "periodic save has not returned within the handoff timeout";
            self.report(shard, cause.to_owned());
            patience = Duration::from_millis(RETRY_MS);
        }
    }

    fn report(&self, shard: &Shard, cause: String) {
        if shard.is_owned() {
            shard.say(Remark::PeriodicSaveFailed(self.keeper.warn(shard.name(), cause)));
        }
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.shard.traffic().open();
        self.table.wake_requests();
    }
}
