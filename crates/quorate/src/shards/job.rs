//! Runs the host's task for one owned shard, and restarts it after an error.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{
    Shard, ShardGuard,
    callbacks::{Callback, call},
    shard::AnyState,
};

const RESTART_AFTER: Duration = Duration::from_secs(1);
/// This many errors within the window give the shard back.
const ERRORS_MAX: usize = 3;
const WINDOW: Duration = Duration::from_secs(60);

/// The task's function, with the state's type erased.
pub(super) type Task = Callback<(Shard, Option<AnyState>), ()>;

/// A task, and the runtime of its host.
pub(super) type Job = (Task, tokio::runtime::Handle);

/// Runs the task until it returns. The guard makes the shard's handoff wait for that.
pub(super) async fn supervise((task, host): Job, shard: ShardGuard) {
    let mut errors: Vec<Instant> = Vec::new();
    loop {
        let run = call(&host, &task, (Shard::clone(&shard), shard.state.clone()));
        let ended = tokio::select! {
            biased;
            () = shard.ended() => return,
            ended = run => ended,
        };
        let Err(error) = ended else { return };
        tracing::error!(shard = %shard.partition().id(), %error, "the shard's task failed");
        errors.retain(|at| at.elapsed() < WINDOW);
        errors.push(Instant::now());
        if errors.len() == ERRORS_MAX && !shard.is_leaving() {
            return shard.give_back(format_args!("task failed: {error}"));
        }
        if timeout(RESTART_AFTER, shard.leaving()).await.is_ok() {
            return;
        }
    }
}
