//! The reasons of a partition that is on its way: the next step of its move, drain or split.

use quorate_core::{
    OwnerState, Partition, PartitionId, PartitionState, State,
    internal::{
        needs::holding_of,
        policy::{Purpose, is_warming_up, of_partition, ownership_options},
        replicas::{self, is_replicated, promotable},
        status,
        timing::WAIT_MS_MAX,
    },
};

use super::{Reason, ReasonCause};
use crate::cluster::moves::{
    gate::Blocked,
    operations::{Operation, Step},
};

/// Returns what a partition waits for on its way, the decisive reason first. Empty if it is not to leave its owner.
pub(super) fn waits(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
    operation: Option<&Operation>,
) -> Vec<Reason> {
    let mut waits = Vec::from_iter(revoked(state, id, partition));
    waits.extend(operation.and_then(|operation| step(state, operation, partition)));
    if !operation.is_some_and(|operation| matches!(operation.step, Step::Needs(_))) {
        waits.extend(outdated(state, id, partition));
    }

    let is_leaving = is_warming_up(state, partition)
        || matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted);
    if is_leaving {
        waits.extend(unsaved(state, id));
        waits.extend(
            departure(partition).map(|text| {
                Reason::new(ReasonCause::Moving, text).about(partition.target.as_ref())
            }),
        );
    }
    waits
}

/// Describes what a failed save means for a partition.
pub(crate) fn unsaved(state: &State, id: &PartitionId) -> Option<Reason> {
    let facts = of_partition(state, id).filter(|facts| facts.failures.is_unsaved)?;
    let owner = &state.partition(id)?.owner.as_ref()?.worker;
    let must_split = replicas::of_partition(state, id).is_some_and(|it| it.splits_into.is_some());
    let effect = match facts.moving_ms {
        _ if facts.must_release => "its removal waits until a save succeeds",
        _ if must_split && facts.may_split(state) => "its split is retried after 30 s",
        Some(_) => "its move waits until a save succeeds",
        None => "the balancer leaves it there for 30 s",
    };
    let text = format!("worker {owner} could not save it, so {effect}");
    Some(Reason::new(ReasonCause::Unsaved, text).about(owner))
}

/// Says where a partition goes, and who still has it.
fn departure(partition: &Partition) -> Option<String> {
    let owner = &partition.owner.as_ref()?.worker;
    let goal = match (partition.state, &partition.target) {
        (PartitionState::Deleted, _) => "it was removed".to_owned(),
        (_, Some(target)) => format!("it is moving to worker {target}"),
        (_, None) => "it is moving to another worker".to_owned(),
    };
    Some(match partition.state {
        PartitionState::Assigned => {
            format!("{goal}, and worker {owner} serves it until it is asked to release it")
        }
        _ => format!("{goal}, and waits for worker {owner} to save and release it"),
    })
}

fn revoked(state: &State, id: &PartitionId, partition: &Partition) -> Option<Reason> {
    let until_ms = holding_of(state, id)?.revoked_until_ms?;
    let owner = &partition.owner.as_ref()?.worker;
    // An owner is evicted only for what it keeps from the pool.
    if state.required_by(id).next().is_none() {
        let text = format!("its network has lost its grants, so worker {owner} must release it");
        return Some(Reason::new(ReasonCause::Revoked, text).about(owner));
    }
    let text = format!("its grant is revoked; worker {owner} is evicted unless it releases it");
    Some(Reason::new(ReasonCause::Revoked, text).about(owner).until(until_ms))
}

fn outdated(state: &State, id: &PartitionId, partition: &Partition) -> Option<Reason> {
    holding_of(state, id).filter(|holding| holding.is_outdated)?;
    let owner = &partition.owner.as_ref()?.worker;
    let text = format!("its needs have changed, so worker {owner} releases it in its turn");
    Some(Reason::new(ReasonCause::Needs, text).about(owner))
}

