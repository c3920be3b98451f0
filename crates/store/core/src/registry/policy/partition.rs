//! What the policies remember of a partition, and when they forget it.

use serde::{Deserialize, Serialize};

use super::{
    SUSPECT_CRASHES,
    facts::{Evidence, Failures, StandbyCrashes},
    handoff::{Handoff, Purpose},
    motion,
    stage::MoveStage,
    state_loss::StateLoss,
    timing::{AVOID_MS, MEMORY_MS, PATIENCE_MS, RECOVERY_MS},
};
use crate::{
    base::{
        extensible::Since,
        id::Epoch,
        key::PartitionId,
        level::{WITH_BREAKERS, WITH_POSTPONED_MOVES},
        name::Name,
    },
    registry::status::{self, OwnerState},
    store::{record::Partition, state::State},
};

/// Maximum number of former owners of one partition.
const FORMER_MAX: usize = 4;

/// A worker that stopped, was lost or was drained while it owned a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FormerOwner {
    /// The worker.
    pub worker: Name,
    /// When its ownership ended, on the state's clock.
    pub left_ms: u64,
}

impl Since for Vec<FormerOwner> {}

/// What the policies remember of a partition. Times are on the state's clock. [`MoveStage`] interprets the fields of a move.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionFacts {
    /// Oldest first, which is the order of their claims. Never includes the owner.
    pub former: Vec<FormerOwner>,
    /// Whether the partition is unowned because its last owner stopped or expired unasked.
    pub may_wait: bool,
    /// The worker that an operator has pinned it to.
    pub pinned: Option<Name>,
    /// When its release was requested, or before that, when its warm-up began.
    pub moving_ms: Option<u64>,
    /// How many owners in a row were lost with it, all but the first soon after their grant.
    pub crashes: u32,
    /// When the last of them ended.
    pub crashed_ms: u64,
    /// When it was last granted, if that was after a crash.
    pub granted_ms: Option<u64>,
    /// What else its crashes show.
    pub evidence: Evidence,
    /// The errors that workers have reported for it.
    pub failures: Failures,
    /// Of a member of an anti-affinity group that is in motion: when its present stage began.
    pub moved_ms: Option<u64>,
    /// Whether its warm-up is over, and it only waits for its group or the gate.
    pub is_warm: bool,
    /// Whether its pending move or drain must pass the gate.
    pub is_gated: bool,
    /// Its last operation that has passed the gate.
    pub handoff: Option<Handoff>,
    /// The deaths of its standbys.
    pub standby_crashes: StandbyCrashes,
    /// The last loss of its unsaved state.
    pub state_loss: Option<StateLoss>,
    /// The epoch before its owner's grant, if that worker may still have the state of that epoch in memory.
    pub previous_epoch: Option<Epoch>,
    /// Until its next grant: the drained worker that has released it, and takes it back if no other worker has room after all.
    pub fallback: Option<Name>,
    /// Whether it was removed during this ownership. Its owner must release it, even if its name has returned since.
    pub must_release: bool,
    /// Whether the worker that it is pinned to takes no other partition.
    pub is_alone: bool,
}

impl PartitionFacts {
    /// Returns the handoff that keeps it unserved.
    #[must_use]
    pub fn handoff_in_progress(&self) -> Option<&Handoff> {
        self.handoff.as_ref().filter(|it| it.ended_ms.is_none())
    }

    /// Returns its last former owner, if that worker had state in memory when its session ended. It may only have been cut off.
    #[must_use]
    pub fn keeper(&self) -> Option<&Name> {
        let last = self.former.last()?;
        let loss = self.state_loss.as_ref().filter(|loss| loss.at_ms == last.left_ms)?;
        loss.worker.as_ref().filter(|worker| loss.cause.is_empty() && **worker == last.worker)
    }

    /// Returns when its last handoff has succeeded.
    pub(super) fn completed_ms(&self) -> Option<u64> {
        self.handoff.as_ref().filter(|handoff| !handoff.has_failed)?.ended_ms
    }

