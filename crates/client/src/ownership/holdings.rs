//! Tracks the partitions that a worker owns, from their records. Pure: no IO, no tasks.
//!
//! ```text
//!             assigned              release requested, deleted          the caller has stopped it
//!   nothing ------------> running <------------------------> requested ------> releasing -> released
//!      ^                     |        request withdrawn          |                 |            |
//!      +---------------------+--------- ownership has ended -----+-----------------+------------+
//! ```
//!
//! Invariants: a partition's epoch is monotonic. Nothing restarts in a released epoch, even if the
//! change stream lags behind the release. The end of one epoch is reported before the next begins.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Epoch, Key, Name, Owner, Partition, PartitionId, PartitionState, Record,
    mutation::InternalMutation,
};
use quorate_proto::convert::WatchEvent;

use super::{IncomingPartition, OwnedPartition, OwnershipEvent};
use crate::{mirror::Mirror, session::Lease};

/// The partitions that a worker owns under one session.
#[derive(Debug)]
pub(super) struct Holdings {
    worker: Name,
    lease: Arc<Lease>,
    partitions: BTreeMap<PartitionId, Holding>,
    /// The records of the owned partitions, and of those that move here.
    mirror: Mirror,
    /// The partitions that the worker warms up for. `None` if it never does.
    pub(super) incoming: Option<BTreeSet<PartitionId>>,
}

#[derive(Debug)]
struct Holding {
    partition: OwnedPartition,
    phase: Phase,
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
            incoming: None,
        }
    }

    /// Applies a change stream event. Returns the resulting ownership events, in order.
    pub(super) fn apply(&mut self, event: WatchEvent) -> Vec<OwnershipEvent> {
        let (mut mirror, mut events) = (std::mem::take(&mut self.mirror), Vec::new());
        let (worker, session) = (self.worker.clone(), self.lease.id());
        let is_own = |owner: &Owner| owner.worker == worker && owner.session == session;
        let owns = |record: &Record| matches!(record, Record::Partition(it) if it.owner.as_ref().is_some_and(is_own));
        let warms_up = self.incoming.is_some();
        let moves_here = |record: &Record| matches!(record, Record::Partition(it) if warms_up && it.target.as_ref() == Some(&worker));
        mirror.apply_filtered(
            event,
            |it| owns(it) || moves_here(it),
            |key, _, current| {
                self.record(key, current.filter(|it| owns(it)), &mut events);
                events.extend(self.warm_up(key, current));
            },
        );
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

    /// Applies a partition's current record. `None` means that the worker does not own it.
    fn record(&mut self, key: &Key, current: Option<&Record>, events: &mut Vec<OwnershipEvent>) {
        let Some(id) = key.as_partition() else { return };
        match current {
            Some(Record::Partition(partition)) => {
                if let Some(epoch) = partition.epoch {
                    self.owned(id, epoch, partition, events);
                }
            }
            _ => self.ended(&id, events),
        }
    }

    /// Applies the current record of a partition that the worker owns or is the target of. `None` means neither.
    fn warm_up(&mut self, key: &Key, current: Option<&Record>) -> Option<OwnershipEvent> {
        let (id, incoming) = (key.as_partition()?, self.incoming.as_mut()?);
        match current {
            Some(Record::Partition(record))
                if record.state == PartitionState::Assigned
                    && record.target.as_ref() == Some(&self.worker) =>
            {
                let is_new = incoming.insert(id.clone());
                is_new.then(|| {
                    OwnershipEvent::WarmUp(IncomingPartition { id, record: record.clone() })
                })
            }
            _ => (incoming.remove(&id) && current.is_none())
                .then_some(OwnershipEvent::WarmUpCancelled(id)),
        }
    }

    fn owned(
        &mut self,
        id: PartitionId,
        epoch: Epoch,
        record: &Arc<Partition>,
        events: &mut Vec<OwnershipEvent>,
    ) {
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
        let partition = match &before {
            Some(before) if before.partition.epoch() == epoch => {
                before.partition.with_record(record.clone())
            }
            _ => OwnedPartition::new(id.clone(), epoch, record.clone(), self.lease.clone()),
        };
        let phase = match record.state {
            PartitionState::Releasing | PartitionState::Deleted => Phase::ReleaseRequested,
            _ => Phase::Running,
        };
        let is_new = before.as_ref().is_none_or(|before| {
            (before.partition.epoch(), before.partition.processes(), before.phase)
                != (epoch, partition.processes(), phase)
        });
        if let Some(before) = before.as_ref().filter(|it| it.partition.epoch() != epoch) {
            before.partition.revoke();
        }
        if record.state == PartitionState::Deleted {
            partition.revoke();
        }
        if is_new {
            let partition = partition.clone();
            events.push(match record.state {
                PartitionState::Deleted => OwnershipEvent::Deleted(partition),
                PartitionState::Releasing => OwnershipEvent::ReleaseRequested(partition),
                _ if before.is_some() => OwnershipEvent::Changed(partition),
                _ => OwnershipEvent::Assigned(partition),
            });
        }
        self.partitions.insert(id, Holding { partition, phase });
    }

    /// Records that the worker no longer owns a partition.
    fn ended(&mut self, id: &PartitionId, events: &mut Vec<OwnershipEvent>) {
        let Some(Holding { partition, phase }) = self.partitions.remove(id) else { return };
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
