//! Describes what the ownership policies do to each partition, for operators.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Name, OwnerState, Partition, PartitionId, PartitionState, Replicas, State, Worker,
    dataflow::definition::OwnershipOptions,
    internal::{
        needs::holding_of,
        policy::{
            PROBATION_CRASHES, PartitionFacts, Purpose, is_served, of_partitions, ownership_options,
        },
        replicas::{self, is_replicated, promotable},
        status,
        timing::{AVOID_MS, MEMORY_MS, PATIENCE_MS, WAIT_MS_MAX},
        unsettled,
    },
};

use super::unowned::{Missing, Unowned};
use crate::cluster::{
    holds::{Cause, Held, Holds},
    moves::{
        gate::Blocked,
        operations::{Operation, Step, may_have_operations, operations},
    },
    view::ClusterView,
};

/// One policy's effect on one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DescribedHold {
    /// The partition.
    pub partition: PartitionId,
    /// The policy's stable name.
    pub policy: &'static str,
    /// The worker that is waited for.
    pub worker: Option<Name>,
    /// When it ends at the latest, on the state's clock.
    pub until_ms: Option<u64>,
    /// What happens, for people.
    pub text: String,
}

/// Describes the holds of the partitions that `wanted` selects, in the order of their ids.
#[must_use]
pub fn describe_holds(
    state: &State,
    now_ms: u64,
    wanted: impl Fn(&PartitionId) -> bool,
) -> Vec<DescribedHold> {
    let (holds, mut options, mut all) = (Holds::of(state, now_ms), BTreeMap::new(), Vec::new());
    let view = may_have_operations(state).then(|| ClusterView::of(state).ok()).flatten();
    let operations = view.map(|it| operations(&it, state, now_ms)).unwrap_or_default();
    let mut options_of = |id: &PartitionId| {
        let known = options.entry(id.network.clone());
        known.or_insert_with(|| ownership_options(state, &id.network)).clone()
    };
    let mut add = |id: &PartitionId, effect: Effect<'_>| {
        all.extend(effect.map(|(policy, worker, until_ms, text)| DescribedHold {
            partition: id.clone(),
            policy,
            worker: worker.cloned(),
            until_ms,
            text,
        }));
    };

    // Of each partition, the hold that decides comes first.
    let records: Vec<_> = of_partitions(state).filter(|(id, _)| wanted(id)).collect();
    for (id, record) in &records {
        add(id, held(&holds, id, record));
        add(id, state.partition(id).and_then(|it| deadline(it, record, &options_of(id))));
    }
    let mut unowned = None;
    for (key, _, partition) in unsettled::<Partition>(state) {
        let Some(id) = key.as_partition().filter(&wanted) else { continue };
        add(&id, revoked(state, &id, partition));
        if partition.state == PartitionState::Unassigned {
            add(&id, missing(unowned.get_or_insert_with(|| Unowned::of(state)), &id));
        }
    }
    for it in operations.iter().filter(|it| wanted(&it.partition)) {
        add(&it.partition, operation(state, it, &options_of(&it.partition)));
    }
    let short = operations.iter().filter(|it| matches!(it.step, Step::Needs(_)));
    let short: BTreeSet<&PartitionId> = short.map(|it| &it.partition).collect();
    for (id, record) in &records {
        add(id, outdated(state, id).filter(|_| !short.contains(id)));
        add(id, unsaved(state, id, record));
        add(id, avoided(state, id, record));
        add(id, without_standbys(&holds, id, record));
        add(id, claim(record));
        add(id, state_loss(record));
    }
    for (id, record) in state.all::<Replicas>().filter(|(id, _)| wanted(id)) {
        let Some(parent) = record.parent else { continue };
        let text = format!("its keys are in {}/{parent} until that has split", id.network);
        add(&id, Some(("resize", None, None, text)));
    }
    all.extend(super::links::describe(state, &holds.links, &wanted).into_values());
    all.sort_by(|a, b| a.partition.cmp(&b.partition));
    all
}

type Effect<'a> = Option<(&'static str, Option<&'a Name>, Option<u64>, String)>;

fn held<'a>(holds: &'a Holds, id: &PartitionId, record: &'a PartitionFacts) -> Effect<'a> {
    let died = format!("{} owners in a row died with it", record.crashes);
    let Some(&Held { cause, until_ms }) = holds.held.get(id) else {
        let worker = holds.probation.get(id);
        let place = worker.map(|it| format!("; it is on probation, alone on worker {it}"));
        let is_described = worker.is_some() || holds.crash_loops.contains_key(id);
        return is_described
            .then(|| ("crash_loop", worker, None, died + &place.unwrap_or_default()));
    };
    let last = record.former.last().map(|it| &it.worker);
    let (policy, worker, text) = match cause {
        Cause::RestartGrace => {
            ("restart_grace", last, format!("it waits for worker {} to restart", last?))
        }
        Cause::CrashLoop => {
            ("crash_loop", None, format!("{died}; it waits for a worker to restart"))
        }
        Cause::MassLoss => {
            ("mass_loss", last, "most of its fleet was lost, and the survivors take no more".into())
        }
        Cause::Outage => ("outage", last, "its former owner may be about to return".into()),
        Cause::Failed => {
            let count = record.failures.count;
            (
                "failed",
                None,
                format!("{count} owners in a row gave it back; it is retried after a pause"),
            )
        }
    };
    Some((policy, worker, Some(until_ms), text))
}

