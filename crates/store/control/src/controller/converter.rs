//! Converts the shard sets that are still stored as networks, whether they come from an upgrade or from a backup. It also adds the
//! shards that a large set did not get when it was created.
//!
//! No setting pauses it: a conversion moves nothing, except that it repairs merged partitions.

use std::{collections::BTreeSet, iter};

use quorate_core::{
    Command, Name, Network, Revision, Set, SetCommand, Settings, State,
    internal::{
        shard_set::{self, CONVERTER_LABEL, SHARDS_PER_REVISION_MAX, former, missing_shards},
        timing::PLAN_MS,
    },
};
use quorate_plan::Strategies;

use super::{
    changes,
    runner::{Action, ActionCount, Controller, Now, Pace, Plan},
};
use crate::activity::{ControllerName, HoldReason};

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
    const PACE: Pace = Pace::OnChange(|_| PLAN_MS);
    const ASSISTS: bool = true;

    fn label() -> &'static str {
        CONVERTER_LABEL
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

    fn plan(&mut self, state: &State, _: &Strategies, _: Now) -> Plan {
        let mut actions = Vec::new();
        for name in self.due.drain(..) {
            let (count, reason) = match missing_shards(state, &name) {
                0 => (1, format!("no worker of the shard set {name} needs it to be a network")),
                missing => (
                    missing.div_ceil(SHARDS_PER_REVISION_MAX),
                    format!("the shard set {name} gets more of its shards"),
                ),
            };
            let command = Command::Set(SetCommand::Convert(name));
            let action = Action { command, reason, tally: ActionCount::Planned(Vec::new()) };
            actions.extend(iter::repeat_n(action, count as usize));
        }
        Ok(actions)
    }
}

/// Returns whether a set is still a network, or lacks shards.
fn is_unfinished(state: &State, name: &Name) -> bool {
    missing_shards(state, name) > 0 || former::find(state, name).is_some()
}
