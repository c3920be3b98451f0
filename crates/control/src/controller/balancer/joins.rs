//! Which workers joined recently, and when each is due for its share. Pure; derived from the history.
//!
//! ```text
//! registers --- expected: one interval ---------> due: PATIENCE_MS, or until loads are reported ---> ordinary
//!           \-- unstable: a backoff, if it keeps restarting --/
//! ```
//!
//! Limit: a new leader knows only the joins and departures that the history still holds.

use std::collections::BTreeMap;

use quorate_core::{
    Change, Event, Kind, Name, Partition, PartitionId, PartitionState, Record, RecordValue,
    Revision, Settings, State, Versioned, Worker, WorkerState,
    internal::{
        policy::service_labels,
        timing::{AVOID_MS, PATIENCE_MS, QUICK_MS, RETRY_MS, TICK_MS, WAIT_MS_MAX, backoff_ms},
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
    /// By worker: the time and the points of each departure within [`AVOID_MS`].
    departures: BTreeMap<Name, Vec<(u64, u32)>>,
    /// When an operator moved each partition, within [`PATIENCE_MS`].
    pinned: BTreeMap<PartitionId, u64>,
    /// When a load was last reported.
    reported_ms: u64,
}

#[derive(Debug)]
struct Join {
    at_ms: u64,
    /// Penalty points of the worker's departures before this join.
    points: u32,
    /// When it last could not get its share: balancing was stopped, the gate was closed, it could not load, or it was
    /// kept for probation.
    postponed_ms: u64,
    /// When an operator last moved a partition to or from the worker.
    overruled_ms: u64,
}

impl Joins {
    /// Reads the new events. Returns whether they may have changed a worker's share or a
    /// partition's owner.
    pub(super) fn follow(&mut self, state: &State, now_ms: u64) -> bool {
        let from = self.seen.next().max(state.history().oldest());
        let mut changed = from > self.seen.next();
        // Absolute, because the clock may have been set back.
        let is_recent = |at_ms: u64| now_ms.abs_diff(at_ms) < AVOID_MS;
        for event in state.history().from(from).filter(|event| is_recent(event.time_ms)) {
            let is_drain = event.changes.iter().any(|change| change.key.kind == Kind::Worker);
            event.changes.iter().for_each(|change| changed |= self.read(event, is_drain, change));
        }
        self.seen = state.revision();
        self.pinned.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < PATIENCE_MS);
        if changed {
            let is_active = |name: &Name| state.worker(name).is_some_and(|it| is_active(it));
            self.joins.retain(|name, join| is_recent(join.at_ms) && is_active(name));
            self.departures.retain(|_, departures| {
                departures.retain(|(at_ms, _)| is_recent(*at_ms));
                !departures.is_empty()
            });
        }
        changed
    }

    /// Restarts the period in which a worker is due.
    pub(super) fn postpone(&mut self, name: &Name, now_ms: u64) {
        self.joins.entry(name.clone()).and_modify(|it| it.postponed_ms = now_ms);
    }

    /// Classifies the recently joined workers as expected, unstable or due.
    pub(super) fn joiners(&self, state: &State, now_ms: u64) -> Joiners {
        let mut joiners = Joiners::default();
        joiners.now_ms = now_ms;
        joiners.pinned.extend(self.pinned.keys().cloned());
        for (name, join, delay_ms) in self.delays(state) {
            let due_ms = join.at_ms.saturating_add(delay_ms).max(join.postponed_ms);
            // The period covers an election and the next steps of a rolling restart. A load report ends it, since
            // balancing by load needs the cooldown.
            let is_open = now_ms.abs_diff(due_ms) < PATIENCE_MS
                && !(due_ms.saturating_add(QUICK_MS)..=now_ms).contains(&self.reported_ms)
                && join.overruled_ms < due_ms;
            let set = match now_ms.abs_diff(join.at_ms) < delay_ms {
                true if delay_ms < RETRY_MS => &mut joiners.expected,
                true => &mut joiners.unstable,
                false if is_open => &mut joiners.due,
                false => continue,
            };
            set.insert(name.clone());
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
        if !serves_joins(settings) {
            return Vec::new();
        }
        let suspect = |join: &Join| join.points >= UNSTABLE_POINTS;
        let baselines = self.joins.values().any(suspect).then(|| self.baselines(state));
        let delay_ms = |name: &Name, join: &Join| {
            let baseline = baselines.as_ref()?.get(&service_labels(state.worker(name)?))?;
            let doublings = join.points.checked_sub(baseline + UNSTABLE_POINTS)?;
            Some(backoff_ms(RETRY_MS, doublings, WAIT_MS_MAX))
        };
        let delay_ms = |name, join| delay_ms(name, join).unwrap_or(settings.balance_interval_ms);
        self.joins.iter().map(|(name, join)| (name, join, delay_ms(name, join))).collect()
    }

    /// Returns the fewest points among the active workers of each service. Restarts that they
    /// all share, as in repeated deployments or a coordinator outage, count against none of them.
    fn baselines<'a>(&self, state: &'a State) -> BTreeMap<Vec<&'a str>, u32> {
        let mut baselines = BTreeMap::new();
        for (name, worker) in state.all::<Worker>().filter(|(_, worker)| is_active(worker)) {
            let points = self.joins.get(&name).map_or(0, |join| join.points);
            let lowest = baselines.entry(service_labels(worker)).or_insert(points);
            *lowest = points.min(*lowest);
        }
        baselines
    }

    fn read(&mut self, event: &Event, is_drain: bool, change: &Change) -> bool {
        let (before, after) = (change.previous.as_deref(), change.current.as_deref());
        match change.key.kind {
            Kind::Worker => {
                if let Some(name) = change.key.id::<Worker>() {
                    self.read_worker(name, event.time_ms, value(before), value(after));
                }
                true
            }
            Kind::Partition => {
                // The scheduler names a target too, when a standby takes over from a draining owner.
                let is_automatic =
                    ControllerName::ALL.iter().any(|it| *it.as_str() == *event.origin.label);
                if let Some(records) = value(before).zip(value(after))
                    && let Some(id) =
                        change.key.as_partition().filter(|_| !is_automatic && !is_drain)
                {
                    self.read_partition(id, event.time_ms, records);
                }
                true
            }
            Kind::Setting => {
                let switches = ["balance_enabled", "balance_interval_ms", "maintenance"];
                if switches.iter().any(|name| change.key.bytes == name.as_bytes()) {
                    self.joins.values_mut().for_each(|join| join.postponed_ms = event.time_ms);
                }
                true
            }
            Kind::Load => {
                self.reported_ms = event.time_ms;
                false
            }
            _ => false,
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
                let recent = departures.filter(|(left_ms, _)| at_ms.abs_diff(*left_ms) < AVOID_MS);
                let points = recent.map(|(_, points)| points).sum();
                self.joins.insert(name, Join { at_ms, points, postponed_ms: 0, overruled_ms: 0 });
            }
            (true, false) => {
                let crashed = after.is_some_and(|worker| worker.state == WorkerState::Down);
                let points = if crashed { CRASH_POINTS } else { LEAVE_POINTS };
                self.departures.entry(name).or_default().push((at_ms, points));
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
            self.pinned.insert(id, at_ms);
            for name in after.owner.iter().map(|owner| &owner.worker).chain(&after.target) {
                self.joins.entry(name.clone()).and_modify(|it| it.overruled_ms = at_ms);
            }
        }
    }
}

/// Returns whether joining workers get their share promptly, as they do with the interval of new clusters.
fn serves_joins(settings: &Settings) -> bool {
    settings.balance_interval_ms <= TICK_MS
}

fn value<T: RecordValue>(record: Option<&Versioned<Record>>) -> Option<&T> {
    T::of(&record?.value)
}

fn is_active(worker: &Worker) -> bool {
    worker.state == WorkerState::Active
}
