//! Converts the shard sets that are still stored as networks, whether they come from an upgrade or from a backup.
//!
//! No setting pauses it: a conversion moves nothing, except that it repairs merged partitions.

use std::collections::BTreeSet;

use quorate_core::{
    Command, Key, Name, Network, RecordValue as _, Revision, Set, SetCommand, Settings, State,
    internal::shard_set::{self, former},
};
use quorate_plan::Strategies;

use super::{
    changes,
    runner::{Action, ActionCount, Controller, Now, Pace, Plan},
};
use crate::activity::{ControllerName, HoldReason};

const REST_MS: u64 = 250;

/// The controller that proposes each conversion that is due.
#[derive(Debug, Default)]
pub(super) struct Converter {
    /// The last revision that was read.
    seen: Option<Revision>,
    /// The sets whose conversion has not finished. Only a change of a set's or a network's record can add one.
    unfinished: BTreeSet<Name>,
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
        match self.seen.and_then(|seen| changes::since(state, seen)) {
            Some(changes) => {
                for change in changes {
                    let name = change.key.id::<Set>().or_else(|| change.key.id::<Network>());
                    self.unfinished.extend(name);
                }
            }
            None => self.unfinished.extend(shard_set::names(state)),
        }
        self.seen = Some(state.revision());
        self.unfinished.retain(|name| is_unfinished(state, name));

        let due = self.unfinished.iter().filter(|name| former::is_conversion_due(state, name));
        self.due = due.cloned().collect();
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

/// Returns whether a set is still a network, or lacks the partitions of shards that were merged in one.
fn is_unfinished(state: &State, name: &Name) -> bool {
    match state.get(&Key::set(name)).and_then(|record| Set::of(&record.value)) {
        Some(set) => state.partitions_in(name) < set.count,
        None => former::find(state, name).is_some(),
    }
}
