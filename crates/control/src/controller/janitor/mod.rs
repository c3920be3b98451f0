//! Garbage-collects workers that have been down for a long time, and partition targets that name a
//! worker that no longer exists.
//!
//! Nothing else needs collecting, because dependent records are deleted with their parent: the
//! loads of a worker or partition, the partitions and connections of a network, everything a
//! session holds. Downtime is measured only while this coordinator leads, so a new leader restarts
//! the timers. Passes are idempotent, and a worker that has come back in the meantime stays.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Key, Kind, Name, PartitionId, PartitionState, Record, Revision, Settings, State,
    Worker, WorkerState, internal::started_unsettled, registry::plan::Basis,
};
use quorate_plan::Strategies;

use super::runner::{Action, ActionCount, Controller, Now, Pace, Plan};

use crate::activity::{ControllerName, HoldReason};

/// Maximum number of workers, and of targets, removed in one reconcile pass.
const REMOVED_MAX: usize = 100;

/// The controller that garbage-collects stale workers and partition targets.
#[derive(Debug, Default)]
pub(super) struct Janitor {
    /// For each down worker: since when, in milliseconds on this coordinator's clock, and the
    /// revision that marked it down. A new revision restarts the timer, as when a worker came back
    /// and was lost again.
    down: BTreeMap<Name, (u64, Revision)>,
}

impl Controller for Janitor {
    const NAME: ControllerName = ControllerName::Janitor;
    const PACE: Pace = Pace::Every(|settings| settings.janitor_interval_ms);

    fn held(settings: &Settings) -> Option<HoldReason> {
        (settings.janitor_enabled == 0).then_some(HoldReason::Disabled)
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let mut workers = BTreeSet::new();
        let mut down = BTreeMap::new();
        for (key, record) in state.records_of(Kind::Worker) {
            let name = key.id::<Worker>();
            let (Some(name), Record::Worker(worker)) = (name, &record.value) else { continue };
            if worker.state == WorkerState::Down {
                let known = self.down.get(&name).filter(|(_, by)| *by == record.modified);
                let since = known.map_or(now.elapsed_ms, |(since, _)| *since);
                down.insert(name.clone(), (since, record.modified));
            }
            workers.insert(name);
        }
        self.down = down;
        let after_ms = state.settings().janitor_worker_down_ms;
        let long = self.down.iter().filter(|(_, (since, _))| {
            after_ms > 0 && now.elapsed_ms.saturating_sub(*since) >= after_ms
        });
        let removed = long.take(REMOVED_MAX).map(|(name, _)| Action {
            command: Command::LeaveWorker { name: name.clone(), session: None },
            reason: format!("worker {name} has been down for more than {after_ms} ms"),
            tally: ActionCount::Planned(vec![("worker", 1)]),
        });
        Ok(removed.chain(forget_targets(state, &workers)).collect())
    }
}

/// Clears partition targets that name a worker that no longer exists.
fn forget_targets(state: &State, workers: &BTreeSet<Name>) -> Option<Action> {
    let waiting = started_unsettled(state).filter_map(|(key, _, partition)| {
        let gone = partition.target.as_ref().is_some_and(|target| !workers.contains(target));
        let waits = gone
            && matches!(partition.state, PartitionState::Unassigned | PartitionState::Releasing);
        waits.then(|| key.as_partition()).flatten()
    });
    let waiting: Vec<PartitionId> = waiting.take(REMOVED_MAX).collect();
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
