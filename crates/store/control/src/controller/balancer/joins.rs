//! Which workers are owed their share, and when each is due for it. Pure.
//!
//! ```text
//! registers --- expected: one interval ---------> due, until it has its share
//!           \-- unstable: a backoff, if it keeps restarting --/
//! ```
//!
//! The state says who is owed. The delays, and the moves of operators, derive from the history. So a new leader knows only those
//! that the history still holds.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Change, Event, Kind, Name, Partition, PartitionId, PartitionState, Record, RecordValue,
    Revision, State, Versioned, Worker, WorkerState,
    internal::{
        policy::{is_owed, plans_shares, service_labels},
        timing::{AVOID_MS, PATIENCE_MS, RETRY_MS, WAIT_MS_MAX, backoff_ms},
    },
};
use quorate_plan::internal::Joiners;

use crate::activity::ControllerName;

/// Penalty points for a graceful departure, and for a session that ended.
const LEAVE_POINTS: u32 = 1;
const CRASH_POINTS: u32 = 2;
/// A worker with this many points is unstable. One restart and one crash stay below it.
const UNSTABLE_POINTS: u32 = 4;

/// Tracks recent worker joins and departures, to decide when each joined worker is due for its
/// share.
#[derive(Debug, Default)]
pub(super) struct Joins {
    /// The last revision that was read.
    seen: Revision,
    /// Active workers that joined within [`AVOID_MS`].
    joins: BTreeMap<Name, Join>,
    /// By worker: its departures within [`AVOID_MS`], oldest first.
    departures: BTreeMap<Name, Vec<Departure>>,
    /// The active workers that are owed their share.
    owed: BTreeSet<Name>,
    /// When an operator moved each partition, within the cooldown.
    pinned: BTreeMap<PartitionId, u64>,
    /// Those of them since whose move no worker has come or gone.
    arranged: BTreeSet<PartitionId>,
}

#[derive(Debug)]
struct Join {
    at_ms: u64,
    /// Penalty points of the worker's departures before this join.
    points: u32,
    /// How long the longer of its last two runs has lasted. A worker that outlives them has stopped flapping.
    run_ms: u64,
}

#[derive(Debug)]
struct Departure {
    at_ms: u64,
    points: u32,
    /// How long the run had lasted. [`AVOID_MS`] if its start is not known.
    run_ms: u64,
}

impl Joins {
    /// Returns the last revision that was read.
    pub(super) fn seen(&self) -> Revision {
        self.seen
    }

    /// Reads the new events.
    pub(super) fn follow(&mut self, state: &State, now_ms: u64, is_periodic: bool) {
        let from = self.seen.next().max(state.history().oldest());
        // Absolute, because the clock may have been set back.
        let is_recent = |at_ms: u64| now_ms.abs_diff(at_ms) < AVOID_MS;
        for event in state.history().from(from).filter(|event| is_recent(event.time_ms)) {
            let is_drain = event.changes.iter().any(|change| change.key.kind == Kind::Worker);
            event.changes.iter().for_each(|change| self.read(event, is_drain, change));
        }
        self.seen = state.revision();

        let cooldown_ms = state.settings().balance_cooldown_ms.max(PATIENCE_MS);
        self.pinned.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < cooldown_ms);
        self.arranged.retain(|id| self.pinned.contains_key(id));

