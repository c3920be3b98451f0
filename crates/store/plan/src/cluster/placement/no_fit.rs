//! A negative cache of failed placement searches, so that similar partitions skip the search.
//!
//! Invariant: while no partition leaves an active worker, free capacity only shrinks. A partition
//! that fit nowhere will not fit later, nor will one that needs at least as much. A move off an
//! active worker clears the cache.

use std::collections::BTreeMap;

use super::{rules::Rule, usage::Usage};
use crate::cluster::view::amounts::Amounts;

/// Number of demand vectors cached for each class of partitions.
const CACHED_DEMANDS_MAX: usize = 16;
/// Number of resources whose bounds one failed search updates.
const CACHED_RESOURCES_MAX: usize = 32;

/// The class of partitions that are eligible for the same workers: their required labels, their
/// groups, and the worker that they must leave.
type PlacementClass<'a> = (&'a BTreeMap<String, String>, &'a [u32], Option<u32>);

/// The failed searches, by class.
#[derive(Debug, Clone, Default)]
pub(crate) struct NoFitCache<'a>(BTreeMap<PlacementClass<'a>, NoFitBounds<'a>>);

/// The cached bounds for one class of partitions.
#[derive(Debug, Clone, Default)]
struct NoFitBounds<'a> {
    /// For each resource that a failed search needed, the most free capacity on any eligible worker.
    most: BTreeMap<usize, u128>,
    /// The most record bytes that any eligible worker has left. `None` if no worker is eligible.
    bytes: Option<u64>,
    /// Demands and record sizes that fit on no worker, even if each amount alone is within the
    /// bounds above.
    needs: Vec<(&'a Amounts, u64)>,
}

impl<'a> NoFitCache<'a> {
    /// Returns whether a partition is known to fit on no worker.
    pub(crate) fn has(&self, usage: &Usage<'a>, partition: u32) -> bool {
        // A partition with a worker of its own may fit where its class does not.
        let id = &usage.view.partitions[partition as usize].id;
        if self.0.is_empty() || usage.view.ties.reserved.values().any(|pinned| pinned == id) {
            return false;
        }
        let (requires, groups, home) = placement_class(usage, partition);
        let (needs, bytes) = (usage.view.needs(partition), usage.bytes_least(partition));
        let classes = [(requires, &[][..], home), (requires, groups, home)];
        classes.iter().filter_map(|class| self.0.get(class)).any(|bounds| {
            let beyond =
                |(at, need): (usize, u128)| bounds.most.get(&at).is_some_and(|most| need > *most);
            bounds.bytes.is_none_or(|most| bytes > most)
                || needs.iter().any(beyond)
                || bounds.needs.iter().any(|(less, fewer)| {
                    *fewer <= bytes
                        && less.iter().all(|(at, less)| less <= u128::from(needs.get(at)))
                })
        })
    }

    /// Records that a partition fits on no worker. `workers` must include all that are eligible.
    pub(crate) fn add(&mut self, usage: &Usage<'a>, partition: u32, mut workers: Vec<u32>) {
        let view = usage.view;
        let (requires, groups, home) = placement_class(usage, partition);
        let mut has_met_group = false;
        workers.retain(|it| {
            let rule = usage.rule_ignoring_capacity(partition, *it);
            has_met_group |= matches!(rule, Some(Rule::AntiAffinity { .. }));
            usage.of(partition) != Some(*it) && rule.is_none()
        });

        // If its groups excluded no worker, the failure holds for the members of all groups.
        let groups = if has_met_group { groups } else { &[] };
        let bounds = self.0.entry((requires, groups, home)).or_default();
        bounds.bytes = workers.iter().map(|it| usage.bytes_left(*it)).max();
        for (resource, _) in view.needs(partition).iter().take(CACHED_RESOURCES_MAX) {
            let most = workers.iter().map(|it| usage.free(*it, resource)).max();
            bounds.most.extend(most.map(|most| (resource, most)));
        }
        if bounds.needs.len() == CACHED_DEMANDS_MAX {
            bounds.needs.remove(0);
        }
        bounds.needs.push((view.needs(partition), usage.bytes_least(partition)));
    }

    /// Invalidates the cache. Call it when a partition leaves an active worker.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

fn placement_class<'a>(usage: &Usage<'a>, partition: u32) -> PlacementClass<'a> {
    let view = usage.view;
    let home = usage.of(partition).filter(|home| view.is_active(*home));
    (&*view.partitions[partition as usize].requires, view.groups.of(partition), home)
}
