//! Evicts owners that do not release, cancels moves whose target has gone, and forgets what no longer matters.
//!
//! Apply checks each step again, against the state's clock.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, State,
    internal::{
        link::{LINKS_MAX, LinkCommand, troubled},
        policy::{
            PolicyCommand, PolicyStep, due, of_partitions, of_partitions_where, ownership_options,
        },
    },
};

use super::{Action, act, batches};

pub(super) fn exist(state: &State) -> bool {
    of_partitions(state).next().is_some() || troubled(state).next().is_some()
}

/// Returns the commands that are due for a coordinator that has led for `led_ms`.
pub(super) fn enforce(state: &State, now_ms: u64, led_ms: u64, size: usize) -> Vec<Action> {
    let now_ms = now_ms.max(state.time_ms());
    let mut options = BTreeMap::new();
    let mut evicted = BTreeSet::new();
    let mut cancelled = Vec::new();
    let mut forgotten = Vec::new();
    let mut acts = Vec::new();

    for (id, facts) in of_partitions_where(state, |it| it.may_be_due(now_ms)) {
        let Some(partition) = state.partition(&id) else { continue };
        let options = || {
            let known = options.entry(id.network.clone());
            known.or_insert_with(|| ownership_options(state, &id.network)).clone()
        };
        match due(state, (&id, partition, facts), options, now_ms) {
            None | Some(PolicyStep::Release) => {}
            Some(PolicyStep::CancelMove) => cancelled.push(id),
            Some(PolicyStep::Forget) => forgotten.push(id),
            Some(PolicyStep::Evict(ms)) => {
                // A new leader restarts the deadline, since nobody can release during an outage.
                let owner = partition.owner.as_ref().filter(|_| led_ms >= ms);
                if let Some(owner) = owner.filter(|it| evicted.insert(it.session)) {
                    let reason =
                        format!("worker {} has not released {id} within {ms} ms", owner.worker);
                    acts.push(act(Command::Policy(PolicyCommand::Enforce(id)), &reason));
                }
            }
        }
    }
    for (ids, reason) in [
        (cancelled, "the target of a move accepts no partitions"),
        (forgotten, "former owners, crashes and errors are forgotten"),
    ] {
        acts.extend(batches(PolicyCommand::Advance, &ids, size, reason));
    }

    let healed = troubled(state).filter(|(_, link)| link.may_forget(now_ms));
    let links: Vec<_> = healed.map(|(id, _)| id).take(LINKS_MAX).collect();
    if !links.is_empty() {
        let forget = Command::Link(LinkCommand::Forget(links));
        acts.push(act(forget, "past failures of links are forgotten"));
    }
    acts
}
