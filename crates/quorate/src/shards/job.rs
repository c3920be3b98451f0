//! Runs the host's task for one owned shard, and restarts it after an error, or after a save for which it has returned.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};

use super::{Shard, ShardGuard, callbacks::Callback, shard::Remark, state::AnyState};
use crate::user_value::{UserValue, call};

const RESTART_AFTER: Duration = Duration::from_secs(1);
/// From this many errors within the window, each is reported to the cluster.
const ERRORS_MAX: usize = 3;
const WINDOW: Duration = Duration::from_secs(60);

/// The task's function, with the state's type erased.
pub(super) type Task = Callback<(Shard, Option<AnyState>), ()>;

/// A task, and the runtime of its host.
pub(super) type Job = Arc<UserValue<Task>>;

/// Runs the task until it returns. The guard makes the shard's handoff wait for that.
pub(super) async fn supervise(job: Job, shard: ShardGuard) {
    let mut errors: Vec<Instant> = Vec::new();
    while !shard.is_leaving() {
        let running = tokio::select! {
            biased;
            () = shard.leaving() => return,
            running = shard.task_gate().start() => running,
        };
        let guard = shard.guard(shard.state.clone());
        let run = call(&job, async move |task| {
            let guard = guard.held_by_current_task();
            let work = task((guard.handle_for_task(), guard.state.clone()));
            guard.task_gate().run(work).await
        });
        let ended = tokio::select! {
            biased;
            () = shard.ended() => Ok(()),
            ended = run => ended,
        };
        shard.traffic().note_change();
        drop(running);

        let Err(error) = ended else {
            if shard.task_gate().was_told() {
                continue;
            }
            return;
        };
        tracing::error!(shard = %shard.partition().id(), %error, "the shard's task failed");
        errors.retain(|at| at.elapsed() < WINDOW);
        errors.push(Instant::now());
        if errors.len() >= ERRORS_MAX {
            shard.say(Remark::TaskFailed(format!("task failed: {error}")));
        }
        if timeout(RESTART_AFTER, shard.leaving()).await.is_ok() {
            return;
        }
    }
}
