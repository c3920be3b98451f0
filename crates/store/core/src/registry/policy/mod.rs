//! What the ownership policies remember: former owners, crashes, failures, pins and cordons.
//!
//! Apply records the facts, and the leader derives its holds from them. The records are of the internal kind
//! [`Kind::Policy`], so they take no revision and appear in no watch.
//! [`MoveStage`] combines them with the other records of a partition to say how far its move has come.
//!
//! Invariants: a partition has at most one record, of bounded size, which is deleted with it; so have a worker, a
//! session and a connection. A name that never returns is forgotten after an hour, unless an operator has pinned or cordoned it.

mod breaker;
mod facts;
mod handoff;
mod index;
mod motion;
mod partition;
mod record;
mod share;
mod snapshot;
mod stage;
mod state_loss;
pub mod timing;

use serde::{Deserialize, Serialize};

pub(crate) use self::record::{
    BreakerOf, Cordon, DeletedSet, LostPools, NextPartition, PolicyId, Subject, WorkerName,
    WorkerUnits,
};
pub use self::{
    breaker::{Breaker, breaker},
    facts::{FAILED_SESSIONS_MAX, Lifetime, Standing},
    handoff::{Handoff, Purpose, is_served, needs_gate},
    index::{active, active_in, alone, completed_in, departures_in, reserved_for},
    motion::Motion,
    partition::PartitionFacts,
    record::PolicyRecord,
    share::{Share, Suspect, is_owed, plans_shares, serves_any, share_of, suspects},
    snapshot::{PolicySnapshot, PolicySubject},
    stage::{MoveStage, WarmUp, is_warming_up},
    state_loss::{Continuity, StateLoss, continuity},
};
pub(crate) use self::{
    handoff::has_gate,
    index::{PolicyIndex, claimed_by},
};
use crate::{
    allocations::holding::is_outdated,
    base::{
        id::SessionId,
        key::{Key, Kind, PartitionId},
        level::WITH_ROOM,
        name::Name,
    },
    registry::{
        options::OwnershipOptions,
        set::ShardSetOptions,
        standbys::{ReplicaStep, is_replicated, may_hand_over},
        status::{Abilities, Report},
    },
    sessions::apply::eviction::is_evicted,
    store::{
        kind::RecordValue as _,
        record::{Partition, Session, Worker, WorkerState},
        state::State,
    },
};

/// From this number of crashes, a partition is kept apart from other suspects.
pub const SUSPECT_CRASHES: u32 = 2;
/// From this number of crashes, a partition is more than a suspect.
pub const PROBATION_CRASHES: u32 = 3;
/// The label of a worker that reports when it has warmed up. All others count as always ready.
pub const WARM_UP_LABEL: (&str, &str) = ("quorate.warm-up", "1");

/// The payload of [`Command::Policy`](crate::Command::Policy).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    /// Drains a worker by force, now and whenever it registers.
    Cordon(Name),
    /// Ends a cordon, and its drain.
    Uncordon(Name),
    /// Moves partitions to a worker and pins them there. `None` pins each to its owner.
    Pin(Vec<PartitionId>, Option<Name>),
    /// Removes the pins of partitions.
    Unpin(Vec<PartitionId>),
    /// Ends the holds of partitions, and forgets their crashes, lost state, former owners and places in the gate.
    Resume(Vec<PartitionId>),
    /// The worker of this session has warmed up for a partition.
    Ready(PartitionId, SessionId),
    /// Applies what is [`due`] for these partitions, except evictions and releases that must pass the gate.
    Advance(Vec<PartitionId>),
    /// Evicts a partition's owner, if that is [`due`].
    Enforce(PartitionId),
    /// Adds to what this session's worker can do.
    Declare(SessionId, Abilities),
    /// What this session has to say about partitions.
    Report(SessionId, Vec<(PartitionId, Report)>),
    /// Drains a worker that is about to stop. Unlike after other drains, its partitions get their restart grace.
    Stop {
        /// The worker.
        worker: Name,
        /// Its session.
        session: SessionId,
        /// Whether it can wait for its successors to warm up.
        warms_up: bool,
    },
    /// Ends a session whose holder is known to have died. That counts as a crash, like an expiry.
    Crashed(SessionId),
    /// Changes the copies of partitions.
    Replicate(Vec<(PartitionId, ReplicaStep)>),
    /// Grows a shard set to this count.
    Resize(Name, u32),
    /// Requests the releases that are [`due`] for these partitions. The scheduler has given them places in the gate, and
    /// names the ready standby that takes over, if there is a choice, or the worker that has room if the partition [`needs_room`].
    Admit(Vec<(PartitionId, Option<Name>)>),
    /// Cancels the optional moves of these partitions, if they still wait for the gate or their targets have no room.
    Cancel(Vec<PartitionId>),
    /// Changes some options of a shard set.
    Configure(Name, ShardSetOptions),
    /// Records that these workers have their share, if they still hold these sessions. Their failures are forgotten.
    Settle(Vec<(Name, SessionId)>),
    /// Drains a worker, which keeps each partition until another worker has room for it.
    DrainServing(Name),
    /// Like `Crashed`, if the session has declared this file lock. The sender has found the lock free.
    Died(SessionId, String),
    /// Like `Cordon`, with the drain of `DrainServing`.
    CordonServing(Name),
    /// Pins a partition to a worker, which then takes no other. The leader moves the others away when there is room for them.
    PinAlone(PartitionId, Name),
    /// Drains workers together, so that no partition moves from one of them to another. Skips those that are down.
    DrainAll(Vec<Name>, Drain),
}

