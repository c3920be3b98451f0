//! Grants what pools have to those who wait, fairly, and takes back what is lacking or idle.
//!
//! ```text
//! newest state --> ledger (which pools changed, what ends now) --> shares: plan::allocate (pure)
//!      |                          |                                        |
//!      |                   EndAllocations                GrantAllocations, RevokeAllocations
//!      |
//!      +--------> requirements (which partitions do not have what they require) --> RequireAllocations
//! ```
//!
//! Looks when something has changed or a grant ends; a write that concerns no pool costs it a glance. Apply
//! checks again that all grants are within capacity and limits, so a decision that comes too late grants less
//! and never too much.
//!
//! Where a network's policy names a pool, apply makes one allocation for each partition, of what it needs:
//! this controller tells it for which partitions.
//!
//! What it does not do: try again what apply left out because the owner of a partition may hold no more
//! records, or the pool no more allocations, before something of the pool changes.

mod ledger;
mod requirements;
mod shares;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{
    AllocationId, Command, EndReason, GrantEnd, Name, PartitionId, Revocation, Settings, State,
};
use quorate_plan::Strategies;

use self::{ledger::Ledger, requirements::Requirements, shares::Shares};
use super::runner::{Act, Batch, Controller, Now, Outcome, Pace, Plan, Tally, items};
use crate::activity::{ControllerName, HoldReason};

/// Maximum number of allocations, or partitions, in one command.
const BATCH_MAX: usize = 1_000;
/// How many records change when an allocation ends: it takes what is known of its use with it.
const CHANGES_OF_END: usize = 2;
/// How many records change with what a partition requires: what it had goes, with its load, and another
/// allocation comes.
const CHANGES_OF_REQUIREMENT: usize = 3;
/// Maximum number of pools in one look.
const POOLS_MAX: usize = 100;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Distributor {
    /// None: it has yet to look.
    known: Option<(Ledger, Requirements)>,
    /// How many allocations a command may be about.
    allocations: Batch<BATCH_MAX>,
    /// How many partitions a command about requirements may be about.
    partitions: Batch<BATCH_MAX>,
}

impl Controller for Distributor {
    const NAME: ControllerName = ControllerName::Distributor;
    const PACE: Pace = Pace::OnChange(|settings| settings.distribute_interval_ms);

    fn held(settings: &Settings) -> Option<HoldReason> {
        (settings.distribute_enabled == 0).then_some(HoldReason::Disabled)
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
        let (settings, now_ms) = (state.settings(), time_ms(state, now));
        let batch = self.allocations.size(settings, CHANGES_OF_END);
        let ends = ledger.due(state, now_ms, batch);
        if !ends.is_empty() {
            return Ok(vec![end(ends)]);
        }
        let unmet = requirements.unmet(self.partitions.size(settings, CHANGES_OF_REQUIREMENT));
        let mut acts: Vec<Act> = (!unmet.is_empty()).then(|| require(unmet)).into_iter().collect();
        for pool in ledger.take_dirty(POOLS_MAX) {
            match shares::decide(state, &pool, now_ms) {
                Ok(Shares { grants, grounds, revocations }) => {
                    let grants = grants.chunks(batch);
                    acts.extend(grants.map(|ids| grant(&pool, ids, &grounds)));
                    acts.extend(revocations.chunks(batch).map(|some| revoke(&pool, some)));
                }
                Err(error) => tracing::error!(%error, %pool, "the state is inconsistent"),
            }
        }
        Ok(acts)
    }

    fn learn(&mut self, state: &State, command: &Command, outcome: &Outcome) -> Vec<Act> {
        let Some((ledger, requirements)) = &mut self.known else { return Vec::new() };
        let batch = match command {
            Command::RequireAllocations { .. } => &mut self.partitions,
            _ => &mut self.allocations,
        };
        batch.learn(command, outcome);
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
                ids.first().into_iter().for_each(|id| ledger.look_again(&id.pool));
            }
            (Command::RevokeAllocations { revocations }, _) => {
                revocations.first().into_iter().for_each(|it| ledger.look_again(&it.id.pool));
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

/// The time of the state's clock, which this coordinator's may be behind.
fn time_ms(state: &State, now: Now) -> u64 {
    now.unix_ms.max(state.time_ms())
}

fn end(ends: Vec<GrantEnd>) -> Act {
    let idle = ends.iter().filter(|end| end.why == EndReason::Idle).count();
    let reason = format!("{} revoked and over, {idle} idle", ends.len() - idle);
    Act { command: Command::EndAllocations { ends }, reason, tally: Tally::Changes("ended") }
}

/// Lets apply make what partitions require what it should be.
fn require(partitions: Vec<PartitionId>) -> Act {
    let networks: BTreeSet<&str> = partitions.iter().map(|id| id.network.as_str()).collect();
    let count = partitions.len();
    let reason = format!("requirements of {count} partitions of {}", first_of(&networks));
    let command = Command::RequireAllocations { partitions };
    Act { command, reason, tally: Tally::Changes("required") }
}

fn grant(pool: &Name, ids: &[AllocationId], grounds: &str) -> Act {
    let command = Command::GrantAllocations { ids: ids.to_vec() };
    Act { command, reason: format!("pool {pool}: {grounds}"), tally: Tally::Changes("granted") }
}

fn revoke(pool: &Name, revocations: &[Revocation]) -> Act {
    let tenants: BTreeSet<&str> = revocations.iter().map(|it| it.why.tenant.as_str()).collect();
    let reason = format!("pool {pool}: {} below guarantee", first_of(&tenants));
    let command = Command::RevokeAllocations { revocations: revocations.to_vec() };
    Act { command, reason, tally: Tally::Changes("revoked") }
}

/// The first of some names, and how many others there are.
fn first_of(names: &BTreeSet<&str>) -> String {
    let first = names.first().copied().unwrap_or_default();
    match names.len() {
        0 | 1 => first.to_owned(),
        more => format!("{first} and {} others", more - 1),
    }
}