fn missing(unowned: &mut Unowned<'_>, id: &PartitionId) -> Effect<'static> {
    Some(match unowned.missing(id)? {
        Missing::Grant(text) => ("pool", None, None, text),
        Missing::Worker(text) | Missing::Room(text) => ("worker", None, None, text),
    })
}

fn revoked<'a>(state: &State, id: &PartitionId, partition: &'a Partition) -> Effect<'a> {
    let until_ms = holding_of(state, id)?.revoked_until_ms?;
    let owner = &partition.owner.as_ref()?.worker;
    // An owner is evicted only for what it keeps from the pool.
    if state.required_by(id).next().is_none() {
        let text = format!("its network has lost its grants, so worker {owner} must release it");
        return Some(("revoked", Some(owner), None, text));
    }
    let text = format!("its grant is revoked; worker {owner} is evicted unless it releases it");
    Some(("revoked", Some(owner), Some(until_ms), text))
}

fn outdated<'a>(state: &'a State, id: &PartitionId) -> Effect<'a> {
    holding_of(state, id).filter(|holding| holding.is_outdated)?;
    let owner = &state.partition(id)?.owner.as_ref()?.worker;
    let text = format!("its needs have changed, so worker {owner} releases it in its turn");
    Some(("needs", Some(owner), None, text))
}

fn unsaved<'a>(state: &'a State, id: &PartitionId, record: &PartitionFacts) -> Effect<'a> {
    let owner = &state.partition(id)?.owner.as_ref().filter(|_| record.failures.is_unsaved)?.worker;
    let must_split = replicas::of_partition(state, id).is_some_and(|it| it.splits_into.is_some());
    let effect = match record.moving_ms {
        _ if record.must_release => "its removal waits until a save succeeds",
        _ if must_split && record.may_split(state) => "its split is retried after 30 s",
        Some(_) => "its move waits until a save succeeds",
        None => "the balancer leaves it there for 30 s",
    };
    let text = format!("worker {owner} could not save it, so {effect}");
    Some(("unsaved", Some(owner), None, text))
}

/// Describes why a partition that is served does not move to the workers that have failed with it.
fn avoided<'a>(state: &'a State, id: &PartitionId, record: &PartitionFacts) -> Effect<'a> {
    let owner = state.partition(id)?.owner.as_ref().filter(|_| is_served(state, id))?;
    let sessions = record.failures.sessions.iter().filter(|it| **it != owner.session);
    let keys = sessions.filter_map(|it| state.bound_to(*it)).flatten();
    let names: Vec<_> = keys.filter_map(Key::id::<Worker>).map(|it| it.to_string()).collect();

    let text =
        format!("it does not move to the workers that have failed with it: {}", names.join(", "));
    let until_ms = record.failures.last_ms.saturating_add(PATIENCE_MS);
    (!names.is_empty()).then_some(("failed", None, Some(until_ms), text))
}

fn without_standbys(holds: &Holds, id: &PartitionId, record: &PartitionFacts) -> Effect<'static> {
    let until_ms = *holds.without_standbys.get(id)?;
    let count = record.standby_crashes.count;
    let text = format!("{count} standbys in a row died with it, so it gets no new one for now");
    Some(("standby", None, Some(until_ms), text))
}

