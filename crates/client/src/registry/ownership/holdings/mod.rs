//! Tracks the partitions that a worker owns, from their records. Pure: no IO, no tasks.
//!
//! ```text
//!             assigned              release requested, deleted          the caller has stopped it
//!   nothing ------------> running <------------------------> requested ------> releasing -> released
//!      ^                     |        request withdrawn          |                 |            |
//!      +---------------------+--------- ownership has ended -----+-----------------+------------+
//! ```
//!
//! A partition that is deleted within its epoch was *removed*: its owner may act until it has saved and released it. A deletion with
//! a new epoch fences the owner at once.
//!
//! Invariants: a partition's epoch is monotonic. Nothing restarts in a released epoch, even if the
//! change stream lags behind the release. The end of one epoch is reported before the next begins.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_core::{
    Holding, Key, Name, Owner, Partition, PartitionId, PartitionState, Record, RecordValue as _,
    Replicas, store::mutation::InternalMutation,
};
use quorate_proto::convert::WatchEvent;
use tokio::time::Instant;

use super::{IncomingPartition, OwnedPartition, OwnershipEvent, event::Following};
use crate::{sessions::session::Lease, streams::mirror::Mirror};

/// The partitions that a worker owns under one session.
#[derive(Debug)]
pub(super) struct Holdings {
    worker: Name,
    lease: Arc<Lease>,
    partitions: BTreeMap<PartitionId, Owned>,
    /// The records of the owned partitions, of those that move here, and of the replicas and holdings that name the worker.
    mirror: Mirror,
    /// The cluster's clock at the latest change, in milliseconds, and when that change arrived.
    clock: Option<(u64, Instant)>,
    /// The partitions that the worker warms up for, or is a standby of.
    pub(super) incoming: BTreeMap<PartitionId, Option<Following>>,
    pub(super) warms_up: bool,
    /// Whether any of its partitions has had a standby.
    pub(super) has_standbys: bool,
}

#[derive(Debug)]
struct Owned {
    partition: OwnedPartition,
    phase: Phase,
    /// Whether its epoch is that of a deletion, in which it never acts.
    is_fenced: bool,
}

/// The records of an owned partition, at one revision.
struct Records<'a> {
    partition: &'a Arc<Partition>,
    replicas: Option<&'a Replicas>,
    holding: Option<&'a Holding>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// The caller was asked to stop and release it.
    ReleaseRequested,
    /// The caller has stopped it, and the release call is in flight.
    Releasing,
    /// The cluster has confirmed the release, and the change stream has not shown it yet.
    Released,
}

impl Holdings {
    /// Creates empty holdings for a new session.
    pub(super) fn new(worker: Name, lease: Arc<Lease>) -> Self {
        Self {
            worker,
            lease,
            partitions: BTreeMap::new(),
            mirror: Mirror::default(),
            clock: None,
            incoming: BTreeMap::new(),
            warms_up: false,
            has_standbys: false,
        }
    }

