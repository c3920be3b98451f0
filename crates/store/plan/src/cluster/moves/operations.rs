//! The one operation of each partition that is on its way, and its next step.
//!
//! The scheduler takes these steps. `partition holds`, `partition explain` and the alerts describe the same values.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Kind, Name, Partition, PartitionId, Replicas, State, WorkerState,
    internal::{
        needs::{has_new_needs, is_outdated},
        policy::{
            Handoff, MoveStage, PartitionFacts, PolicyStep, Purpose, active, due, needs_room,
            ownership_options,
        },
        room::{Room, is_protected},
        unsettled_in, with_unsettled,
    },
};

use super::{
    gate::{Blocked, Gate},
    new_needs::Supply,
};
use crate::cluster::view::{
    ClusterView,
    scopes::{Scope, Scopes},
    selection::Selection,
};

/// A partition's way to its next owner.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Operation {
    /// The partition.
    pub partition: PartitionId,
    /// Why it leaves its owner.
    pub purpose: Purpose,
    /// What happens next.
    pub step: Step,
    /// When it was queued, or after that, when its release was requested. 0 for a split that has not begun.
    pub since_ms: u64,
}

/// The steps of an operation, in order. Those up to `Release` subdivide [`MoveStage::Queued`], in which the owner still serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// It is queued for a move, a drain or new needs. It waits for its target's warm-up, for a standby, or after a failed save.
    Prepare,
    /// It waits until another worker has room for it.
    Room,
    /// It waits until its new needs can be met. The clause says what is short.
    Needs(String),
    /// It waits until this member of its anti-affinity group is served.
    Group(PartitionId),
    /// It waits while one partition at a time shows whether a failure has ended.
    Probe,
    /// It waits for a place.
    Gate(Blocked),
    /// The scheduler cancels it, since it would fail or its target has no room. The balancer plans again later.
    Cancel,
    /// The scheduler asks the owner to release it.
    Release,
    /// The owner saves and releases it.
    Save,
    /// It waits for its next owner.
    Grant,
    /// The next owner loads it.
    Load,
}

/// Returns false if no selected partition has an operation. It needs no view.
#[must_use]
pub fn may_have_operations(state: &State, selection: &Selection) -> bool {
    selection.active(state).any(|(_, facts)| is_in_operation(facts))
        || selection.networks(state).iter().any(|name| may_resize(state, name))
}

/// Returns the scopes that may have an operation. It reads one unsettled partition of each set that has any.
#[must_use]
pub fn scopes_with_operations(state: &State, scopes: &Scopes) -> BTreeSet<Scope> {
    let mut names: Vec<&Name> = Vec::new();
    for (id, _) in active(state).filter(|(_, facts)| is_in_operation(facts)) {
        if names.last() != Some(&&id.network) {
            names.push(&id.network);
        }
    }
    let mut found: BTreeSet<Scope> =
        names.iter().map(|name| scopes.of_network(name).clone()).collect();

    if state.records_of(Kind::Replicas).next().is_some() {
        for name in with_unsettled(state).iter().filter(|name| may_resize(state, name)) {
            found.insert(scopes.of_network(name).clone());
        }
    }
    found
}

fn may_resize(state: &State, set: &Name) -> bool {
    unsettled_in(state, set).next().is_some() && state.all_in::<Replicas>(set).next().is_some()
}

/// Returns the operations of the partitions in a view of `state`, the most urgent and then the oldest first.
#[must_use]
pub fn operations(view: &ClusterView, state: &State, now_ms: u64) -> Vec<Operation> {
    operations_in(&[view], state, now_ms)
}

