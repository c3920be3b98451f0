//! The task that queues a process's firings and expiries when they are due, and cleans up after them.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::stored::{Leftovers, slot_key, step_key};
use crate::{
    backoff::Backoff,
    flow::RootEvent,
    problems::ProblemKind,
    process::{InstanceOptions, SavedState, now_ms, output::outgoing},
    store::ProcessStore,
};

/// The maximum interval between reads of the wall clock, which can jump, and the interval at which
/// old steps are deleted.
const TICK: Duration = Duration::from_secs(1);
/// Within the default limit of a transaction.
const DELETES_MAX: usize = 1_024;

/// Resends the outputs that earlier runs have committed, so call it before the instances start.
/// Returns the scheduler's future, which never ends.
pub(in crate::process) fn start<T>(
    options: InstanceOptions,
    state: Arc<SavedState>,
) -> impl Future<Output = T> {
    let Leftovers { fired, garbage, step } = state.timers(|it| std::mem::take(&mut it.leftovers));
    let role = options.placement.borrow().role.clone();
    for (number, (firing, sent)) in (1..).zip(fired) {
        let outputs = outgoing(options.context.name.process.as_str(), &role, &firing, &sent);
        options.flow.with(|flow| flow.resend_own(options.process, number, outputs));
    }
    async move {
        // Concurrently: the step may wait for a quota that only expiry can free.
        let tidy = async {
            delete(&options.store, &garbage).await;
            if let Some(key) = step.map(|end_ms| step_key(&options.store, end_ms)) {
                let put = options.store.write("its state", |it| it.put(key.clone(), key.clone()));
                if let Err(error) = put.await {
                    tracing::warn!(key, %error, "cannot date old state; its time to live restarts with the process");
                }
            }
        };
        tokio::join!(tidy, run(&options, &state));
        // The process has stopped, and this task is about to be cancelled.
        std::future::pending().await
    }
}

async fn run(options: &InstanceOptions, state: &SavedState) {
    let InstanceOptions { flow, process, store, state_handle, .. } = options;
    let (earlier, mut swept) = (state.timers(|it| it.earlier.clone()), Instant::now());
    loop {
        let (now, drains) = (now_ms(), state_handle.hold.is_cancelled());
        // A drain would never end if it held the timers that free a full quota.
        let is_held = drains && !flow.with(|flow| flow.is_starved(&store.name.network));
        if is_held && state.timers(|it| it.flights.is_empty()) {
            state_handle.quiet.cancel();
        }
        let (due, next_ms) = match is_held {
            true => (Vec::new(), u64::MAX),
            false => state.timers(|it| (it.take_due(now), it.plan_wakeup())),
        };
        flow.with(|flow| due.into_iter().for_each(|it| flow.queue_own(*process, it)));
        let events = tokio::select! {
            biased;
            news = flow.root(*process, false) => match news {
                Some(news) => news.events,
                None => return,
            },
            () = earlier.notified() => Vec::new(),
            () = state_handle.hold.cancelled(), if !drains => Vec::new(),
            () = sleep(Duration::from_millis(next_ms.saturating_sub(now)).min(TICK)) => Vec::new(),
        };
        // A failure is already a dead letter, and responses have no recipient.
        let finished = events.into_iter().filter(|(_, it)| matches!(it, RootEvent::Finished(_)));
        let finished: Vec<u64> = finished.map(|(number, _)| number).collect();
        let slots: Vec<_> =
            state.timers(|it| finished.iter().filter_map(|number| it.finish(*number)).collect());
        let mut keys: Vec<_> = slots.into_iter().map(|slot| slot_key(store, slot)).collect();
        if swept.elapsed() >= TICK {
            let steps = state.timers(|it| it.take_old_steps(now));
            keys.extend(steps.into_iter().map(|end_ms| step_key(store, end_ms)));
            swept = Instant::now();
        }
        delete(store, &keys).await;
        state.timers(|it| it.retire(&finished));
        flow.with(|flow| flow.retire_own(*process, finished.len()));
    }
}

async fn delete(store: &ProcessStore, mut keys: &[String]) {
    let (mut max, mut backoff) = (DELETES_MAX, Backoff::up_to(TICK));
    while !keys.is_empty() {
        let (first, rest) = keys.split_at(max.min(keys.len()));
        let written =
            store.write("its timers", |it| first.iter().fold(it, |it, key| it.delete(key.clone())));
        match written.await {
            Ok(()) => keys = rest,
            Err(_) if first.len() > 1 => max = first.len() / 2,
            Err(error) => {
                store
                    .problems
                    .note(ProblemKind::Stuck, format!("cannot delete {}: {error}", keys[0]));
                backoff.wait().await;
            }
        }
    }
}