    /// Applies a change stream event. Returns the resulting ownership events, in order.
    pub(super) fn apply(&mut self, event: WatchEvent, now: Instant) -> Vec<OwnershipEvent> {
        if let WatchEvent::Changes { time_ms, .. } = event {
            self.clock = Some((time_ms, now));
        }

        let (mut mirror, mut events) = (std::mem::take(&mut self.mirror), Vec::new());
        let (worker, session) = (self.worker.clone(), self.lease.id());
        let is_own = |owner: &Owner| owner.worker == worker && owner.session == session;
        let owns = |record: &Record| matches!(record, Record::Partition(it) if it.owner.as_ref().is_some_and(is_own));
        let warms_up = self.warms_up;
        let moves_here = |record: &Record| matches!(record, Record::Partition(it) if warms_up && it.target.as_ref() == Some(&worker));
        let names = |it: &Replicas| {
            it.owner
                .iter()
                .chain(&it.target)
                .chain(it.standbys.iter().map(|it| &it.worker))
                .any(|it| *it == worker)
        };
        let is_held = |holding: &Holding| holding.worker.as_ref() == Some(&worker);
        let mut changed = Vec::new();
        mirror.apply_filtered(
            event,
            |it| {
                owns(it)
                    || moves_here(it)
                    || Replicas::of(it).is_some_and(names)
                    || Holding::of(it).is_some_and(is_held)
            },
            |key, _, _| {
                let companion = || key.id::<Replicas>().or_else(|| key.id::<Holding>());
                changed.extend(key.as_partition().or_else(companion));
            },
        );
        // A partition, its replicas and its holding change in one revision, and are read together.
        for id in changed {
            let get = |key: Key| mirror.records().get(&key).map(|it| &it.value);
            let (current, replicas) =
                (get(Key::partition(&id)), get(Key::of::<Replicas>(&id)).and_then(Replicas::of));
            self.has_standbys |= replicas.is_some_and(|it| !it.standbys.is_empty());
            match current.filter(|it| owns(it)) {
                Some(Record::Partition(partition)) => {
                    let holding = get(Key::of::<Holding>(&id)).and_then(Holding::of);
                    self.owned(
                        id.clone(),
                        &Records { partition, replicas, holding },
                        now,
                        &mut events,
                    );
                }
                _ => self.ended(&id, &mut events),
            }
            events.extend(self.warm_up(id, current.and_then(Partition::of), replicas));
        }
        self.mirror = mirror;
        events
    }

    /// Prepares for a new watch snapshot. Partitions stay owned until the snapshot shows otherwise,
    /// since no other worker is granted them while the session is alive.
    pub(super) fn reset_snapshot(&mut self) {
        self.mirror.reset_snapshot();
    }

    /// Records that the caller has stopped a partition. Returns true if a release must be sent to
    /// the cluster.
    pub(super) fn stopped(&mut self, partition: &OwnedPartition) -> bool {
        if !InternalMutation::ActsAfterRelease.is_planted() {
            partition.revoke();
        }
        let Some(holding) = self.partitions.get_mut(partition.id()) else { return false };
        let first = holding.partition.epoch() == partition.epoch() && !holding.phase.is_stopped();
        if first {
            holding.phase = Phase::Releasing;
        }
        first
    }

    /// Records that the cluster confirmed a release. Returns `None` if the change stream reported
    /// it first.
    pub(super) fn released(&mut self, partition: OwnedPartition) -> Option<OwnershipEvent> {
        let holding = self.partitions.get_mut(partition.id())?;
        let same = holding.partition.epoch() == partition.epoch();
        if !same || holding.phase != Phase::Releasing {
            return None;
        }
        holding.phase = Phase::Released;
        Some(OwnershipEvent::Released(partition))
    }

    /// Revokes the permission to act for every partition.
    pub(super) fn revoke_all(&self) {
        self.partitions.values().for_each(|holding| holding.partition.revoke());
    }

    /// Starts, changes or ends a warm-up. `current` is the partition, if the worker owns it or is its target.
    fn warm_up(
        &mut self,
        id: PartitionId,
        current: Option<&Partition>,
        replicas: Option<&Replicas>,
    ) -> Option<OwnershipEvent> {
        let known = self.incoming.remove(&id);
        let as_standby = replicas.and_then(|it| {
            let since = it.standbys.iter().find(|it| it.session == self.lease.id())?.since;
            let owner =
                it.owner.as_ref().map(|_| it.address.clone()).or_else(|| known.clone()??.owner);
            Some((&it.processes, Some(Following { since, owner })))
        });
        let moving = current.filter(|it| {
            it.state == PartitionState::Assigned && it.target.as_ref() == Some(&self.worker)
        });
        let Some((processes, following)) = as_standby.or(moving.map(|it| (&it.processes, None)))
        else {
            let is_cancelled = current.is_none()
                || known.as_ref()?.is_some() && !self.partitions.contains_key(&id);
            return (known.is_some() && is_cancelled)
                .then_some(OwnershipEvent::WarmUpCancelled(id));
        };
        self.incoming.insert(id.clone(), following.clone());
        (known.as_ref() != Some(&following)).then(|| {
            let counts = replicas.map(|it| it.shard_counts.as_slice().into()).unwrap_or_default();
            OwnershipEvent::WarmUp(IncomingPartition {
                id,
                processes: processes.as_slice().into(),
                counts,
                following,
            })
        })
    }

