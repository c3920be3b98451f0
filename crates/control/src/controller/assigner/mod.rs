//! Grants unassigned partitions to workers that accept them, unless an ownership policy holds them back.
//!
//! Reconciles on every change. Writes that affect neither workers nor partitions cost almost
//! nothing.

mod ledger;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_core::{Command, Settings, State, internal::timing::PASS_MS};
use quorate_plan::Strategies;

use self::ledger::Ledger;
use super::runner::{Action, ActionCount, Batch, Controller, Now, Outcome, Pace, Plan};
use crate::activity::{ControllerName, HoldReason};

/// Maximum number of grants in one command.
const GRANTS_MAX: usize = 1_000;

/// The controller that grants unassigned partitions.
#[derive(Debug, Default)]
pub(super) struct Assigner {
    /// `None` before the first reconcile pass.
    ledger: Option<Ledger>,
    batch: Batch<GRANTS_MAX>,
}

impl Controller for Assigner {
    const NAME: ControllerName = ControllerName::Assigner;
    const PACE: Pace = Pace::OnChange(|_| PASS_MS);

    fn held(_: &Settings) -> Option<HoldReason> {
        None
    }

    fn follow(&mut self, state: &State, _: Now) -> bool {
        let ledger = self.ledger.get_or_insert_with(|| Ledger::of(state));
        ledger.follow(state);
        ledger.has_work()
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let grants =
            self.ledger.as_mut().map(|it| it.grants(state, now.unix_ms)).unwrap_or_default();
        // Apply skips grants that are no longer valid.
        let act = |grants: &[_]| Action {
            command: Command::AssignPartitions { grants: grants.to_vec() },
            reason: String::new(),
            tally: ActionCount::Changes("granted"),
        };
        Ok(grants.chunks(self.batch.size(state.settings(), 1)).map(act).collect())
    }

    fn learn(&mut self, _: &State, command: &Command, outcome: &Outcome) -> Vec<Action> {
        self.batch.learn(command, outcome);
        Vec::new()
    }

    fn due(&self, _: &State, now: Now) -> Option<Duration> {
        let until_ms = self.ledger.as_ref()?.held_until_ms()?;
        Some(Duration::from_millis(until_ms.saturating_sub(now.unix_ms)))
    }
}