/// Like [`operations`], for the views of several scopes. No two of the operations count on the same room, or share of a pool.
#[must_use]
pub fn operations_in(views: &[&ClusterView], state: &State, now_ms: u64) -> Vec<Operation> {
    let now_ms = now_ms.max(state.time_ms());
    let mut gate = Gate::of_views(views, state, now_ms);
    let splits = std::mem::take(&mut gate.splits);
    let splitting: BTreeSet<&PartitionId> = splits.iter().collect();
    let mut options = BTreeMap::new();
    let mut room_anywhere = None;
    // With whether each must pass the gate.
    let mut all = Vec::new();

    for (id, facts) in views.iter().flat_map(|view| view.selection.active(state)) {
        if !is_in_operation(facts) || splitting.contains(id) {
            continue;
        }
        let Some(partition) = state.partition(id) else { continue };
        let Some(mut operation) = of_partition(state, id, partition, facts) else { continue };
        let options = || {
            let known = options.entry(id.network.clone());
            known.or_insert_with(|| ownership_options(state, &id.network)).clone()
        };
        if operation.step == Step::Prepare
            && due(state, (id, partition, facts), options, now_ms) == Some(PolicyStep::Release)
        {
            let is_futile = facts.is_gated
                && operation.purpose == Purpose::Move
                && partition.target.as_ref().is_some_and(|it| gate.is_futile(id, it));
            operation.step = if needs_room(state, id, partition) {
                let room = room_anywhere.get_or_insert_with(|| Room::of(state).with_untargeted());
                if room.takers(id, 1).is_empty() { Step::Room } else { Step::Release }
            } else if !is_outdated(state, id) && (is_futile || gate.room().blocks_move(id)) {
                Step::Cancel
            } else {
                Step::Release
            };
        }
        all.push((operation, facts.is_gated));
    }
    for partition in splits {
        let split =
            Operation { partition, purpose: Purpose::Split, step: Step::Release, since_ms: 0 };
        all.push((split, true));
    }

    all.sort_by_key(|(it, _)| (it.purpose, it.since_ms));
    let gated = all.iter().filter(|(it, is_gated)| *is_gated && it.step == Step::Release);
    gate.count_successes(gated.map(|(it, _)| (&it.partition, it.since_ms)));

    let mut supply = None;
    for (operation, is_gated) in all.iter_mut().filter(|(it, _)| it.step == Step::Release) {
        let Operation { partition: id, purpose, since_ms, step } = operation;
        let may_stay = has_new_needs(state, id)
            && state.partition(id).is_some_and(|partition| is_protected(state, partition));
        let mut supply = may_stay.then(|| supply.get_or_insert_with(|| Supply::of(state)));

        if let Some(shortage) = supply.as_mut().and_then(|it| it.shortage(id)) {
            *step = Step::Needs(shortage);
        } else if let Some(other) = gate.motion.awaited(state, id, now_ms) {
            *step = Step::Group(other);
        } else if *is_gated && gate.awaits_probe(id, *purpose) {
            *step = Step::Probe;
        } else if *is_gated && let Err(blocked) = gate.admit(id, *purpose, *since_ms) {
            *step = Step::Gate(blocked);
        } else {
            gate.motion.admit(state, id, now_ms);
            if let Some(supply) = supply {
                supply.claim(id);
            }
        }
    }
    all.into_iter().map(|(operation, _)| operation).collect()
}

fn is_in_operation(facts: &PartitionFacts) -> bool {
    facts.moving_ms.is_some() || facts.handoff_in_progress().is_some()
}

/// Returns a partition's operation as far as its own records tell.
fn of_partition(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
    facts: &PartitionFacts,
) -> Option<Operation> {
    let of_handoff = |step, handoff: &Handoff| (step, handoff.purpose, handoff.began_ms);
    let (step, purpose, since_ms) = match MoveStage::of(state, id, partition, facts) {
        MoveStage::Idle => return None,
        MoveStage::Queued { since_ms, .. } => {
            let owner = state.worker(&partition.owner.as_ref()?.worker)?;
            let drains = owner.state == WorkerState::Draining;
            (Step::Prepare, if drains { Purpose::Drain } else { Purpose::Move }, since_ms?)
        }
        MoveStage::Releasing { handoff, .. } => of_handoff(Step::Save, handoff?),
        MoveStage::AwaitingOwner(handoff) => of_handoff(Step::Grant, handoff),
        MoveStage::Loading(handoff) => of_handoff(Step::Load, handoff),
    };
    Some(Operation { partition: id.clone(), purpose, step, since_ms })
}