/// Describes the next step of an operation. `None` if the scheduler takes it immediately.
fn step(state: &State, operation: &Operation, partition: &Partition) -> Option<Reason> {
    let id = &operation.partition;
    let owner = partition.owner.as_ref().map(|owner| &owner.worker);
    let target = partition.target.as_ref();
    let is_outdated = holding_of(state, id).is_some_and(|holding| holding.is_outdated);
    let what = match (operation.purpose, target) {
        (Purpose::Split, _) => "its split".to_owned(),
        (Purpose::Drain, _) => "its drain".to_owned(),
        (Purpose::Move, Some(target)) => format!("its move to worker {target}"),
        (Purpose::Move, None) if is_outdated => "its release for new needs".to_owned(),
        (Purpose::Move, None) => "its move".to_owned(),
    };
    let is_loading =
        status::of_partition(state, id).is_some_and(|status| status.state == OwnerState::Loading);
    let in_gate = |step: String| {
        let text = format!("{what} {step}, and has a place in the gate until it is served");
        Reason::new(ReasonCause::Handoff, text)
    };

    Some(match &operation.step {
        Step::Prepare => preparation(state, operation, partition)?,
        Step::Room => {
            let text = "its worker is drained, and keeps serving it until another has room for it";
            Reason::new(ReasonCause::Room, text)
        }
        Step::Needs(shortage) => {
            let text = format!(
                "it is served with its former needs until the new ones can be met: {shortage}"
            );
            Reason::new(ReasonCause::Needs, text).about(owner)
        }
        Step::Group(other) => {
            let text = format!("it moves once {other} of its group is served again");
            let until_ms = operation.since_ms.saturating_add(WAIT_MS_MAX);
            Reason::new(ReasonCause::Group, text).until(until_ms)
        }
        Step::Probe => {
            let text = format!(
                "{what} waits at the gate, which admits one partition at a time until one succeeds after the recent failures"
            );
            Reason::new(ReasonCause::Gate, text).about(target)
        }
        Step::Gate(Blocked { is_closed: true, by, .. }) => {
            let text = format!(
                "{what} waits at the gate, which is closed until {by} is served or resumed"
            );
            Reason::new(ReasonCause::GateClosed, text).about(target)
        }
        Step::Gate(Blocked { used, width, by, .. }) => {
            let text = format!(
                "{what} waits at the gate behind {by}; unserved by moves and drains: {used}, present limit: {width}"
            );
            Reason::new(ReasonCause::Gate, text).about(target)
        }
        Step::Cancel | Step::Release => return None,
        Step::Save if is_loading => {
            in_gate(format!("waits for worker {} to finish or give up its load", owner?))
                .about(owner)
        }
        Step::Save if operation.purpose != Purpose::Split && target.is_some() => {
            Reason::new(ReasonCause::Handoff, departure(partition)?).about(owner)
        }
        Step::Save => in_gate(format!("waits for worker {} to save it", owner?)).about(owner),
        Step::Grant => in_gate("waits for the next owner".to_owned()).about(target),
        Step::Load => in_gate(format!("waits for worker {} to load it", owner?)).about(owner),
    })
}

fn preparation(state: &State, operation: &Operation, partition: &Partition) -> Option<Reason> {
    let options = ownership_options(state, &operation.partition.network);
    let target = partition.target.as_ref();
    if !is_replicated(state, partition, &options) {
        let who = target.map_or("a successor".to_owned(), |name| format!("worker {name}"));
        let until_ms = operation.since_ms.saturating_add(options.warm_up_ms?);
        let reason = Reason::new(ReasonCause::WarmUp, format!("it moves once {who} is ready"));
        return (state.time_ms() < until_ms).then(|| reason.about(target).until(until_ms));
    }

    let ready = promotable(state, &operation.partition);
    let text = match target.filter(|_| operation.purpose == Purpose::Move) {
        Some(name) if !ready.contains(&name) => {
            format!("it moves once worker {name} has caught up as its standby")
        }
        None if ready.is_empty() => "it moves once a standby is ready to take over".to_owned(),
        // It waits after a failed save, which has a reason of its own.
        _ => return None,
    };
    Some(Reason::new(ReasonCause::Standby, text).about(target))
}
