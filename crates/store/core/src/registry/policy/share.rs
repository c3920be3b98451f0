//! Whether a worker has its share of the partitions, and whether it can be trusted with them.
//!
//! A worker is owed its share from its registration until the balancer records that it has it. Meanwhile, moves to it ignore
//! cooldowns. A new worker that has no partition asks for this fact to decide whether it is ready.

use super::{
    lifetime,
    record::SessionFacts,
    timing::{PATIENCE_MS, RETRY_MS, TICK_MS},
};
use crate::{
    base::{
        key::{Key, PartitionId},
        level::WITH_BREAKERS,
        name::Name,
    },
    cluster::setting::Settings,
    registry::{
        status::{self, OwnerState},
        unsettled::owned_by,
    },
    store::{
        record::{Worker, WorkerState},
        state::State,
    },
};

/// What the cluster tells a worker about its share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// The cluster does not plan shares, is in maintenance mode, or the worker is drained before it has had one. So partitions may
    /// come much later or never.
    Unplanned,
    /// Partitions are still to move to it.
    Owed,
    /// It has its share, which may be empty.
    Settled,
    /// Its tasks fail while those of other workers succeed.
    Withheld,
}

/// A worker that fails with partitions that others can serve.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Suspect<'a> {
    /// The worker.
    pub worker: Name,
    /// Whether its tasks fail. Otherwise its loads do.
    pub has_failing_tasks: bool,
    /// The number of its loads that have failed.
    pub failed_loads: u32,
    /// Its last error.
    pub error: &'a str,
    /// Until when it gets only partitions that no other worker can take. Afterwards it is tried with one at a time.
    pub paused_until_ms: u64,
}

/// Returns whether workers get their shares promptly. Clusters of the first releases keep their longer interval, and their pace.
#[must_use]
pub fn plans_shares(settings: &Settings) -> bool {
    settings.balance_interval_ms <= TICK_MS
}

/// Returns whether a worker has yet to get its share. Below feature level 12, that holds while it has and expects nothing.
#[must_use]
pub fn is_owed(state: &State, worker: &Name) -> bool {
    if state.level() >= WITH_BREAKERS {
        return lifetime(state, worker).is_owed;
    }
    owned_by(state, worker).next().is_none() && state.expected_at(worker).next().is_none()
}

/// Returns what a live worker is told about its share.
#[must_use]
pub fn share_of(state: &State, name: &Name, worker: &Worker, now_ms: u64) -> Share {
    let settings = state.settings();
    let facts = worker.session.and_then(|session| state.policy(&session));
    if facts.and_then(|facts| tasks_paused_until_ms(state, name, facts, now_ms)).is_some() {
        Share::Withheld
    } else if state.level() < WITH_BREAKERS
        || !plans_shares(settings)
        || settings.balance_enabled == 0
    {
        Share::Unplanned
    } else if !is_owed(state, name) {
        Share::Settled
    } else if worker.state == WorkerState::Active && settings.maintenance == 0 {
        Share::Owed
    } else {
        Share::Unplanned
    }
}

/// Returns the workers whose loads or tasks fail.
#[must_use]
pub fn suspects(state: &State, now_ms: u64) -> Vec<Suspect<'_>> {
    let mut suspects = Vec::new();
    for &session in &state.policy_index.failing {
        let Some(facts) = state.policy(&session) else { continue };
        for worker in state.bound_to(session).into_iter().flatten().filter_map(Key::id::<Worker>) {
            let failed_loads = facts.loads.failures;
            let (has_failing_tasks, error, paused_until_ms) = if facts.loads.is_failing() {
                (false, &facts.loads.error, facts.loads.last_failed_ms + PATIENCE_MS)
            } else if let Some(until_ms) = tasks_paused_until_ms(state, &worker, facts, now_ms) {
                (true, &facts.tasks.error, until_ms)
            } else {
                continue;
            };
            suspects.push(Suspect {
                worker,
                has_failing_tasks,
                failed_loads,
                error,
                paused_until_ms,
            });
        }
    }
    suspects
}

/// Returns whether a worker has loaded any of its partitions.
#[must_use]
pub fn serves_any(state: &State, worker: &Name) -> bool {
    let is_loaded = |id: PartitionId| {
        status::of_partition(state, &id).is_none_or(|status| status.state == OwnerState::Serving)
    };
    owned_by(state, worker).filter_map(|(key, ..)| key.as_partition()).any(is_loaded)
}

/// Returns `None` if a worker's tasks are not to blame, or have since run for a while without an error. A task that works never
/// ends, so only time can show that.
fn tasks_paused_until_ms(
    state: &State,
    worker: &Name,
    facts: &SessionFacts,
    now_ms: u64,
) -> Option<u64> {
    let tasks = Some(&facts.tasks).filter(|tasks| tasks.is_blamed)?;
    let until_ms = (tasks.last_failed_ms + PATIENCE_MS).max(tasks.tried_ms + RETRY_MS);
    (now_ms < until_ms || !serves_any(state, worker)).then_some(until_ms)
}
