//! Grants pool resources fairly to waiting requests, and reclaims grants that are idle or must be
//! preempted.
//!
//! ```text
//! newest state --> ledger (which pools changed, what ends now) --> PoolQueue::decide (pure)
//!      |                          |                                        |
//!      |                   EndAllocations                GrantAllocations, RevokeAllocations, Return
//!      |
//!      +--------> requirements (which partitions do not have what they require) --> RequireAllocations
//! ```
//!
//! Reconciles on every change and when a grant expires; a write that affects no pool costs almost
//! nothing. Apply validates capacity and limits again, so a stale decision may grant less but never
//! too much.
//!
//! If a set or network names a pool, apply creates one allocation per partition for the resources it needs. This controller tells
//! apply for which partitions, also when their needs have changed. The scheduler assigns a partition once its allocation is
//! granted. A grant returns to the queue when no worker can take its partition.
//!
//! Limitation: if apply skips a raw request because the partition's owner is at its record limit, it is not retried until a
//! worker, a partition or the pool changes.

mod ledger;
mod requirements;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{
    AllocationId, Command, EndReason, Epoch, GrantEnd, Name, PartitionId, Revocation, Settings,
    State,
    internal::lease::{PoolCommand, awaits_holder},
};
use quorate_plan::{Strategies, internal::PoolDecision};
use quorate_platform::log;

use self::{ledger::Ledger, requirements::Requirements};
use super::runner::{Action, ActionCount, Batch, Controller, Now, Outcome, Pace, Plan, items};
use crate::activity::{ControllerName, HoldReason};

/// Maximum number of allocations, or partitions, in one command.
const BATCH_MAX: usize = 1_000;
/// Number of records that change when an allocation ends: the allocation and its load record. A batch that is too large is halved.
const CHANGES_OF_END: usize = 2;
/// Number of records that change with a partition's requirement: the old allocation and its load
/// record are deleted, and a new allocation is created.
const CHANGES_OF_REQUIREMENT: usize = 3;
/// Maximum number of pools in one reconcile pass.
const POOLS_MAX: usize = 100;

/// After a pass that is quicker than this, the pause is shorter in proportion.
const SLOW_PASS: Duration = Duration::from_millis(50);

/// The controller that grants and reclaims pool resources.
#[derive(Debug, Default)]
pub(super) struct Distributor {
    /// `None` before the first reconcile pass.
    known: Option<(Ledger, Requirements)>,
    /// Batch size for commands on allocations.
    allocations: Batch<BATCH_MAX>,
    /// Batch size, in partitions, for commands on requirements.
    partitions: Batch<BATCH_MAX>,
}

impl Controller for Distributor {
    const NAME: ControllerName = ControllerName::Distributor;
    const PACE: Pace = Pace::OnChange(|settings| settings.distribute_interval_ms);

    fn held(settings: &Settings) -> Option<HoldReason> {
        (settings.distribute_enabled == 0).then_some(HoldReason::Disabled)
    }

    fn rest(state: &State, rest: Duration, planned: Duration) -> Duration {
        // Without pools, the whole pause keeps other writes from waking this controller.
        match state.pools() {
            0 => rest,
            _ => rest.mul_f64(planned.div_duration_f64(SLOW_PASS).min(1.0)),
        }
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        let now_ms = time_ms(state, now);
        let (ledger, requirements) =
            self.known.get_or_insert_with(|| (Ledger::of(state, now_ms), Requirements::of(state)));

        ledger.follow(state, now_ms);
        requirements.follow(state);
        ledger.has_work(state, now_ms) || !requirements.unmet(1).is_empty()
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let Some((ledger, requirements)) = &mut self.known else { return Ok(Vec::new()) };
        let settings = state.settings();
        let now_ms = time_ms(state, now);
        let batch = self.allocations.size(settings, CHANGES_OF_END);

        // Grants end in a pass of their own, so that the next decision sees the freed resources.
        let ends = ledger.due(state, now_ms, batch);
        if !ends.is_empty() {
            let is_overdue =
                |it: &GrantEnd| it.why == EndReason::GraceOver && awaits_holder(state, &it.id);
            let (overdue, ends): (Vec<_>, Vec<_>) = ends.into_iter().partition(is_overdue);
            let evictions = overdue.into_iter().map(|it| enforce(it.id));
            return Ok(evictions.chain((!ends.is_empty()).then(|| end(ends))).collect());
        }

        let unmet = requirements.unmet(self.partitions.size(settings, CHANGES_OF_REQUIREMENT));
        let mut acts: Vec<Action> =
            (!unmet.is_empty()).then(|| require(unmet)).into_iter().collect();

        for pool in ledger.take_dirty(POOLS_MAX) {
            match ledger.decide(state, &pool, now_ms) {
                Ok(PoolDecision {
                    grants, justification, revocations, restored, returned, ..
                }) => {
                    acts.extend(returned.chunks(batch).map(|some| requeue(&pool, some)));
                    let grants = grants.chunks(batch);
                    acts.extend(grants.map(|ids| grant(&pool, ids, &justification)));
                    acts.extend(revocations.chunks(batch).map(|some| revoke(&pool, some)));
                    acts.extend(restored.chunks(batch).map(|some| restore(&pool, some)));
                }
                Err(error) => log::error!(%error, %pool, "the state is inconsistent"),
            }
        }
        Ok(acts)
    }