fn operation<'a>(
    state: &'a State,
    operation: &Operation,
    options: &OwnershipOptions,
) -> Effect<'a> {
    let partition = state.partition(&operation.partition)?;
    let owner = partition.owner.as_ref().map(|it| &it.worker);
    let target = partition.target.as_ref();
    let is_outdated = holding_of(state, &operation.partition).is_some_and(|it| it.is_outdated);
    let what = match (operation.purpose, target) {
        (Purpose::Split, _) => "its split".to_owned(),
        (Purpose::Drain, _) => "its drain".to_owned(),
        (Purpose::Move, Some(target)) => format!("its move to worker {target}"),
        (Purpose::Move, None) if is_outdated => "its release for new needs".to_owned(),
        (Purpose::Move, None) => "its move".to_owned(),
    };
    let status = status::of_partition(state, &operation.partition);
    let is_loading = status.is_some_and(|it| it.state == OwnerState::Loading);
    let in_gate = |worker, step: String| {
        let text = format!("{what} {step}, and has a place in the gate until it is served");
        Some(("handoff", worker, None, text))
    };
    match &operation.step {
        Step::Prepare => preparation(state, operation, partition, options),
        Step::Room => {
            let text = "its worker is drained, and keeps serving it until another has room for it";
            Some(("room", None, None, text.to_owned()))
        }
        Step::Needs(shortage) => {
            let text = format!(
                "it is served with its former needs until the new ones can be met: {shortage}"
            );
            Some(("needs", owner, None, text))
        }
        Step::Group(other) => {
            let text = format!("it moves once {other} of its group is served again");
            Some(("group", None, Some(operation.since_ms.saturating_add(WAIT_MS_MAX)), text))
        }
        Step::Probe => {
            let text = format!(
                "{what} waits at the gate, which admits one partition at a time until one succeeds after the recent failures"
            );
            Some(("gate", target, None, text))
        }
        Step::Gate(Blocked { is_closed: true, by, .. }) => {
            let text = format!(
                "{what} waits at the gate, which is closed until {by} is served or resumed"
            );
            Some(("gate", target, None, text))
        }
        Step::Gate(Blocked { used, width, by, .. }) => {
            let text = format!(
                "{what} waits at the gate behind {by}; unserved by moves and drains: {used}, present limit: {width}"
            );
            Some(("gate", target, None, text))
        }
        Step::Cancel | Step::Release => None,
        Step::Save if is_loading => {
            in_gate(owner, format!("waits for worker {} to finish or give up its load", owner?))
        }
        Step::Save => in_gate(owner, format!("waits for worker {} to save it", owner?)),
        Step::Grant => in_gate(target, "waits for the next owner".to_owned()),
        Step::Load => in_gate(owner, format!("waits for worker {} to load it", owner?)),
    }
}

fn preparation<'a>(
    state: &State,
    operation: &Operation,
    partition: &'a Partition,
    options: &OwnershipOptions,
) -> Effect<'a> {
    let target = partition.target.as_ref();
    let ready = promotable(state, &operation.partition);
    if !is_replicated(state, partition, options) {
        let who = target.map_or("a successor".to_owned(), |name| format!("worker {name}"));
        let until_ms = operation.since_ms.saturating_add(options.warm_up_ms?);
        let text = format!("it moves once {who} is ready");
        return (state.time_ms() < until_ms).then_some(("warm_up", target, Some(until_ms), text));
    }
    let text = match target.filter(|_| operation.purpose == Purpose::Move) {
        Some(it) if !ready.contains(&it) => {
            format!("it moves once worker {it} has caught up as its standby")
        }
        None if ready.is_empty() => "it moves once a standby is ready to take over".to_owned(),
        // It waits after a failed save, which has a description of its own.
        _ => return None,
    };
    Some(("standby", target, None, text))
}

fn deadline<'a>(
    partition: &'a Partition,
    record: &PartitionFacts,
    options: &OwnershipOptions,
) -> Effect<'a> {
    let since_ms = record.moving_ms?;
    let owner = &partition.owner.as_ref()?.worker;
    let is_asked = partition.state == PartitionState::Releasing || record.must_release;
    let deadline_ms = options.release_deadline_ms.filter(|_| is_asked)?;
    let text = format!("worker {owner} is evicted unless it releases it");
    Some(("release_deadline", Some(owner), Some(since_ms.saturating_add(deadline_ms)), text))
}

fn claim(record: &PartitionFacts) -> Effect<'_> {
    if let Some(pinned) = &record.pinned {
        let alone = if record.is_alone { ", which takes no other partition" } else { "" };
        return Some((
            "pin",
            Some(pinned),
            None,
            format!("it is pinned to worker {pinned}{alone}"),
        ));
    }
    let first = record.former.first().filter(|_| record.crashes < PROBATION_CRASHES)?;
    let text =
        format!("it returns to worker {} when that worker is active and has room", first.worker);
    Some(("affinity", Some(&first.worker), Some(first.left_ms.saturating_add(MEMORY_MS)), text))
}

fn state_loss(record: &PartitionFacts) -> Effect<'_> {
    let loss = record.state_loss.as_ref().filter(|loss| !loss.was_loading)?;
    let owner =
        loss.worker.as_ref().map_or("its owner".to_owned(), |name| format!("worker {name}"));
    let text = match loss.cause.as_str() {
        "" => format!("it may have lost unsaved changes, because {owner} died or was cut off"),
        cause => format!("it lost unsaved changes on {owner}: {cause}"),
    };
    Some(("state_lost", loss.worker.as_ref(), Some(loss.at_ms.saturating_add(AVOID_MS)), text))
}
