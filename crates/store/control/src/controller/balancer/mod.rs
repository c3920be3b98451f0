//! Proposes moves to better-suited workers. The scheduler carries them out.
//!
//! ```text
//! every balance_interval_ms: state -> moves (pure) -> MovePartitions { moves, basis }
//! while a worker is owed:    state -> its share (pure) -^
//! ```
//!
//! A plan is computed on one state and rejected if its basis has changed since; it is then
//! recomputed a few times. After a reconcile pass with nothing to do, later passes return early
//! until workers, partitions, connections, links, settings or loads change. Then only the scopes with such a change are planned.
//!
//! Joining workers get no partitions until they are due. Nothing is planned while the scheduler works off a backlog of
//! grants: a plan would place all those partitions again, and take CPU time from their failover.

mod backlog;
mod join;
mod joins;
mod ledger;
mod moves;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use quorate_core::{
    Change, Command, Key, Kind, Revision, Settings, State,
    internal::{
        policy,
        timing::{PLAN_MS, REPORT_MS},
    },
    registry::plan::Basis,
    store::rejection::Reason,
};
use quorate_plan::{Strategies, internal::Joiners};

pub use self::moves::{MovePlan, PlannedMove, plan_now};
use self::{backlog::Backlog, join::Shares, joins::Joins, ledger::Ledgers};
use super::{
    changes,
    runner::{Action, ActionCount, Controller, Now, Outcome, Pace, Plan, held},
    timeline::Timeline,
};
use crate::{
    activity::{ControllerName, HoldReason, MoveCause},
    planner::PLANS_MAX,
};

/// Maximum number of moves retried one by one after a limit rejects the whole batch.
const SINGLE_RETRIES_MAX: usize = 8;

/// The controller that periodically rebalances partitions across workers.
#[derive(Debug, Default)]
pub(super) struct Balancer {
    /// The revision up to which there is nothing to do, however much time passes.
    settled: Option<Revision>,
    /// The digest of the policy records at that revision.
    policies: u64,
    ledgers: Ledgers,
    /// When this coordinator began to lead, on its monotonic clock.
    leads_since_ms: Option<u64>,
    backlog: Backlog,
    shares: Shares,
    /// Whether the timer has fired since the last pass.
    has_ticked: bool,
    /// Whether the present pass balances the cluster. The others give workers their shares.
    is_periodic: bool,
    timeline: Timeline,
    /// The moves of the last plan.
    planned: Vec<PlannedMove>,
}

impl Controller for Balancer {
    const NAME: ControllerName = ControllerName::Balancer;
    const PACE: Pace = Pace::Every(|settings| settings.balance_interval_ms);
    const PLANS_MAX: usize = PLANS_MAX;
    const FOLLOWS_AFTER: Option<Duration> = Some(Duration::from_millis(PLAN_MS));

    fn held(settings: &Settings) -> Option<HoldReason> {
        held(settings, settings.balance_enabled)
    }

    fn reset(mut self, state: &State) -> Self {
        self.timeline.sample(state, state.settings().balance_cooldown_ms);
        Self { timeline: self.timeline, ..Self::default() }
    }

