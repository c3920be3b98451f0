//! The scheduler grants partitions, and decides when a planned operation may take one from its owner.
//!
//! ```text
//! proposers                     one operation per partition, in the state
//!
//! drain ------.                 prepare --> gate --> save --> grant --> load --> serving
//! split -------+--- queue -->   \-- the owner --/    \------ a place in the gate ------/
//! balancer ---'                     still serves                ^
//! failover -----------------------------------------------------'
//! ```
//!
//! **Proposers only queue.** The balancer (joins, constraints, detours, load) gives a partition a target, a drain marks its
//! owner, and a resize marks its shards. None of that interrupts a partition, so proposers need not know each other. The
//! balancer has a loop of its own, because its plans can take a second and a failover must not wait for them.
//!
//! **The gate admits** (`plan::cluster::gate`). Fencing keeps two owners apart, but it cannot make the next owner's load
//! succeed: only trying shows that. So a few operations go first, more follow as those end in serving, and one that fails
//! keeps its place. If nothing loads, the first few are all that is lost. A failover, a worker's stop and an operator's move
//! do not wait.
//!
//! **One check finds room** (`core::registry::room`). A drain waits for it, and any other move without it is cancelled.
//!
//! **A pool's grant comes first.** A partition that needs one is unknown here until the distributor has granted it. The
//! partitions of a network with a pool get their owners all together.
//!
//! **One ranking chooses workers** (`plan::cluster::rank`), for owners, standbys and detours.
//!
//! **Every wait ends** at a deadline or in an alert. The durations are in `core::policy::timing`.
//!
//! A pass takes what is due from four pure parts: `grants`, the steps of `plan::cluster::operations`, `deadlines` and
//! `standbys`. They share one view for each scope, which follows the history. A write that concerns no partition costs one read of its event,
//! and operations and holds read only the partitions that are unowned, moving or in trouble (`core::policy::active`).
//!
//! Invariants: operations and gates derive from the state, so a new leader continues them. Only this loop admits, and only
//! once it knows the outcome of its earlier commands, so no place is given twice. In the history and in metrics it is
//! called "assigner".

mod attempt;
mod deadlines;
mod grants;
mod standbys;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_core::{
    Command, Revision, SessionId, Settings, State,
    internal::{
        policy::{self, PolicyCommand, Purpose},
        replicas::ReplicaStep,
        timing::{PASS_MS, PLAN_MS, TICK_MS},
    },
};
use quorate_plan::{
    Strategies,
    cluster::ClusterView,
    internal::{Operation, Step, operations_in, scopes_with_operations, successors},
};
use quorate_replica::store::Overdue;

use self::{grants::Ledger, standbys::Standbys};
use super::runner::{Action, ActionCount, Batch, Controller, Now, Outcome, Pace, Plan};
use crate::activity::{ControllerName, HoldReason};

/// Maximum number of partitions in one command. The writes of clients wait while it is applied, which takes some milliseconds.
pub(super) const PARTITIONS_MAX: usize = 250;

/// Times are on the leader's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// `None` before the first reconcile pass.
    ledger: Option<Ledger>,
    standbys: Standbys,
    grants: Batch<PARTITIONS_MAX>,
    others: Batch<PARTITIONS_MAX>,
    /// The revision and the digest of the policy records that were last followed.
    seen: Option<(Revision, u64)>,
    leads_since_ms: Option<u64>,
    /// When operations are next examined. `None` while nothing changes.
    operations_ms: Option<u64>,
    /// When deadlines are next examined. `None` while there are none.
    deadlines_ms: Option<u64>,
    /// Whether a command has timed out, and may still commit. Commands commit in order, so the next one that does settles it.
    is_in_doubt: bool,
}

impl Controller for Scheduler {
    const NAME: ControllerName = ControllerName::Assigner;
    const PACE: Pace = Pace::OnChange(|_| PASS_MS);

    fn held(_: &Settings) -> Option<HoldReason> {
        None
    }

    /// Other commands are retried at their own pace, and must not delay a failover.
    fn backs_off(command: &Command) -> bool {
        matches!(command, Command::AssignPartitions { .. })
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        self.leads_since_ms.get_or_insert(now.elapsed_ms);
        let ledger = self.ledger.get_or_insert_with(|| Ledger::of(state));
        ledger.follow(state);
        let has_grants = ledger.has_work(state, now.unix_ms);

        let digest = policy::digest(state);
        let before = self.seen.replace((state.revision(), digest));
        let has_events = self.standbys.follow(state, ledger.views.scopes(), before.map(|it| it.0));
        if has_events || before.is_some_and(|it| it.1 != digest) {
            self.operations_ms = Some(now.elapsed_ms);
            self.deadlines_ms.get_or_insert(now.elapsed_ms.next_multiple_of(TICK_MS));
            self.standbys.wake(now);
        }
        has_grants || self.next_ms().is_some_and(|at_ms| at_ms <= now.elapsed_ms)
    }