    /// Returns whether it is in an operation or in trouble. Former owners, a pin, a successful handoff and a single crash do not
    /// count: after a deployment or a failover, most partitions have those.
    pub(super) fn is_active(&self) -> bool {
        self.moving_ms.or(self.moved_ms).is_some()
            || self.must_release
            || self.handoff.is_some() && self.completed_ms().is_none()
            || self.crashes >= SUSPECT_CRASHES
            || self.failures != Failures::default()
            || self.standby_crashes.count > 0
    }

    /// Returns false if no step can be [`due`](super::due). It reads no other record.
    #[must_use]
    pub fn may_be_due(&self, now_ms: u64) -> bool {
        let is_older = |at_ms: u64, age_ms| now_ms.saturating_sub(at_ms) >= age_ms;
        let ended_ms = self.handoff.as_ref().and_then(|it| it.ended_ms);
        self.moving_ms.or(self.moved_ms).is_some()
            || self.is_warm
            || self.failures != Failures::default()
            || self.crashes > 0 && is_older(self.crashed_ms, RECOVERY_MS)
            || ended_ms.is_some_and(|at_ms| is_older(at_ms, RECOVERY_MS))
            || self.state_loss.as_ref().is_some_and(|loss| is_older(loss.at_ms, AVOID_MS))
            || self.former.iter().any(|it| is_older(it.left_ms, MEMORY_MS))
            || self.standby_crashes.count > 0
                && is_older(self.standby_crashes.crashed_ms, MEMORY_MS)
    }

    /// Records that an owner has gone. A full list keeps its oldest claims.
    pub(crate) fn add_former(&mut self, worker: &Name, left_ms: u64) {
        self.former.retain(|it| it.worker != *worker);
        self.former.truncate(FORMER_MAX - 1);
        self.former.push(FormerOwner { worker: worker.clone(), left_ms });
    }

    /// Records a grant. It settles the claims of that worker and of all later owners.
    pub(crate) fn granted(&mut self, worker: &Name, now_ms: u64) {
        let claim = self.former.iter().position(|it| it.worker == *worker);
        self.former.truncate(claim.unwrap_or(FORMER_MAX));
        (self.may_wait, self.moving_ms, self.failures.is_unsaved) = (false, None, false);
        self.is_gated = false;
        self.fallback = None;
        self.failures.is_task_failing = false;
        self.granted_ms = (self.crashes > 0).then_some(now_ms);
    }

    /// Records that the owner has died, up to `unnoticed_ms` ago. Returns whether that counts against the partition.
    pub(crate) fn crashed(&mut self, (ttl_ms, unnoticed_ms): (u64, u64), now_ms: u64) -> bool {
        let owned_ms = self.granted_ms.map(|at_ms| now_ms.saturating_sub(at_ms));
        // If its last keep-alive was long before the grant, it was dead already.
        let counts = owned_ms.is_none_or(|ms| ms >= unnoticed_ms / 2);
        if counts {
            let is_in_a_row = owned_ms.is_some() && !self.has_survived(ttl_ms, now_ms);
            self.crashes = if is_in_a_row { self.crashes.saturating_add(1) } else { 1 };
        }
        (self.crashed_ms, self.granted_ms) = (now_ms, None);
        counts
    }