        // A failure also makes a worker owed, and no event shows that. Only periodic passes read all workers.
        let is_active = |name: &Name| state.worker(name).is_some_and(|it| is_active(it));
        if is_periodic {
            self.owed = state.live_workers().map(|(name, _)| name).collect();
            self.joins.retain(|name, join| is_recent(join.at_ms) && self.owed.contains(name));
            self.departures.retain(|_, departures| {
                departures.retain(|departure| is_recent(departure.at_ms));
                !departures.is_empty()
            });
        }
        self.owed.retain(|name| is_owed(state, name) && is_active(name));
    }

    /// Classifies the workers that are owed their share as expected, unstable or due.
    pub(super) fn joiners(&self, state: &State, now_ms: u64) -> Joiners {
        let mut joiners = Joiners::default();
        joiners.now_ms = now_ms;
        joiners.pinned.extend(self.pinned.keys().cloned());
        joiners.arranged.clone_from(&self.arranged);
        if plans_shares(state.settings()) {
            joiners.due.clone_from(&self.owed);
        }
        for (name, join, delay_ms) in self.delays(state) {
            if now_ms.abs_diff(join.at_ms) < delay_ms {
                joiners.due.remove(name);
                let set =
                    if delay_ms < RETRY_MS { &mut joiners.expected } else { &mut joiners.unstable };
                set.insert(name.clone());
            }
        }
        joiners
    }

    /// Returns the milliseconds until the next worker is due.
    pub(super) fn next_due_ms(&self, state: &State, now_ms: u64) -> Option<u64> {
        let delays = self.delays(state).into_iter();
        let left =
            delays.map(|(_, join, delay_ms)| delay_ms.saturating_sub(now_ms.abs_diff(join.at_ms)));
        left.filter(|left_ms| *left_ms > 0).min()
    }

    /// Returns how long after its join each worker is due, in milliseconds.
    fn delays(&self, state: &State) -> Vec<(&Name, &Join, u64)> {
        let settings = state.settings();
        if !plans_shares(settings) {
            return Vec::new();
        }
        let suspect = |join: &Join| join.points >= UNSTABLE_POINTS;
        let baselines = self.joins.values().any(suspect).then(|| self.baselines(state));
        let delay_ms = |name: &Name, join: &Join| {
            let baseline = baselines.as_ref()?.get(&service_labels(state.worker(name)?))?;
            let doublings = join.points.checked_sub(baseline + UNSTABLE_POINTS)?;
            Some(backoff_ms(RETRY_MS, doublings, WAIT_MS_MAX).min(join.run_ms + RETRY_MS))
        };
        let delay_ms = |name, join| delay_ms(name, join).unwrap_or(settings.balance_interval_ms);
        self.joins.iter().map(|(name, join)| (name, join, delay_ms(name, join))).collect()
    }

    /// Returns the fewest points among the active workers of each service. Restarts that they
    /// all share, as in repeated deployments or a coordinator outage, count against none of them.
    fn baselines<'a>(&self, state: &'a State) -> BTreeMap<Vec<&'a str>, u32> {
        let mut baselines = BTreeMap::new();
        for (name, worker) in state.live_workers().filter(|(_, worker)| is_active(worker)) {
            let points = self.joins.get(&name).map_or(0, |join| join.points);
            let lowest = baselines.entry(service_labels(worker)).or_insert(points);
            *lowest = points.min(*lowest);
        }
        baselines
    }

    fn read(&mut self, event: &Event, is_drain: bool, change: &Change) {
        let (before, after) = (change.previous.as_deref(), change.current.as_deref());
        if let Some(name) = change.key.id::<Worker>() {
            self.read_worker(name, event.time_ms, value(before), value(after));
        } else if let Some(records) = value(before).zip(value(after))
            && let Some(id) = change.key.as_partition()
        {
            // The scheduler names a target too, when a standby takes over from a draining owner.
            let is_automatic =
                ControllerName::ALL.iter().any(|it| *it.as_str() == *event.origin.label);
            if has_failed(records) {
                // It will not stay where an operator has put it.
                self.pinned.remove(&id);
            } else if !is_automatic && !is_drain {
                self.read_partition(id, event.time_ms, records);
            }
        }
    }

    fn read_worker(
        &mut self,
        name: Name,
        at_ms: u64,
        before: Option<&Worker>,
        after: Option<&Worker>,
    ) {
        match (before.is_some_and(is_active), after.is_some_and(is_active)) {
            (false, true) => {
                let departures = self.departures.get(&name).into_iter().flatten();
                let recent =
                    departures.filter(|departure| at_ms.abs_diff(departure.at_ms) < AVOID_MS);
                let points = recent.clone().map(|departure| departure.points).sum();
                let run_ms =
                    recent.rev().take(2).map(|departure| departure.run_ms).max().unwrap_or(0);
                self.owed.insert(name.clone());
                self.joins.insert(name, Join { at_ms, points, run_ms });
                self.arranged.clear();
            }
            (true, false) => {
                let crashed = after.is_some_and(|worker| worker.state == WorkerState::Down);
                let points = if crashed { CRASH_POINTS } else { LEAVE_POINTS };
                let run_ms =
                    self.joins.remove(&name).map_or(AVOID_MS, |join| at_ms.abs_diff(join.at_ms));
                self.departures.entry(name).or_default().push(Departure { at_ms, points, run_ms });
                self.arranged.clear();
            }
            _ => {}
        }
    }

    /// Records a manual move by an operator, with or without a target worker.
    fn read_partition(
        &mut self,
        id: PartitionId,
        at_ms: u64,
        (before, after): (&Partition, &Partition),
    ) {
        let has_new_target = after.target.is_some() && after.target != before.target;
        let is_asked_for = (before.state, after.state)
            == (PartitionState::Assigned, PartitionState::Releasing)
            && before.target.is_none();
        if has_new_target || is_asked_for {
            self.arranged.insert(id.clone());
            self.pinned.insert(id, at_ms);
        }
    }
}

/// Returns whether a partition has lost its owner without being asked for.
fn has_failed((before, after): (&Partition, &Partition)) -> bool {
    (before.state, after.state) == (PartitionState::Assigned, PartitionState::Unassigned)
        && after.target.is_none()
}

fn value<T: RecordValue>(record: Option<&Versioned<Record>>) -> Option<&T> {
    T::of(&record?.value)
}

fn is_active(worker: &Worker) -> bool {
    worker.state == WorkerState::Active
}
