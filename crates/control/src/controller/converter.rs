//! Converts the shard sets that are still stored as networks, whether they come from an upgrade or from a backup.
//!
//! No setting pauses it: a conversion moves nothing, except that it repairs merged partitions.

use quorate_core::{
    Command, Name, SetCommand, Settings, State,
    internal::shard_set::{self, former},
};
use quorate_plan::Strategies;

use super::runner::{Action, ActionCount, Controller, Now, Pace, Plan};
use crate::activity::{ControllerName, HoldReason};

const REST_MS: u64 = 250;

/// The controller that proposes each conversion that is due.
#[derive(Debug, Default)]
pub(super) struct Converter {
    due: Vec<Name>,
}

impl Controller for Converter {
    const NAME: ControllerName = ControllerName::Janitor;
    const PACE: Pace = Pace::OnChange(|_| REST_MS);
    const ASSISTS: bool = true;

    fn label() -> &'static str {
        "converter"
    }

    fn held(_: &Settings) -> Option<HoldReason> {
        None
    }

    fn follow(&mut self, state: &State, _: Now) -> bool {
        self.due = shard_set::names(state);
        self.due.retain(|name| former::is_conversion_due(state, name));
        !self.due.is_empty()
    }

    fn plan(&mut self, _: &State, _: &Strategies, _: Now) -> Plan {
        let convert = |name: Name| Action {
            reason: format!("no worker of the shard set {name} needs it to be a network"),
            command: Command::Set(SetCommand::Convert(name)),
            tally: ActionCount::Planned(Vec::new()),
        };
        Ok(self.due.drain(..).map(convert).collect())
    }
}
