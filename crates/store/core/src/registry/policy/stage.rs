//! The stage of a partition's move, as one enum.
//!
//! A move is stored in the [`Partition`], its [`PartitionFacts`], its holding and the record of its owner. Some of those fields
//! change their meaning from stage to stage, and others outlast their stage. [`MoveStage::of`] interprets them.
//!
//! ```text
//! Idle --> Queued --> Releasing --> AwaitingOwner --> Loading --> Idle
//! ```
//!
//! A move that has nothing to wait for skips `Queued`, and a failed save may return it there. Only a move that has passed the
//! gate has a [`Handoff`]. Any other is `Idle` as soon as its owner has released the partition.

use super::{Handoff, PartitionFacts};
use crate::{
    allocations::holding::is_outdated,
    base::key::PartitionId,
    store::{
        record::{Partition, PartitionState, WorkerState},
        state::State,
    },
};

/// How far a partition has come on its way to its next owner.
///
/// Times are on the state's clock. They are `None` if the stage began at a feature level that did not record them, or if the
/// partition is a tombstone whose release has no deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveStage<'a> {
    /// No move is in progress.
    Idle,
    /// It is to leave its owner, which has not been asked to release it yet.
    Queued {
        /// When it was queued, or last postponed after a failed save.
        since_ms: Option<u64>,
        /// Whether its successor must warm up first.
        warm_up: WarmUp,
    },
    /// Its owner was asked to release it, because it moves or was removed.
    Releasing {
        /// When the release was requested.
        since_ms: Option<u64>,
        /// Its handoff, if it has passed the gate.
        handoff: Option<&'a Handoff>,
    },
    /// It has no owner.
    AwaitingOwner(&'a Handoff),
    /// Its next owner loads it.
    Loading(&'a Handoff),
}

/// The warm-up of a queued move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WarmUp {
    /// The successor has not reported that it is ready.
    Pending,
    /// The successor is ready. The release may still wait for a standby, the partition's group or the gate.
    Finished,
    /// The shard waits for no successor, because its needs have changed and its owner may not keep it.
    Skipped,
}

impl<'a> MoveStage<'a> {
    /// Reads the stage of a partition from its records.
    #[must_use]
    pub fn of(
        state: &State,
        id: &PartitionId,
        partition: &Partition,
        facts: &'a PartitionFacts,
    ) -> Self {
        let (since_ms, handoff) = (facts.moving_ms, facts.handoff_in_progress());
        let queued = |warm_up| Self::Queued { since_ms, warm_up };
        match partition.state {
            PartitionState::Releasing | PartitionState::Deleted => {
                Self::Releasing { since_ms, handoff }
            }
            PartitionState::Unassigned => handoff.map_or(Self::Idle, Self::AwaitingOwner),
            PartitionState::Assigned if is_outdated(state, id) => queued(WarmUp::Skipped),
            PartitionState::Assigned if is_warming_up(state, partition) => {
                queued(if facts.is_warm { WarmUp::Finished } else { WarmUp::Pending })
            }
            PartitionState::Assigned => handoff.map_or(Self::Idle, Self::Loading),
        }
    }

    /// Returns whether the partition is to leave its present owner.
    #[must_use]
    pub fn is_leaving(self) -> bool {
        matches!(self, Self::Queued { .. } | Self::Releasing { .. })
    }
}

/// Returns whether a partition is queued because it has a target or its owner drains. It reads fewer records than
/// [`MoveStage::of`], so it suits a pass over all partitions.
#[must_use]
pub fn is_warming_up(state: &State, partition: &Partition) -> bool {
    let owner = || state.worker(&partition.owner.as_ref()?.worker);
    partition.state == PartitionState::Assigned
        && (partition.target.is_some()
            || owner().is_some_and(|it| it.state == WorkerState::Draining))
}