    /// Returns whether the owner has lived long enough after the grant to clear the partition of suspicion.
    pub(crate) fn has_survived(&self, ttl_ms: u64, now_ms: u64) -> bool {
        self.granted_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) > RECOVERY_MS + ttl_ms)
    }

    pub(crate) fn forget_crashes(&mut self) {
        (self.crashes, self.crashed_ms, self.granted_ms) = (0, 0, None);
        self.evidence = Evidence::default();
    }

    /// Returns whether its move waits because its owner has just failed to save it.
    pub(crate) fn is_postponed(&self, state: &State, now_ms: u64) -> bool {
        state.level() >= WITH_POSTPONED_MOVES
            && self.failures.is_unsaved
            && self.moving_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < PATIENCE_MS)
    }

    /// Returns whether a split may begin. Below feature level 11, none does while a failed save is remembered.
    #[must_use]
    pub fn may_split(&self, state: &State) -> bool {
        !self.failures.is_unsaved || state.level() >= WITH_POSTPONED_MOVES
    }

    /// Returns whether it is unserved because of a split.
    pub(crate) fn is_splitting(&self) -> bool {
        self.handoff_in_progress().is_some_and(|it| it.purpose == Purpose::Split)
    }

    /// Pins it to a worker that it shares with others, or removes its pin.
    pub(crate) fn pin(&mut self, worker: Option<Name>) {
        self.pinned = worker;
        self.is_alone = false;
    }

    /// Returns the worker that it has to itself.
    pub(super) fn reserved_worker(&self) -> Option<&Name> {
        self.pinned.as_ref().filter(|_| self.is_alone)
    }

    /// Drops the facts that an operator's decision overrides.
    pub(crate) fn overrule(&mut self) {
        (self.former, self.may_wait, self.failures) = (Vec::new(), false, Failures::default());
        self.is_gated = false;
        self.standby_crashes = StandbyCrashes::default();
        self.forget_crashes();
    }

    /// Records that the ownership of a removed partition has ended. If its name has returned, that is a new partition, which
    /// inherits nothing. A pin was set after the return.
    pub(crate) fn end_removal(&mut self) {
        *self = Self { pinned: self.pinned.take(), is_alone: self.is_alone, ..Self::default() };
    }

    /// Returns the record without the facts that no longer matter.
    pub(crate) fn pruned(
        &self,
        state: &State,
        (id, partition): (&PartitionId, &Partition),
        now_ms: u64,
    ) -> Self {
        let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) < MEMORY_MS;
        let mut pruned = self.clone();
        pruned.former.retain(|it| is_recent(it.left_ms));
        pruned.may_wait &= !pruned.former.is_empty();
        let session = partition.owner.as_ref().and_then(|it| state.session(it.session));
        if session.map_or(!is_recent(self.crashed_ms), |it| self.has_survived(it.ttl_ms, now_ms)) {
            pruned.forget_crashes();
        }
        if !MoveStage::of(state, id, partition, self).is_leaving() {
            (pruned.moving_ms, pruned.is_warm) = (None, false);
            pruned.is_gated = false;
        }
        if !is_recent(self.standby_crashes.crashed_ms) {
            pruned.standby_crashes = StandbyCrashes::default();
        }
        pruned.handoff.take_if(|it| it.ended_ms.is_some_and(|at_ms| now_ms >= at_ms + RECOVERY_MS));
        pruned.moved_ms.take_if(|at_ms| {
            now_ms.saturating_sub(*at_ms) >= motion::stage_ms(state, id, partition)
        });
        pruned.state_loss.take_if(|loss| now_ms.saturating_sub(loss.at_ms) >= AVOID_MS);
        if self.failures != Failures::default() {
            let status = status::of_partition(state, id);
            let is_served = status.is_none_or(|it| it.state == OwnerState::Serving);
            if state.level() >= WITH_BREAKERS {
                pruned.failures.prune(is_served, pruned.moving_ms.is_some(), now_ms);
            } else {
                pruned.failures.prune_slowly(is_served, now_ms);
            }
        }
        pruned
    }

    pub(super) fn times(&mut self) -> impl Iterator<Item = &mut u64> {
        let former = self.former.iter_mut().map(|it| &mut it.left_ms);
        let optional = [&mut self.moving_ms, &mut self.granted_ms, &mut self.moved_ms];
        let handoff = self.handoff.iter_mut();
        former
            .chain(handoff.flat_map(|it| it.ended_ms.iter_mut().chain([&mut it.began_ms])))
            .chain(&mut self.standby_crashes.added_ms)
            .chain(self.state_loss.iter_mut().map(|loss| &mut loss.at_ms))
            .chain([&mut self.standby_crashes.crashed_ms])
            .chain(optional.into_iter().flatten())
            .chain([&mut self.failures.last_ms, &mut self.crashed_ms])
    }
}
