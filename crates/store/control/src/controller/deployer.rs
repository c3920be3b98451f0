//! Deploys pending network definitions. `network::deployment` decides each step.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{
    Command, KeyRange, Kind, Name, Network, Partition, Revision, Settings, State,
    internal::deployment::{find, lock_key},
    store::rejection::Reason,
};
use quorate_plan::Strategies;

use super::runner::{Action, ActionCount, Controller, Now, Outcome, Pace, Plan};
use crate::{
    activity::{ControllerName, HoldReason},
    network::deployment::{Step, Waited, conclude, is_active, next_step},
};

const REST_MS: u64 = 50;
/// How long a worker may take to notice a partition that it got during a drain.
const SETTLE_MS: u64 = 1_000;
/// How long a forced deployment waits for workers to stop.
const FORCED_STOP_MS: u64 = 5_000;

/// The controller that drives deployments of running networks.
#[derive(Debug, Default)]
pub(super) struct Deployer {
    /// The networks that have a deployment.
    active: BTreeMap<Name, Seen>,
    /// The switch commands of the last plan, each with its network and the revision at which the
    /// definition was accepted.
    switches: Vec<(Command, Name, Revision)>,
}

/// Revisions, each with the time at which it was first seen.
#[derive(Debug, Default, Clone, Copy)]
struct Seen {
    lock: (Revision, u64),
    partitions: (Revision, u64),
}

impl Controller for Deployer {
    const NAME: ControllerName = ControllerName::Partitioner;
    const PACE: Pace = Pace::OnChange(|_| REST_MS);
    const ASSISTS: bool = true;

    fn label() -> &'static str {
        "deployer"
    }

    fn held(_: &Settings) -> Option<HoldReason> {
        None
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        let since =
            |known: (Revision, u64), at| if known.0 == at { known } else { (at, now.elapsed_ms) };
        let names = state.all::<Network>().map(|(name, _)| name);
        let active = names.filter(|name| is_active(state, name)).map(|name| {
            let known = self.active.get(&name).copied().unwrap_or_default();
            let lock = find(state, lock_key(&name)).map(|it| it.modified).unwrap_or_default();
            let range = KeyRange::in_network(Kind::Partition, &name);
            let partitions =
                state.range(&range).map(|(_, it)| it.modified).max().unwrap_or_default();
            (
                name,
                Seen {
                    lock: since(known.lock, lock),
                    partitions: since(known.partitions, partitions),
                },
            )
        });
        self.active = active.collect();
        !self.active.is_empty()
    }

    fn plan(&mut self, state: &State, strategies: &Strategies, now: Now) -> Plan {
        self.switches.clear();
        let acts = self.active.iter().filter_map(|(name, Seen { lock, partitions })| {
            // Owners from before the order confirm it. A new owner needs time to notice it.
            let has_kept_owners = partitions.0 < lock.0
                && state.all_in::<Partition>(name).all(|(_, it)| it.owner.is_some());
            let waited = Waited {
                is_settled: has_kept_owners || now.elapsed_ms >= partitions.1 + SETTLE_MS,
                is_overdue: now.elapsed_ms >= lock.1 + FORCED_STOP_MS,
            };
            Some(match next_step(state, strategies, name, waited)? {
                Step::Write(command, reason) => act(command, name, reason),
                Step::Switch(command, accepted) => {
                    self.switches.push((command.clone(), name.clone(), accepted));
                    act(
                        command,
                        name,
                        &format!("gets the definition that was accepted at revision {accepted}"),
                    )
                }
            })
        });
        Ok(acts.collect())
    }

    fn learn(&mut self, _: &State, command: &Command, outcome: &Outcome) -> Vec<Action> {
        let Some((_, name, accepted)) = self.switches.iter().find(|(it, ..)| it == command) else {
            return Vec::new();
        };
        match outcome {
            Outcome::Unknown | Outcome::Refused(Reason::StalePlan) => Vec::new(),
            Outcome::Done(_) => vec![act(conclude(name, *accepted, None), name, "is deployed")],
            Outcome::Refused(reason) => {
                let why = format!("the cluster rejected it: {reason:?}");
                vec![act(conclude(name, *accepted, Some(why)), name, "was not deployed")]
            }
        }
    }

    fn due(&self, _: &State, _: Now) -> Option<Duration> {
        (!self.active.is_empty()).then_some(Duration::from_millis(SETTLE_MS / 2))
    }
}

fn act(command: Command, network: &Name, what: &str) -> Action {
    Action {
        command,
        reason: format!("network {network} {what}"),
        tally: ActionCount::Planned(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Entry, Key, Level, Record,
        fixtures::{accept, chain, empty_state, name, put},
        internal::deployment::{DRAIN, Deployment, PendingDefinition, pending_key},
    };

    use super::*;

    #[test]
    fn a_drain_waits_for_new_owners_if_an_owner_was_lost_before_it() {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        accept(&mut state, &Command::ApplyNetwork(chain("n", 3)));
        let wanted = PendingDefinition::new(chain("n", 2).spec, None, false);
        for (key, value) in [
            (pending_key(&name("n")), Deployment::Pending(wanted.into()).encode()),
            (lock_key(&name("n")), DRAIN.into()),
        ] {
            let entry = Entry { value: value.into(), session: None };
            accept(&mut state, &put(Key::entry(key), Record::Entry(entry)));
        }

        let mut deployer = Deployer::default();
        let steps = [0, SETTLE_MS - 1, SETTLE_MS].map(|elapsed_ms| {
            let now = Now { elapsed_ms, unix_ms: 0 };
            deployer.follow(&state, now);
            deployer.plan(&state, &Strategies::builtin(), now).unwrap().len()
        });
        assert_eq!(steps, [0, 0, 1]);
    }
}
