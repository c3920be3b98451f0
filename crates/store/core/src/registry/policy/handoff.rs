//! The facts that the scheduler's gate counts: which partitions its own operations have left unserved.

use serde::{Deserialize, Serialize};

use crate::{
    allocations::holding::has_new_needs,
    base::{
        extensible::{Since, extensible},
        key::PartitionId,
        level::WITH_GATE,
        name::Name,
    },
    registry::status::{self, OwnerState},
    store::{record::PartitionState, state::State},
};

/// Why a partition is taken from an owner that serves it, most urgent first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Purpose {
    /// An operator drains its owner.
    Drain,
    /// Its shard set is being resized.
    Split,
    /// The balancer has planned a move.
    #[default]
    Move,
}

impl Since for Purpose {}

extensible! {
    /// An operation that has passed the gate. It lasts from the request to release until some owner serves the partition.
    pub struct Handoff {
        /// Why it was started.
        1 => purpose: Purpose, since WITH_GATE;
        /// The worker that served the partition, or its parent.
        2 => from: Option<Name>, since WITH_GATE;
        /// When the release was requested.
        3 => began_ms: u64, since WITH_GATE;
        /// Whether a save or a load has failed, or an owner has died.
        4 => has_failed: bool, since WITH_GATE;
        /// When the partition was served again.
        5 => ended_ms: Option<u64>, since WITH_GATE;
    }
}

/// Returns whether the feature level records handoffs.
#[must_use]
pub(crate) fn has_gate(state: &State) -> bool {
    state.level() >= WITH_GATE
}

/// Returns whether a partition has an owner that has loaded it, and was not asked to release it.
#[must_use]
pub fn is_served(state: &State, id: &PartitionId) -> bool {
    state.partition(id).is_some_and(|it| it.state == PartitionState::Assigned)
        && status::of_partition(state, id).is_none_or(|it| it.state == OwnerState::Serving)
}

/// Returns whether a planned move or drain of a partition must pass the gate. Between workers that report nothing, the gate
/// would see no outcome, except whether a shard with new needs gets an owner at all.
#[must_use]
pub fn needs_gate(state: &State, id: &PartitionId, target: Option<&Name>) -> bool {
    let partition = state.partition(id).filter(|it| it.state == PartitionState::Assigned);
    let Some(owner) = partition.and_then(|it| it.owner.as_ref()) else { return false };
    let target = target.and_then(|it| state.worker(it)?.session);
    let mut sessions = [owner.session].into_iter().chain(target);

    let is_reported = sessions.any(|it| state.policy(&it).is_some_and(|it| it.loads.is_reported));
    has_gate(state) && (is_reported || has_new_needs(state, id))
}