/// How [`PolicyCommand::DrainAll`] drains its workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Drain {
    /// Each keeps a partition until another worker has room for it.
    Serving,
    /// They release their partitions even if no other worker has room.
    Forced,
    /// They accept partitions again.
    Ended,
}

/// A step that a partition's policies have made due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyStep {
    /// The target of a warm-up no longer accepts partitions.
    CancelMove,
    /// A warm-up is over, or a standby is ready. The release must still wait for the [`Motion`] of its group.
    Release,
    /// The owner has missed the release deadline of this many milliseconds.
    Evict(u64),
    /// The record holds facts that no longer matter.
    Forget,
}

/// Returns the step that is due for a partition. `options` yields those of its network.
#[must_use]
pub fn due(
    state: &State,
    (id, partition, record): (&PartitionId, &Partition, &PartitionFacts),
    options: impl FnOnce() -> OwnershipOptions,
    now_ms: u64,
) -> Option<PolicyStep> {
    let waited_ms = |since_ms| now_ms.saturating_sub(since_ms);
    let step = match MoveStage::of(state, id, partition, record) {
        MoveStage::Releasing { since_ms: Some(since_ms), .. } => {
            let can_evict =
                partition.owner.as_ref().is_some_and(|it| !is_evicted(state, it.session));
            let deadline_ms = options().release_deadline_ms.filter(|_| can_evict);
            deadline_ms.filter(|ms| waited_ms(since_ms) >= *ms).map(PolicyStep::Evict)
        }
        MoveStage::Queued { since_ms: Some(since_ms), warm_up } => {
            let options = options();
            let target = partition.target.as_ref().map(|name| state.worker(name));
            let target = target.map(|it| it.filter(|it| it.state == WorkerState::Active));
            match (warm_up, target) {
                (WarmUp::Pending | WarmUp::Finished, Some(None)) => Some(PolicyStep::CancelMove),
                _ if record.is_postponed(state, now_ms) => None,
                (WarmUp::Skipped, _) => Some(PolicyStep::Release),
                _ if is_replicated(state, partition, &options) => {
                    may_hand_over(state, id, partition).then_some(PolicyStep::Release)
                }
                (WarmUp::Finished, _) => Some(PolicyStep::Release),
                (WarmUp::Pending, Some(Some(target))) if !warms_up(target) => {
                    Some(PolicyStep::Release)
                }
                (WarmUp::Pending, _) => {
                    let has_waited = options.warm_up_ms.is_none_or(|ms| waited_ms(since_ms) >= ms);
                    has_waited.then_some(PolicyStep::Release)
                }
            }
        }
        _ => None,
    };
    let pruned = record.pruned(state, (id, partition), now_ms);
    // Two members of a group that are to move again would otherwise wait for each other.
    step.filter(|_| pruned.moved_ms == record.moved_ms)
        .or((pruned != *record).then_some(PolicyStep::Forget))
}

/// Returns whether a session has declared its worker's abilities, and has yet to register it. Reads all sessions.
#[must_use]
pub fn expects_worker(state: &State) -> bool {
    let mut empty =
        state.all::<Session>().filter(|(id, _)| state.bound_to(*id).is_none_or(|it| it.is_empty()));
    empty.any(|(id, _)| state.policy(&id).is_some_and(|it| !it.is_stopping))
}

pub(crate) fn warms_up(worker: &Worker) -> bool {
    worker.labels.get(WARM_UP_LABEL.0).is_some_and(|value| value == WARM_UP_LABEL.1)
}

/// Returns the record of a partition, if there is one.
#[must_use]
pub fn of_partition<'a>(state: &'a State, id: &PartitionId) -> Option<&'a PartitionFacts> {
    state.policy(id)
}

/// Returns the records of all partitions that have one, grouped by network.
pub fn of_partitions(state: &State) -> impl Iterator<Item = (PartitionId, &PartitionFacts)> {
    of_partitions_where(state, |_| true)
}

/// Like [`of_partitions`], for the records that pass `test`. Skipping one is cheap, since its key is not parsed.
pub fn of_partitions_where<'a>(
    state: &'a State,
    test: impl FnMut(&'a PartitionFacts) -> bool,
) -> impl Iterator<Item = (PartitionId, &'a PartitionFacts)> {
    partitions_with_prefix(state, prefix("partition:"), test)
}

