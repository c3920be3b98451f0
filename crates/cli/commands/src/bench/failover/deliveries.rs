//! Compares what each worker's own stream has delivered with the grants in the stream of all partitions. Pure.
//!
//! The streams are independent, so either may be ahead. A lost or invented change leaves a difference forever.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Epoch, Key, Name};

/// The ownerships that the workers know of.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// By worker.
    received: BTreeMap<Name, BTreeMap<Key, Epoch>>,
    /// The ownerships that exactly one of the two sides has.
    differences: BTreeSet<(Epoch, Key, Name)>,
}

impl Deliveries {
    /// Records that an ownership has begun or ended on one side.
    pub(super) fn toggle(&mut self, worker: &Name, key: &Key, epoch: Epoch) {
        let ownership = (epoch, key.clone(), worker.clone());
        if !self.differences.remove(&ownership) {
            self.differences.insert(ownership);
        }
    }

    /// Records the epoch in which a worker now owns a partition, if it does. Returns the previous one.
    pub(super) fn receive(
        &mut self,
        worker: &Name,
        key: &Key,
        epoch: Option<Epoch>,
    ) -> Option<Epoch> {
        let owned = self.received.entry(worker.clone()).or_default();
        let before = match epoch {
            Some(epoch) => owned.insert(key.clone(), epoch),
            None => owned.remove(key),
        };
        before.into_iter().chain(epoch).for_each(|epoch| self.toggle(worker, key, epoch));
        before
    }

    /// Drops what a worker has received, because it has stopped or gets a new snapshot.
    pub(super) fn forget(&mut self, worker: &Name) {
        for (key, epoch) in self.received.remove(worker).unwrap_or_default() {
            self.toggle(worker, &key, epoch);
        }
    }

    /// Counts the partitions that a worker knows it owns.
    pub(super) fn owned_by(&self, worker: &Name) -> usize {
        self.received.get(worker).map_or(0, BTreeMap::len)
    }

    pub(super) fn differences(&self) -> usize {
        self.differences.len()
    }
}
