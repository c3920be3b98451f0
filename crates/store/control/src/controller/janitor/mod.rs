//! Garbage-collects workers that have been down for a long time or whose shard set is gone, and partition
//! targets that name a worker that no longer exists.
//!
//! Nothing else needs collecting, because dependent records are deleted with their parent: the
//! loads of a worker or partition, the partitions and connections of a network, everything a
//! session holds. The state records when each worker died, so a new leader continues where the last
//! one stopped. Passes are idempotent, and a worker that has come back in the meantime stays.

#[cfg(test)]
mod tests;

use quorate_core::{
    Command, Key, Name, PartitionId, PartitionState, Settings, State, Worker,
    internal::{moving_partitions, policy::lifetime, shard_set::set_of},
    registry::plan::Basis,
};
use quorate_plan::Strategies;

use super::runner::{Action, ActionCount, Controller, Now, Pace, Plan};

use crate::activity::{ControllerName, HoldReason};

/// Maximum number of targets that one command clears.
const TARGETS_MAX: usize = 100;

/// The controller that garbage-collects stale workers and partition targets.
#[derive(Debug, Default)]
pub(super) struct Janitor;

impl Controller for Janitor {
    const NAME: ControllerName = ControllerName::Janitor;
    const PACE: Pace = Pace::Every(|settings| settings.janitor_interval_ms);

    fn held(settings: &Settings) -> Option<HoldReason> {
        (settings.janitor_enabled == 0).then_some(HoldReason::Disabled)
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let removed = state.down_workers().filter_map(|(name, worker)| {
            Some(Action {
                reason: why_removed(state, &name, worker, now)?,
                command: Command::LeaveWorker { name, session: None },
                tally: ActionCount::Planned(vec![("worker", 1)]),
            })
        });
        // The removals are proposed one at a time, so another write waits for at most one of them.
        Ok(removed.chain(forget_targets(state)).collect())
    }
}

/// Returns why a worker that is down should be removed now, if it should.
fn why_removed(state: &State, name: &Name, worker: &Worker, now: Now) -> Option<String> {
    if let Some(set) = set_of(worker)
        && state.get(&Key::set(&set)).or_else(|| state.get(&Key::network(&set))).is_none()
    {
        return Some(format!("worker {name} is down, and its shard set {set} is deleted"));
    }

    // Below feature level 10, no time of death was recorded. Such a worker died before this coordinator started.
    let died_ms = lifetime(state, name).died_ms;
    let down_ms = died_ms.map_or(now.elapsed_ms, |at_ms| now.unix_ms.saturating_sub(at_ms));
    let after_ms = state.settings().janitor_worker_down_ms;
    let is_overdue = after_ms > 0 && down_ms >= after_ms;
    is_overdue.then(|| format!("worker {name} has been down for more than {after_ms} ms"))
}

/// Clears partition targets that name a worker that no longer exists.
fn forget_targets(state: &State) -> Option<Action> {
    let waiting = moving_partitions(state).filter_map(|(key, _, partition)| {
        let gone = partition.target.as_ref().is_some_and(|target| state.worker(target).is_none());
        let waits = gone
            && matches!(partition.state, PartitionState::Unassigned | PartitionState::Releasing);
        waits.then(|| key.as_partition()).flatten()
    });
    let waiting: Vec<PartitionId> = waiting.take(TARGETS_MAX).collect();
    let first = waiting.first()?;
    let count = waiting.len() as u64;
    let reason = format!("{first} was to go to a worker that is gone; so were {} more", count - 1);
    let basis = Basis::of(state, waiting.iter().map(Key::partition));
    let moves = waiting.into_iter().map(|id| (id, None)).collect();
    Some(Action {
        command: Command::MovePartitions { moves, basis },
        reason,
        tally: ActionCount::Planned(vec![("target", count)]),
    })
}
