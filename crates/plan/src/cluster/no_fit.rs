//! A negative cache of failed placement searches, so that similar partitions skip the search.
//!
//! Invariant: while no partition leaves an active worker, free capacity only shrinks. A partition
//! that fit nowhere will not fit later, nor will one that needs at least as much. A move off an
//! active worker clears the cache.

use std::collections::BTreeMap;

use super::usage::Usage;

/// Number of demand vectors cached for each class of partitions.
const CACHED_DEMANDS_MAX: usize = 16;

/// The class of partitions that are eligible for the same workers: their required labels, their
/// groups, and the worker that they must leave.
type PlacementClass<'a> = (&'a BTreeMap<String, String>, &'a [u32], Option<u32>);

/// The failed searches, by class.
#[derive(Debug, Clone, Default)]
pub(super) struct NoFitCache<'a>(BTreeMap<PlacementClass<'a>, NoFitBounds>);

/// The cached bounds for one class of partitions.
#[derive(Debug, Clone, Default)]
struct NoFitBounds {
    /// For each resource, the most free capacity on any eligible worker. Empty if no worker is
    /// eligible.
    most: Vec<u128>,
    /// The most record bytes that any eligible worker has left.
    bytes: u64,
    /// Demands and record sizes that fit on no worker, even if each amount alone is within the
    /// bounds above.
    needs: Vec<(Vec<u64>, u64)>,
}

impl<'a> NoFitCache<'a> {
    /// Returns whether a partition is known to fit on no worker.
    pub(super) fn has(&self, usage: &Usage<'a>, partition: u32) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let Some(bounds) = self.0.get(&placement_class(usage, partition)) else { return false };
        let (needs, bytes) = (usage.view.needs(partition), usage.bytes_least(partition));
        let beyond = |(need, most): (&u64, &u128)| *need > 0 && u128::from(*need) > *most;
        bounds.most.is_empty()
            || bytes > bounds.bytes
            || needs.iter().zip(&bounds.most).any(beyond)
            || bounds.needs.iter().any(|(less, fewer)| {
                *fewer <= bytes && less.iter().zip(needs).all(|(less, need)| less <= need)
            })
    }

    /// Records that a partition fits on no worker.
    pub(super) fn add(&mut self, usage: &Usage<'a>, partition: u32) {
        let key = placement_class(usage, partition);
        let view = usage.view;
        let (mut most, mut bytes) = (Vec::new(), 0);
        for worker in view.worker_numbers() {
            let home = usage.of(partition) == Some(worker);
            if home || usage.rule_ignoring_capacity(partition, worker).is_some() {
                continue;
            }
            most.resize(view.resources.len(), 0);
            let amounts = usage.used(worker).iter().zip(view.capacity(worker));
            for (most, (used, capacity)) in most.iter_mut().zip(amounts) {
                *most = capacity.saturating_sub(*used).max(*most);
            }
            bytes = bytes.max(usage.bytes_left(worker));
        }
        let bounds = self.0.entry(key).or_default();
        (bounds.most, bounds.bytes) = (most, bytes);
        if bounds.needs.len() == CACHED_DEMANDS_MAX {
            bounds.needs.remove(0);
        }
        bounds.needs.push((view.needs(partition).to_vec(), usage.bytes_least(partition)));
    }

    /// Invalidates the cache. Call it when a partition leaves an active worker.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

fn placement_class<'a>(usage: &Usage<'a>, partition: u32) -> PlacementClass<'a> {
    let view = usage.view;
    let home = usage.of(partition).filter(|home| view.is_active(*home));
    (&view.partitions[partition as usize].requires, view.groups.of(partition), home)
}