    fn learn(&mut self, state: &State, command: &Command, outcome: &Outcome) -> Vec<Action> {
        let Some((ledger, requirements)) = &mut self.known else { return Vec::new() };
        let batch = match command {
            Command::RequireAllocations { .. } => &mut self.partitions,
            _ => &mut self.allocations,
        };
        batch.learn(command, outcome);

        // After a failed command, its pool must be decided again.
        match (command, outcome) {
            (Command::RequireAllocations { partitions }, Outcome::Done(_)) => {
                requirements.tried(state, partitions);
            }
            (Command::RequireAllocations { partitions }, Outcome::Refused(_))
                if items(command) == 1 =>
            {
                requirements.refused(partitions);
            }
            (_, Outcome::Done(_)) => {}
            (Command::GrantAllocations { ids }, _) => {
                ids.first().into_iter().for_each(|id| ledger.mark_dirty(&id.pool));
            }
            (Command::RevokeAllocations { revocations }, _) => {
                revocations.first().into_iter().for_each(|it| ledger.mark_dirty(&it.id.pool));
            }
            (Command::Pool(PoolCommand::Restore(grants) | PoolCommand::Return(grants)), _) => {
                grants.first().into_iter().for_each(|(id, _)| ledger.mark_dirty(&id.pool));
            }
            _ => {}
        }
        Vec::new()
    }

    fn due(&self, state: &State, now: Now) -> Option<Duration> {
        let (ledger, _) = self.known.as_ref()?;
        let wait_ms = ledger.next_ms(state)?.saturating_sub(time_ms(state, now));
        Some(Duration::from_millis(wait_ms))
    }
}

/// Returns the later of the local time and the state's clock, since this coordinator's clock may
/// lag.
fn time_ms(state: &State, now: Now) -> u64 {
    now.unix_ms.max(state.time_ms())
}

fn end(ends: Vec<GrantEnd>) -> Action {
    let idle = ends.iter().filter(|end| end.why == EndReason::Idle).count();
    let reason = format!("{} revoked and over, {idle} idle", ends.len() - idle);
    Action {
        command: Command::EndAllocations { ends },
        reason,
        tally: ActionCount::Changes("ended"),
    }
}

fn enforce(id: AllocationId) -> Action {
    let reason = format!("allocation {id} was not released within its grace period");
    Action {
        command: Command::Pool(PoolCommand::Enforce(id)),
        reason,
        tally: ActionCount::Planned(Vec::new()),
    }
}

fn restore(pool: &Name, grants: &[(AllocationId, Epoch)]) -> Action {
    let command = Command::Pool(PoolCommand::Restore(grants.to_vec()));
    let reason = format!("pool {pool}: {} revoked allocations are no longer needed", grants.len());
    Action { command, reason, tally: ActionCount::Planned(Vec::new()) }
}

fn requeue(pool: &Name, grants: &[(AllocationId, Epoch)]) -> Action {
    let command = Command::Pool(PoolCommand::Return(grants.to_vec()));
    let reason = format!("pool {pool}: the partitions of {} grants cannot run", grants.len());
    Action { command, reason, tally: ActionCount::Changes("ended") }
}

/// Builds the command that makes apply update the required allocations of `partitions`.
fn require(partitions: Vec<PartitionId>) -> Action {
    let networks: BTreeSet<&str> = partitions.iter().map(|id| id.network.as_str()).collect();
    let count = partitions.len();
    let reason = format!("requirements of {count} partitions of {}", first_of(&networks));
    let command = Command::RequireAllocations { partitions };
    Action { command, reason, tally: ActionCount::Changes("required") }
}

fn grant(pool: &Name, ids: &[AllocationId], justification: &str) -> Action {
    let command = Command::GrantAllocations { ids: ids.to_vec() };
    Action {
        command,
        reason: format!("pool {pool}: {justification}"),
        tally: ActionCount::Changes("granted"),
    }
}

fn revoke(pool: &Name, revocations: &[Revocation]) -> Action {
    let tenants: BTreeSet<&str> = revocations.iter().map(|it| it.why.tenant.as_str()).collect();
    let reason = format!("pool {pool}: {} below guarantee", first_of(&tenants));
    let command = Command::RevokeAllocations { revocations: revocations.to_vec() };
    Action { command, reason, tally: ActionCount::Changes("revoked") }
}

/// Formats the first name and the number of others.
fn first_of(names: &BTreeSet<&str>) -> String {
    let first = names.first().copied().unwrap_or_default();
    match names.len() {
        0 | 1 => first.to_owned(),
        more => format!("{first} and {} others", more - 1),
    }
}
