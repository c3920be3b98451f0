//! Records how the operations that have passed the scheduler's gate begin, fail and end.
//!
//! Invariant: a handoff is in progress only while its partition is not served.

use std::collections::BTreeSet;

use super::{ownership::partition, status::status};
use crate::{
    base::{
        key::{Key, PartitionId},
        level::{WITH_GATE, WITH_NEEDS},
        name::Name,
    },
    registry::{
        policy::{Handoff, Purpose, is_served},
        standbys::Replicas,
        status::OwnerState,
    },
    store::{apply::draft::Draft, record::PartitionState},
};

/// Records that this command has requested a partition's release. One that was not served anyway weighs nothing.
pub(crate) fn begin(draft: &mut Draft<'_>, id: &PartitionId, purpose: Purpose) {
    let state = draft.state();
    if !is_served(state, id) {
        return;
    }

    let owner = state.partition(id).and_then(|partition| partition.owner.as_ref());
    let from = owner.map(|owner| owner.worker.clone());
    let handoff = Handoff { purpose, from, began_ms: state.time_ms(), ..Handoff::default() };
    draft.remember_since(WITH_GATE, id, |facts| facts.handoff = Some(handoff));
}

/// Records the splits that began before the gate existed, so that they keep their places and still complete.
pub(crate) fn adopt_splits(draft: &mut Draft<'_>) {
    let state = draft.state();
    let unsplit = state.all::<Replicas>().filter(|(_, record)| record.splits_into.is_some());
    let sets: BTreeSet<Name> = unsplit.map(|(id, _)| id.network).collect();

    for (id, record) in sets.iter().flat_map(|set| state.all_in::<Replicas>(set)) {
        let is_splitting = match record.splits_into {
            Some(_) => state
                .partition(&id)
                .is_some_and(|partition| partition.state == PartitionState::Releasing),
            None => record.parent.is_none() && !is_served(state, &id),
        };
        if is_splitting {
            let split = Handoff {
                purpose: Purpose::Split,
                from: record.owner.clone(),
                began_ms: state.time_ms(),
                ..Handoff::default()
            };
            draft.remember(&id, |facts| facts.handoff = Some(split));
        }
    }
}

/// Marks a partition's handoff as failed. It continues until some owner serves, which may be the same one.
pub(crate) fn fail(draft: &mut Draft<'_>, id: &PartitionId) {
    update(draft, id, true);
}

/// Forgets the handoff of a partition that has to wait for a pool. It would keep its place in the gate for as long as that lasts.
pub(crate) fn abandon(draft: &mut Draft<'_>, id: &PartitionId) {
    draft.remember_since(WITH_NEEDS, id, |facts| {
        facts.handoff.take_if(|handoff| handoff.ended_ms.is_none());
    });
}

/// Ends a partition's handoff, if it is served now.
pub(crate) fn end_if_served(draft: &mut Draft<'_>, id: &PartitionId) {
    update(draft, id, false);
}

fn update(draft: &mut Draft<'_>, id: &PartitionId, has_failed: bool) {
    let in_progress = draft.state().policy(id).and_then(|facts| facts.handoff_in_progress());
    if in_progress.is_none() {
        return;
    }

    // Read from the draft, since this command may be the one that makes the partition served.
    let found = partition(draft, &Key::partition(id));
    let is_served = found.is_some_and(|partition| partition.state == PartitionState::Assigned)
        && status(draft, id).is_none_or(|status| status.state == OwnerState::Serving);
    let ended_ms = if is_served { Some(draft.state().time_ms()) } else { None };

    draft.remember(id, |facts| {
        if let Some(handoff) = &mut facts.handoff {
            handoff.has_failed |= has_failed;
            handoff.ended_ms = ended_ms;
        }
    });
}
