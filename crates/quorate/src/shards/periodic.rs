//! Saves one shard at regular intervals while it is served, so that a crash loses only its latest changes.
//!
//! By default, a save has the state to itself, as in a handoff: the shard's requests and its task pause. A program that chooses
//! the interval takes a consistent snapshot itself, and nothing pauses.
//!
//! A pause is limited, so that a database that hangs does not stop the service. A save that outlasts its pause may be torn: it may
//! mix the state before and after a change. It is then repeated, in a pause that is long enough for it.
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
/// Slow saves lengthen the limit of a pause up to this, which is 20% of [`INTERVAL_MAX`].
const PAUSE_MAX: Duration = Duration::from_secs(60);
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
    /// A save that takes longer is reported. It is also the lowest limit of a pause.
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
        let mut pause_limit = self.overdue_after;
        while timeout_at(due_at, shard.leaving()).await.is_err() {
            let began = Instant::now();
            due_at = began + interval;
            if pauses && !may_have_changed(&shard) {
                continue;
            }

            let (permit, pause) = tokio::select! {
                biased;
                () = shard.leaving() => return,
                (permit, pause) = self.pause(&shard), if pauses => (permit, Some(pause)),
                permit = self.keeper.admit_periodic_save(), if !pauses => (permit, None),
            };
            let admitted_at = Instant::now();
            let Some(saved) = self.save(&shard, &state, permit, pause, pause_limit).await else {
                return;
            };
            let took = admitted_at.elapsed();
            let paused = if pauses { took.min(pause_limit) } else { Duration::ZERO };

            let Err(error) = saved else {
                failures = 0;
                let late = Instant::now().checked_duration_since(due_at);
                if let Some(late) = late {
                    self.keeper.warn_of_late_saves(shard.name(), late);
                }

                let may_be_torn = pauses && took >= pause_limit && may_have_changed(&shard);
                due_at = if may_be_torn {
                    Instant::now() + Duration::from_millis(TICK_MS)
                } else {
                    due_at.max(admitted_at + (paused * SERVED_PER_SAVE).min(INTERVAL_MAX))
                };
                pause_limit = self.pause_limit_after(took);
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

    /// Returns the limit of the next pause, after a successful save that `took` this long.
    fn pause_limit_after(&self, took: Duration) -> Duration {
        // A longer pause is of no use to a save that would outlast it too.
        if took >= PAUSE_MAX {
            return self.overdue_after;
        }
        (took * 2).min(PAUSE_MAX).max(self.overdue_after)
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
        pause_limit: Duration,
    ) -> Option<Result<(), String>> {
        // A handoff marks the shard before it waits for the guards, so one of the two sees the other.
        let guard = shard.guard(None);
        if shard.is_leaving() {
            return None;
        }

        let changes = shard.traffic().changes();
        let mut saving = pin!(self.keeper.run_save(permit, guard, state.clone()));
        let mut pause_end = pin!(sleep(pause_limit));
        let mut overdue = pin!(sleep(self.overdue_after));
        loop {
            tokio::select! {
                biased;
                saved = &mut saving => {
                    if saved.is_ok() {
                        shard.traffic().note_saved(changes);
                    }
                    return Some(saved);
                }
                () = &mut pause_end, if pause.is_some() => drop(pause.take()),
                () = &mut overdue => {
                    let cause = "periodic save has not returned within the handoff timeout";
                    self.report(shard, cause.to_owned());
                    overdue.as_mut().reset(Instant::now() + Duration::from_millis(RETRY_MS));
                }
            }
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

/// Returns whether a request or the task may have changed the state since the last successful save began.
fn may_have_changed(shard: &Shard) -> bool {
    shard.task_gate().is_running() || shard.traffic().has_unsaved_changes()
}
