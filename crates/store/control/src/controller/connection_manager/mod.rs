//! Retries broken connections, and times out those that no worker reports on.
//!
//! Apply maintains which connections exist and their owners, at the revision that changes them.
//! This controller only tracks elapsed time, which no command carries. Every step names the
//! revision of the status it applies to, so apply skips stale steps. A new leader restarts all
//! timers, so a leader change breaks no connection.

#[cfg(test)]
mod tests;
mod timers;

use std::fmt::Write as _;

use quorate_core::{Command, ConnectionAction, ConnectionStep, Event, Record, Settings, State};
use quorate_plan::Strategies;

use self::timers::Timers;
use super::runner::{Action, ActionCount, Batch, Controller, Now, Outcome, Pace, Plan};
use crate::activity::{ControllerName, HoldReason};

/// Maximum number of steps in one command. One command is sent per interval.
const STEPS_MAX: usize = 2_000;

/// The controller that drives connection retries and timeouts.
#[derive(Debug, Default)]
pub(super) struct ConnectionManager {
    timers: Timers,
    batch: Batch<STEPS_MAX>,
}

impl Controller for ConnectionManager {
    const NAME: ControllerName = ControllerName::ConnectionManager;
    const PACE: Pace = Pace::Every(|settings| settings.connection_interval_ms);

    fn held(settings: &Settings) -> Option<HoldReason> {
        (settings.connections_enabled == 0).then_some(HoldReason::Disabled)
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        if Self::held(state.settings()).is_some() {
            // Time that passes while the controller is disabled does not count.
            self.timers = Timers::default();
            return false;
        }
        self.timers.follow(state, now.elapsed_ms);
        !self.timers.due(now.elapsed_ms, 1).is_empty()
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let steps = self.timers.due(now.elapsed_ms, self.batch.size(state.settings(), 1));
        let (reason, tally) = (reason(&steps), ActionCount::Event(new_states));
        Ok(vec![Action { command: Command::ManageConnections { steps }, reason, tally }])
    }

    fn learn(&mut self, _: &State, command: &Command, outcome: &Outcome) -> Vec<Action> {
        self.batch.learn(command, outcome);
        Vec::new()
    }

    fn waiting(&self) -> usize {
        self.timers.len()
    }
}

/// Returns the connection states that `event` wrote.
fn new_states(event: &Event) -> Vec<&'static str> {
    let statuses =
        event.changes.iter().filter_map(|change| match &change.current.as_ref()?.value {
            Record::ConnectionStatus(status) => Some(status.state.as_str()),
            _ => None,
        });
    statuses.collect()
}

/// Formats the number of steps per action.
fn reason(steps: &[ConnectionStep]) -> String {
    let mut words = String::new();
    for (due, what) in [
        (ConnectionAction::Retry, "back-off is over"),
        (ConnectionAction::TimeOut, "no report in time"),
    ] {
        let count = steps.iter().filter(|step| step.due == due).count();
        if count > 0 {
            let comma = if words.is_empty() { "" } else { ", " };
            write!(words, "{comma}{what}: {count}").expect("a String takes everything");
        }
    }
    words
}
