//! Enforces the deadlines of the ownership policies: ends warm-ups, evicts owners that do not release, and forgets what no
//! longer matters.
//!
//! Apply checks each step again, against the state's clock. A new leader first gives every owner its whole release
//! deadline, since nobody can release during an outage.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Settings, State,
    internal::{
        link::{LINKS_MAX, LinkCommand, troubled},
        policy::{Motion, PolicyCommand, PolicyStep, due, of_partitions, ownership_options},
        timing::TICK_MS,
    },
};
use quorate_plan::Strategies;

use super::runner::{Action, ActionCount, Controller, Now, Pace, Plan};
use crate::activity::{ControllerName, HoldReason};

/// Maximum number of partitions in one command.
const PARTITIONS_MAX: usize = 1_000;

/// The controller that takes the steps that the policies have made due.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// When this coordinator began to lead, on its monotonic clock.
    leads_since_ms: Option<u64>,
}

impl Controller for Deadlines {
    const NAME: ControllerName = ControllerName::Assigner;
    const PACE: Pace = Pace::Every(|_| TICK_MS);
    const ASSISTS: bool = true;

    fn held(_: &Settings) -> Option<HoldReason> {
        None
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        self.leads_since_ms.get_or_insert(now.elapsed_ms);
        of_partitions(state).next().is_some() || troubled(state).next().is_some()
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let led_ms = now.elapsed_ms - self.leads_since_ms.unwrap_or(now.elapsed_ms);
        let (mut known, mut evicted) = (BTreeMap::new(), BTreeSet::new());
        let (mut advancing, mut acts) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let (mut motion, now_ms) = (Motion::of(state), now.unix_ms.max(state.time_ms()));
        for (id, record) in of_partitions(state) {
            let Some(partition) = state.partition(&id) else { continue };
            let options = || {
                let known = known.entry(id.network.clone());
                known.or_insert_with(|| ownership_options(state, &id.network)).clone()
            };
            let reason = match due(state, (&id, partition, record), options, now_ms) {
                None => continue,
                Some(PolicyStep::CancelMove) => "the target of a warm-up accepts no partitions",
                Some(PolicyStep::Release) if !motion.admit(state, &id, now_ms) => continue,
                Some(PolicyStep::Release) => {
                    "the wait for a warm-up, a standby or its group is over"
                }
                Some(PolicyStep::Forget) => "former owners, crashes and errors are forgotten",
                Some(PolicyStep::Evict(ms)) => {
                    let owner = partition.owner.as_ref().filter(|_| led_ms >= ms);
                    if let Some(owner) = owner.filter(|it| evicted.insert(it.session)) {
                        let reason =
                            format!("worker {} has not released {id} within {ms} ms", owner.worker);
                        acts.push(act(PolicyCommand::Enforce(id), reason));
                    }
                    continue;
                }
            };
            advancing.entry(reason).or_default().push(id);
        }
        for (reason, ids) in advancing {
            acts.extend(
                ids.chunks(batch_size(state))
                    .map(|ids| act(PolicyCommand::Advance(ids.to_vec()), reason.to_owned())),
            );
        }
        acts.extend(forget_links(state, now_ms));
        Ok(acts)
    }
}

fn forget_links(state: &State, now_ms: u64) -> Option<Action> {
    let due = troubled(state).filter(|(_, link)| link.may_forget(now_ms));
    let ids: Vec<_> = due.map(|(id, _)| id).take(LINKS_MAX).collect();
    (!ids.is_empty()).then(|| Action {
        command: Command::Link(LinkCommand::Forget(ids)),
        reason: "past failures of links are forgotten".to_owned(),
        tally: ActionCount::Planned(Vec::new()),
    })
}

/// Returns how many partitions one command may change.
pub(super) fn batch_size(state: &State) -> usize {
    PARTITIONS_MAX.min(usize::try_from(state.settings().command_changes_max).unwrap_or(usize::MAX))
}

pub(super) fn act(command: PolicyCommand, reason: String) -> Action {
    Action { command: Command::Policy(command), reason, tally: ActionCount::Planned(Vec::new()) }
}
