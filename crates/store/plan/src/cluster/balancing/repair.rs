//! Mandatory moves that repair violated constraints: labels, reserved workers, anti-affinity groups and capacities.
//!
//! Each step starts from the placement that the previous one left. No partition moves twice.

use std::{cmp::Reverse, collections::BinaryHeap};

use quorate_core::registry::plan::MoveReason;

use super::rebalance::Draft;
use crate::cluster::view::sums::HUB_DEGREE;

impl Draft<'_> {
    /// Moves the partitions whose worker lacks a label that they require.
    pub(crate) fn repair_labels(&mut self) {
        let view = self.usage.view;
        for &partition in &view.sums.mislabelled {
            let Some(worker) = self.settled_on(partition) else { continue };
            let Some((name, value)) = view.lacks(partition, worker) else { continue };
            let reason = match view.resource_of_label(name) {
                Some(resource) => {
                    MoveReason::Overload { resource: view.resources[resource].clone() }
                }
                None => MoveReason::Label { label: view.shown_label(partition, name, value) },
            };
            self.place(partition, reason);
        }
    }

    /// Moves the other partitions off each worker that a partition is pinned to alone.
    pub(crate) fn vacate_reserved(&mut self) {
        let view = self.usage.view;
        for &worker in view.ties.reserved.keys() {
            let mut members = self.usage.members(worker).to_vec();
            members.sort_unstable();
            for partition in members {
                if let Some(pinned) = view.reserved_against(partition, worker)
                    && self.settled_on(partition).is_some()
                    && !self.is_unplaced(partition)
                {
                    self.place(partition, MoveReason::Reserved { partition: pinned.clone() });
                }
            }
        }
    }

    /// Moves partitions that share a worker with another of their anti-affinity group, highest
    /// index first, until one is left.
    pub(crate) fn repair_anti_affinity(&mut self) {
        let view = self.usage.view;
        for partition in view.groups.members().into_iter().rev() {
            if !self.is_unplaced(partition)
                && let Some(group) = self.shares(partition)
            {
                let group = view.groups.name(group).clone();
                self.place(partition, MoveReason::AntiAffinity { group });
            }
        }
    }

    /// Returns the anti-affinity group that a partition violates on its worker, if any.
    pub(crate) fn shares(&self, partition: u32) -> Option<u32> {
        if self.usage.view.groups.of(partition).is_empty() {
            return None;
        }
        let worker = self.settled_on(partition)?;
        self.usage.shared(partition, worker).map(|(group, _)| group)
    }

    /// Returns a partition's worker, if that worker is active and the partition has not moved.
    fn settled_on(&self, partition: u32) -> Option<u32> {
        let worker = self.usage.of(partition)?;
        (!self.moved[partition as usize] && self.usage.view.is_active(worker)).then_some(worker)
    }

    /// Moves partitions off the workers whose capacity is exceeded.
    pub(crate) fn repair_overload(&mut self) {
        let takers = self.usage.view.worker_numbers().filter(|it| self.usage.view.is_active(*it));
        for worker in takers.collect::<Vec<_>>() {
            while let Some(resource) = self.usage.overloaded(worker) {
                if !self.relieve(worker, resource) {
                    break;
                }
            }
        }
    }

    /// Moves partitions off `worker` until `resource` is within capacity, and returns whether that
    /// succeeded. Picks the least added traffic cost per amount freed first. Prices are recomputed
    /// lazily: when a candidate is popped, or when a neighbor has moved.
    fn relieve(&mut self, worker: u32, resource: usize) -> bool {
        let mut heap = BinaryHeap::new();
        for partition in self.usage.members(worker).to_vec() {
            heap.extend(self.price(partition, worker, resource).map(Reverse));
        }
        while self.usage.overloaded(worker) == Some(resource) {
            let Some(Reverse((price, partition, _))) = heap.pop() else { return false };
            let Some(now) = self.price(partition, worker, resource) else { continue };
            if now.0 > price {
                heap.push(Reverse(now));
                continue;
            }
            let view = self.usage.view;
            let (name, _) = view.shown_amount(partition, resource, 0);
            self.shift(partition, now.2, MoveReason::Overload { resource: name });
            for &(neighbor, _) in view.neighbors(partition) {
                if view.neighbors(neighbor).len() <= HUB_DEGREE {
                    heap.extend(self.price(neighbor, worker, resource).map(Reverse));
                }
            }
        }
        true
    }

    /// Prices moving a partition off an overloaded worker. Returns the added traffic cost per
    /// amount freed, the partition and its target.
    fn price(&mut self, partition: u32, worker: u32, resource: usize) -> Option<(i128, u32, u32)> {
        let frees = self.usage.view.needs(partition).get(resource);
        let there = self.usage.of(partition) == Some(worker);
        if frees == 0 || !there || self.moved[partition as usize] {
            return None;
        }
        let to = self.choose(partition)?;
        let (now, then) =
            (self.usage.traffic(partition, worker), self.usage.traffic(partition, to));
        let loses = i128::from(then) - i128::from(now);
        Some(((loses << 30) / i128::from(frees), partition, to))
    }
}