    fn check_sessions(
        &mut self,
        state: &State,
        now: Now,
        overdue: impl FnOnce(Vec<SessionId>) -> Overdue,
    ) {
        if let Some(ledger) = &mut self.ledger {
            ledger.check_sessions(state, now.unix_ms, overdue);
        }
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let Some(ledger) = &mut self.ledger else { return Ok(Vec::new()) };
        let size = self.others.size(state.settings(), 1);
        let is_due = |at_ms: &mut u64| *at_ms <= now.elapsed_ms;

        // Apply skips grants that are no longer valid.
        let grant = |grants: &[_]| Action {
            command: Command::AssignPartitions { grants: grants.to_vec() },
            reason: String::new(),
            tally: ActionCount::Changes("granted"),
        };
        let grants = ledger.grants(state, now.unix_ms);
        let batches = grants::batches(state, &grants, self.grants.size(state.settings(), 1));
        let mut acts: Vec<_> = batches.into_iter().map(grant).collect();

        if self.deadlines_ms.take_if(is_due).is_some() && deadlines::exist(state) {
            let led_ms = now.elapsed_ms - self.leads_since_ms.unwrap_or(now.elapsed_ms);
            acts.extend(deadlines::enforce(state, now.unix_ms, led_ms, size));
            self.deadlines_ms = Some(now.elapsed_ms + TICK_MS);
            self.operations_ms = Some(now.elapsed_ms);
        }

        if self.operations_ms.take_if(is_due).is_some()
            && let scopes = scopes_with_operations(state, ledger.views.scopes())
            && !scopes.is_empty()
        {
            if self.is_in_doubt {
                let barrier = Command::Policy(PolicyCommand::Advance(Vec::new()));
                acts.push(act(barrier, "an earlier command has timed out"));
            } else {
                let views = ledger.views.current(state, &scopes).into_iter();
                let mut views: Vec<&mut ClusterView> = views.map(|(_, view)| view).collect();
                let readers: Vec<&ClusterView> = views.iter().map(|view| &**view).collect();
                let operations = operations_in(&readers, state, now.unix_ms);
                // A shard that kills its owners can split only before its next grant.
                acts.splice(..0, splits(&operations, size));
                acts.extend(moves(&mut views, state, &operations, now, size));
            }
            self.operations_ms = (!acts.is_empty()).then_some(now.elapsed_ms + PLAN_MS);
        }

        // Partitions without an owner come before standbys.
        if grants.is_empty() || self.standbys.is_overdue(now) {
            acts.extend(self.standbys.plan(&mut ledger.views, state, now, size));
        }
        Ok(acts)
    }

    fn learn(&mut self, _: &State, command: &Command, outcome: &Outcome) -> Vec<Action> {
        match command {
            Command::AssignPartitions { .. } => self.grants.learn(command, outcome),
            _ => self.others.learn(command, outcome),
        }

        match outcome {
            Outcome::Done(_) => self.is_in_doubt = false,
            Outcome::Unknown => self.is_in_doubt = true,
            Outcome::Refused(_) => {}
        }
        Vec::new()
    }

    fn due(&self, _: &State, now: Now) -> Option<Duration> {
        let held_ms =
            self.ledger.as_ref()?.held_until_ms().map(|it| it.saturating_sub(now.unix_ms));
        let next_ms = self.next_ms().map(|it| it.saturating_sub(now.elapsed_ms));
        // A keep-alive changes no state, so nothing else would start a pass.
        let silent_ms = self.ledger.as_ref()?.awaits_keep_alive().then_some(PLAN_MS);
        held_ms.into_iter().chain(next_ms).chain(silent_ms).min().map(Duration::from_millis)
    }
}

impl Scheduler {
    fn next_ms(&self) -> Option<u64> {
        [self.operations_ms, self.deadlines_ms, self.standbys.next_ms()].into_iter().flatten().min()
    }
}

fn splits(operations: &[Operation], size: usize) -> Vec<Action> {
    let due =
        operations.iter().filter(|it| it.purpose == Purpose::Split && it.step == Step::Release);
    let steps: Vec<_> = due.map(|it| (it.partition.clone(), ReplicaStep::Split)).collect();
    batches(PolicyCommand::Replicate, &steps, size, "a shard splits")
}

fn moves(
    views: &mut [&mut ClusterView],
    state: &State,
    operations: &[Operation],
    now: Now,
    size: usize,
) -> Vec<Action> {
    let at = |step: Step| -> Vec<_> {
        let due = operations.iter().filter(|it| it.purpose != Purpose::Split && it.step == step);
        due.map(|it| it.partition.clone()).collect()
    };

    let reason = "a planned move begins";
    let admitted = successors(views, state, at(Step::Release), now.unix_ms);
    let mut acts = batches(PolicyCommand::Admit, &admitted, size, reason);

    let reason = "a move is cancelled, since earlier ones have failed or its target has no room";
    acts.extend(batches(PolicyCommand::Cancel, &at(Step::Cancel), size, reason));
    acts
}

fn batches<T: Clone>(
    command: fn(Vec<T>) -> PolicyCommand,
    items: &[T],
    size: usize,
    reason: &str,
) -> Vec<Action> {
    items.chunks(size).map(|it| act(Command::Policy(command(it.to_vec())), reason)).collect()
}

fn act(command: Command, reason: &str) -> Action {
    Action { command, reason: reason.to_owned(), tally: ActionCount::Planned(Vec::new()) }
}
