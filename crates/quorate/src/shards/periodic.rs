//! Saves one shard at regular intervals while it is served, so that a crash loses only its latest changes.
//!
//! Invariant: a periodic save holds a guard, so a handoff waits for it as for a request, and it never overwrites a later save.

use std::{pin::pin, sync::Arc, time::Duration};

use quorate_core::internal::timing::{RETRY_MS, TICK_MS, backoff_ms};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Shard, callbacks::StateKeeper, shard::Remark, state::AnyState};

/// This many failures in a row are reported to the cluster.
const ATTEMPTS: u32 = 3;
/// The fractional part of the golden ratio. Its multiples spread any number of shards evenly over an interval.
const SPREAD: f64 = 0.618_033_988_749_895;

/// How the shards of a copy are saved.
#[derive(Clone)]
pub(super) struct PeriodicSaves {
    pub(super) keeper: Arc<StateKeeper>,
    pub(super) interval: Duration,
    /// A save that takes longer is reported.
    pub(super) overdue_after: Duration,
}

impl PeriodicSaves {
    /// Saves the shard until it leaves, or is suspended.
    pub(super) async fn run(self, shard: Shard, state: AnyState) {
        let phase = (f64::from(shard.number() + 1) * SPREAD).fract();
        let mut due_at = Instant::now() + self.interval.mul_f64(phase);
        let mut failures = 0;
        while timeout_at(due_at, shard.leaving()).await.is_err() {
            let began = Instant::now();
            let Some(saved) = self.save(&shard, &state).await else { return };
            let Err(error) = saved else {
                failures = 0;
                due_at = began + self.interval;
                if let Some(late) = Instant::now().checked_duration_since(due_at) {
                    self.keeper.warn_of_late_saves(shard.number(), late);
                }
                continue;
            };

            let pause = Duration::from_millis(backoff_ms(TICK_MS, failures, RETRY_MS));
            due_at = Instant::now() + pause.min(self.interval);
            failures = failures.saturating_add(1);
            if failures >= ATTEMPTS {
                shard.say(Remark::PeriodicSaveFailed(format!("periodic {error}")));
            }
        }
    }

    /// Returns `None` if the shard has begun to leave first.
    async fn save(&self, shard: &Shard, state: &AnyState) -> Option<Result<(), String>> {
        let permit = tokio::select! {
            biased;
            () = shard.leaving() => return None,
            permit = self.keeper.admit_periodic_save() => permit,
        };
        // A handoff marks the shard before it waits for the guards, so one of the two sees the other.
        let guard = shard.guard(None);
        if shard.is_leaving() {
            return None;
        }

        let mut saving = pin!(self.keeper.run_save(permit, guard, state.clone()));
        let mut patience = self.overdue_after;
        loop {
            if let Ok(saved) = timeout(patience, &mut saving).await {
                return Some(saved);
            }
            if shard.is_owned() {
                let cause = "periodic save has not returned within the handoff timeout";
                shard.say(Remark::PeriodicSaveFailed(
                    self.keeper.warn(shard.number(), cause.to_owned()),
                ));
            }
            patience = Duration::from_millis(RETRY_MS);
        }
    }
}