    fn tick(&mut self) {
        self.has_ticked = true;
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        self.is_periodic = std::mem::take(&mut self.has_ticked);
        self.backlog.follow(state, now.elapsed_ms);
        self.shares.follow(state, now.unix_ms, self.is_periodic);
        if !self.is_periodic {
            return self.shares.has_work(state);
        }

        self.leads_since_ms.get_or_insert(now.elapsed_ms);
        self.timeline.sample(state, state.settings().balance_cooldown_ms);
        self.settled = self
            .settled
            .filter(|since| self.policies == policy::digest(state) && is_unchanged(state, *since));
        if self.settled.is_some() {
            self.ledgers.skip(state);
        }
        self.settled = self.settled.map(|_| state.revision());
        self.settled.is_none()
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        if self.backlog.goes_first(state, now.elapsed_ms) {
            return Err(HoldReason::UnderWay);
        }
        if !self.is_periodic {
            return Ok(self.shares.plan(state, now.unix_ms));
        }
        let Joiners { expected, unstable, .. } = &self.shares.joiners;
        let excluded = expected | unstable;
        let is_new = self.leads_since_ms.is_none_or(|it| now.elapsed_ms < it + REPORT_MS);
        let MovePlan { moves, why, basis, uneven, held, is_provisional, .. } =
            moves::plan(&mut self.ledgers, state, &self.timeline, now.unix_ms, &excluded, is_new)?;
        self.settled = (moves.is_empty() && !is_provisional).then(|| state.revision());
        self.policies = policy::digest(state);
        self.shares.correct(state, uneven);
        if let Some(held) = held.filter(|_| moves.is_empty()) {
            return Err(held);
        }
        let planned = (!moves.is_empty()).then(|| act(&moves, basis));
        let with_cause = |act: Action| Action { reason: format!("{}; {why}", act.reason), ..act };
        let acts = planned.map(with_cause).into_iter().collect();
        self.planned = moves;
        Ok(acts)
    }

    fn learn(&mut self, state: &State, command: &Command, outcome: &Outcome) -> Vec<Action> {
        if !self.is_periodic {
            self.shares.learn(command, outcome);
        }
        let planned = std::mem::take(&mut self.planned);
        match outcome {
            Outcome::Refused(reason) if *reason != Reason::StalePlan => {
                let singly = planned.iter().take(SINGLE_RETRIES_MAX).map(|one| {
                    let keys = [Key::partition(&one.0), Key::worker(&one.1)];
                    act(std::slice::from_ref(one), Basis::of(state, keys))
                });
                singly.collect()
            }
            _ => Vec::new(),
        }
    }

    fn due(&self, state: &State, now: Now) -> Option<Duration> {
        self.shares.due(state, now.unix_ms)
    }
}

/// Returns the workers that lack their share, as a new leader would classify them. It reads the history.
#[must_use]
pub fn joiners(state: &State, now_ms: u64) -> Joiners {
    let mut joins = Joins::default();
    joins.follow(state, now_ms, true);
    joins.joiners(state, now_ms)
}

fn act(moves: &[PlannedMove], basis: Basis) -> Action {
    let targets = moves.iter().map(|(id, to, _)| (id.clone(), Some(to.clone()))).collect();
    Action {
        command: Command::MovePartitions { moves: targets, basis },
        reason: reason(moves),
        tally: ActionCount::Planned(moves.iter().map(|(.., cause)| (cause.as_str(), 1)).collect()),
    }
}

/// Formats the number of moves per cause.
fn reason(moves: &[PlannedMove]) -> String {
    let mut counts: BTreeMap<MoveCause, usize> = BTreeMap::new();
    moves.iter().for_each(|(.., cause)| *counts.entry(*cause).or_default() += 1);
    let mut words = String::new();
    for (cause, count) in counts {
        let comma = if words.is_empty() { "" } else { ", " };
        write!(words, "{comma}{cause}: {count}").expect("a String takes everything");
    }
    words
}

/// Returns whether nothing that could move a partition has changed after `since`. Returns false if
/// the history no longer reaches back that far.
fn is_unchanged(state: &State, since: Revision) -> bool {
    let from = since.next();
    if from < state.history().oldest() || state.revision() < since {
        return false;
    }
    let concerns = |change: &Change| {
        matches!(
            change.key.kind,
            Kind::Worker
                | Kind::Partition
                | Kind::Connection
                | Kind::Edge
                | Kind::Link
                | Kind::Setting
                | Kind::Load
                | Kind::Throughput
        ) || changes::is_options(&change.key)
    };
    !state.history().from(from).any(|event| event.changes.iter().any(concerns))
}