/// Like [`of_partitions_where`], for one set or network.
pub fn of_partitions_in<'a>(
    state: &'a State,
    network: &Name,
    test: impl FnMut(&'a PartitionFacts) -> bool,
) -> impl Iterator<Item = (PartitionId, &'a PartitionFacts)> {
    let prefix = Key { kind: Kind::Policy, bytes: format!("partition:{network}/").into() };
    partitions_with_prefix(state, prefix, test)
}

fn partitions_with_prefix<'a>(
    state: &'a State,
    prefix: Key,
    mut test: impl FnMut(&'a PartitionFacts) -> bool,
) -> impl Iterator<Item = (PartitionId, &'a PartitionFacts)> {
    state.policies.with_prefix(prefix).filter_map(move |(key, record)| {
        let record = PolicyRecord::of(record).map(PartitionId::facts).filter(|it| test(it))?;
        let PolicyId::Partition(id) = key.id::<PolicyRecord>()? else { return None };
        Some((id, record))
    })
}

/// Returns the records of all subjects.
pub(crate) fn all(state: &State) -> impl Iterator<Item = (PolicyId, &PolicyRecord)> {
    let records = state.policies.with_prefix(prefix(""));
    records.filter_map(|(key, record)| key.id::<PolicyRecord>().zip(PolicyRecord::of(record)))
}

/// Returns when a worker was alive. All times are 0 for one that registered below feature level 10.
#[must_use]
pub fn lifetime(state: &State, worker: &Name) -> Lifetime {
    state.policy(&WorkerName(worker)).cloned().unwrap_or_default()
}

/// Returns whether a worker has announced that it stops, before or during a drain. Its partitions cannot stay with it.
#[must_use]
pub fn has_announced_stop(state: &State, worker: &Worker) -> bool {
    let record = worker.session.and_then(|id| state.policy(&id));
    worker.state == WorkerState::Draining
        && record.is_some_and(|it| it.is_stopping || it.stops_while_drained)
}

/// Returns whether a worker has announced that it stops, and was not drained before.
#[must_use]
pub fn is_stopping(state: &State, worker: &Worker) -> bool {
    let record = worker.session.and_then(|id| state.policy(&id));
    worker.state == WorkerState::Draining && record.is_some_and(|it| it.is_stopping)
}

/// Returns whether a worker is drained without force, and can stay.
pub(crate) fn keeps_serving(state: &State, worker: &Worker) -> bool {
    let Some(session) = worker.session else { return false };
    worker.state == WorkerState::Draining
        && state.policy(&session).is_some_and(|facts| facts.serves_while_drained)
        && !has_announced_stop(state, worker)
        && !is_evicted(state, session)
}

/// Returns whether a partition of a drained worker leaves only when the leader names a worker that has room for it.
#[must_use]
pub fn needs_room(state: &State, id: &PartitionId, partition: &Partition) -> bool {
    if state.level() >= WITH_ROOM {
        let owner = partition.owner.as_ref().and_then(|owner| state.worker(&owner.worker));
        return owner.is_some_and(|worker| keeps_serving(state, worker)) && !is_outdated(state, id);
    }

    let session = partition.owner.as_ref().and_then(|owner| state.policy(&owner.session));
    session.is_some_and(|it| it.serves_while_drained)
        && partition.target.is_none()
        // A worker that stops takes its partitions out of the gate.
        && of_partition(state, id).is_some_and(|it| it.is_gated)
        && crate::registry::standbys::promotable(state, id).is_empty()
}

/// Returns the other partition that keeps `id` off a worker, if there is one.
pub(crate) fn reserved_against<'a>(
    state: &'a State,
    worker: &Name,
    id: &PartitionId,
) -> Option<&'a PartitionId> {
    reserved_for(state, worker).filter(|other| *other != id)
}

/// Returns the cordoned names, in order.
pub fn cordons(state: &State) -> impl Iterator<Item = Name> {
    state.policies.with_prefix(prefix("cordon:")).filter_map(|(key, _)| {
        match key.id::<PolicyRecord>()? {
            PolicyId::Cordon(name) => Some(name),
            _ => None,
        }
    })
}

/// Returns whether a name is cordoned.
#[must_use]
pub fn is_cordoned(state: &State, worker: &Name) -> bool {
    state.policy(&Cordon(worker)).is_some()
}

/// Interprets a setting that is 0 for off, 1 for on, and 2 for on in new clusters only.
#[must_use]
pub fn is_enabled(state: &State, setting: u64) -> bool {
    setting == 1 || (setting == 2 && state.policy_record(&PolicyId::Upgraded).is_none())
}

/// Returns a number that changes whenever a record does.
#[must_use]
pub fn digest(state: &State) -> u64 {
    state.policies.sum()
}

fn prefix(text: &'static str) -> Key {
    Key { kind: Kind::Policy, bytes: text.into() }
}