    fn owned(
        &mut self,
        id: PartitionId,
        records: &Records<'_>,
        now: Instant,
        events: &mut Vec<OwnershipEvent>,
    ) {
        let &Records { partition: record, replicas, holding } = records;
        let Some(epoch) = record.epoch else { return };
        if let Some(known) = self.partitions.get(&id) {
            let stopped = known.phase.is_stopped();
            if epoch < known.partition.epoch() || (epoch == known.partition.epoch() && stopped) {
                return;
            }
            if stopped {
                self.ended(&id, events);
            }
        }
        let before = self.partitions.remove(&id);
        let mut partition = match &before {
            Some(before) if before.partition.epoch() == epoch => {
                before.partition.with_record(record.clone())
            }
            _ => {
                let mut new =
                    OwnedPartition::new(id.clone(), epoch, record.clone(), self.lease.clone());
                new.units = Arc::new(holding.map(Holding::units).unwrap_or_default());
                new
            }
        };
        if let Some(until_ms) = holding.and_then(|holding| holding.revoked_until_ms) {
            partition.release_by.get_or_insert_with(|| self.local_time(until_ms, now));
        }
        if let Some(replicas) = replicas {
            partition.counts = replicas.shard_counts.as_slice().into();
        }
        let phase = match record.state {
            PartitionState::Releasing | PartitionState::Deleted => Phase::ReleaseRequested,
            _ => Phase::Running,
        };
        let is_same_epoch = before.as_ref().is_some_and(|it| it.partition.epoch() == epoch);
        let is_deleted = record.state == PartitionState::Deleted;
        let is_fenced =
            before.as_ref().filter(|_| is_same_epoch).map_or(is_deleted, |it| it.is_fenced);
        partition.is_removed |= is_deleted && !is_fenced;
        let is_new =
            before.as_ref().is_none_or(|Owned { partition: known, phase: known_phase, .. }| {
                !is_same_epoch
                    || *known_phase != phase
                    || known.processes() != partition.processes()
                    || known.is_removed != partition.is_removed
                    || known.release_by != partition.release_by
            });

        if let Some(before) = before.as_ref().filter(|_| !is_same_epoch) {
            before.partition.revoke();
        }
        if is_fenced {
            partition.revoke();
        }
        if is_new {
            let partition = partition.clone();
            events.push(match phase {
                _ if is_fenced => OwnershipEvent::Deleted(partition),
                Phase::ReleaseRequested => OwnershipEvent::ReleaseRequested(partition),
                _ if before.is_some() => OwnershipEvent::Changed(partition),
                _ => OwnershipEvent::Assigned(partition),
            });
        }
        self.partitions.insert(id, Owned { partition, phase, is_fenced });
    }

    /// Converts a time on the cluster's clock, which may differ from this machine's. Snapshots do not show that clock, so
    /// before the first change, every time counts as now.
    fn local_time(&self, time_ms: u64, now: Instant) -> Instant {
        let Some((seen_ms, seen_at)) = self.clock else { return now };
        let ahead_ms = time_ms.saturating_sub(seen_ms).min(u32::MAX.into());
        seen_at + Duration::from_millis(ahead_ms)
    }

    /// Records that the worker no longer owns a partition.
    fn ended(&mut self, id: &PartitionId, events: &mut Vec<OwnershipEvent>) {
        let Some(Owned { partition, phase, .. }) = self.partitions.remove(id) else { return };
        partition.revoke();
        match phase {
            Phase::Running | Phase::ReleaseRequested => {
                events.push(OwnershipEvent::Lost(partition))
            }
            Phase::Releasing => events.push(OwnershipEvent::Released(partition)),
            Phase::Released => {}
        }
    }
}

impl Phase {
    /// Returns whether the caller has stopped the partition.
    fn is_stopped(self) -> bool {
        matches!(self, Self::Releasing | Self::Released)
    }
}

#[cfg(test)]
mod tests;
