//! Runs as many instances of a process as its placement says, and reports those that hang.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};

use super::{BatchLog, InstanceOptions, SavedState, pause::CallCounter, timers};
use crate::{flow::ProcessName, problems::ProblemKind};

/// How long a call may run, beyond the process's own timeout, before it counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(15);
/// Callers do not expire while an output is this old: they are waiting for it, not gone.
const STALLED_MS: u64 = 10_000;

struct Supervised {
    calls: CallCounter,
    /// The call that was seen last, and since when.
    seen: (Option<u64>, Instant),
}

/// Runs the instances of a process. Returns when the placement's sender is dropped and all
/// instances have stopped.
pub(crate) async fn supervise(mut options: InstanceOptions) {
    let mut placement = options.placement.clone();
    // Dropped immediately for a stateless process, which has no timers.
    let _quiet =
        options.maker.keeps_state.then_some(options.state_handle.quiet.clone().drop_guard());
    tokio::select! {
        () = load(&mut options) => options.context.startup.loaded(),
        () = async { while placement.changed().await.is_ok() {} } => return,
    }
    let (mut tasks, mut instances) = (JoinSet::new(), BTreeMap::new());
    if let Some(state) = options.state.clone() {
        options.state_handle.set(&state);
        tasks.spawn(timers::start(options.clone(), state));
    }
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let count = placement.borrow_and_update().instances;
        for number in 0..count {
            instances.entry(number).or_insert_with(|| {
                let lanes = 0..options.maker.concurrency();
                let calls: Vec<_> = lanes.map(|_| options.pause.new_counter()).collect();
                let instance = InstanceOptions { number, ..options.clone() }.run(calls.clone());
                tasks.spawn(async move { instance.await.map(|()| number) });
                let supervised = |calls| Supervised { calls, seen: (None, Instant::now()) };
                calls.into_iter().map(supervised).collect::<Vec<_>>()
            });
        }
        options.state_handle.instances.store(instances.len(), std::sync::atomic::Ordering::Relaxed);
        tokio::select! {
            Some(ended) = tasks.join_next() => match ended.unwrap_or_else(|error| Err(error.into())) {
                Ok(number) => drop(instances.remove(&number)),
                Err(error) => {
                    // The worker sees that this task has ended.
                    tracing::error!(%error, "instance exited unexpectedly; restarting the process");
                    break;
                }
            },
            changed = placement.changed() => if changed.is_err() {
                break;
            },
            _ = ticks.tick() => {
                instances.values_mut().flatten().for_each(|lane| lane.check(&options));
                expire_callers(&options);
            }
        }
    }
    tasks.shutdown().await;
}

async fn load(options: &mut InstanceOptions) {
    if options.maker.keeps_state {
        let state = SavedState::load(&options.store, options.state_ttl).await;
        options.state = Some(Arc::new(state));
    } else if options.state_ttl.is_some() {
        let ProcessName { network, process } = &options.context.name;
        tracing::warn!(%network, %process, "state_ttl_ms has no effect: the component keeps no state");
    }
    if options.maker.batch.is_some() {
        options.batches = Arc::new(BatchLog::load(&options.store).await.into());
    }
}

fn expire_callers(options: &InstanceOptions) {
    if options.flow.with(|flow| flow.oldest_output_ms(options.process)) >= STALLED_MS {
        return;
    }
    if let Some(state) = &options.state {
        state.expire_callers();
    }
    if let Ok(mut batches) = options.batches.try_lock() {
        batches.expire_callers();
    }
}

impl Supervised {
    fn check(&mut self, options: &InstanceOptions) {
        let (call, max) = (self.calls.current(), STUCK_AFTER + options.timeout.unwrap_or_default());
        if call.is_none() || call != self.seen.0 {
            self.seen = (call, Instant::now());
        } else if self.seen.1.elapsed() >= max {
            let hint = if options.maker.is_command && options.maker.batch.is_none() {
                "; does the program flush its output after each reply?"
            } else if options.timeout.is_some() {
                "; it blocks its thread, so timeout_ms cannot cancel it"
            } else {
                "; if it needs that long, set the process's timeout_ms"
            };
            let what = if options.maker.batch.is_some() { "batch" } else { "message" };
            let text = format!("no result for a {what} after {} s{hint}", max.as_secs());
            options.context.problems.note(ProblemKind::Stuck, text);
        }
    }
}
