//! The constraints that can block a partition from a worker.
//!
//! Invariant: names are resolved only on request. Checking the rules takes time linear in the
//! partition's labels, groups and resources.

use quorate_core::{PartitionId, internal::policy::zone_is_taken, registry::plan::Obstacle};

use super::usage::Usage;
use crate::cluster::holds::Cause;

/// A violated constraint, with indexes instead of names. Variants are in the order of [`Obstacle`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule<'a> {
    NotActive,
    Label(&'a str, &'a str),
    AntiAffinity { group: u32, partition: u32 },
    Full(u64),
    Capacity { resource: usize, missing: u128 },
    Reserved(&'a PartitionId),
}

impl Rule<'_> {
    /// Returns whether both are the same kind of violation, ignoring the missing amount.
    pub(crate) fn is_like(&self, other: &Rule<'_>) -> bool {
        match (self, other) {
            (Rule::Capacity { resource: a, .. }, Rule::Capacity { resource: b, .. }) => a == b,
            (Rule::AntiAffinity { group: a, .. }, Rule::AntiAffinity { group: b, .. }) => a == b,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

impl<'a> Usage<'a> {
    /// Returns the first rule that blocks a partition from a worker that it is not on.
    pub(crate) fn rule(&self, partition: u32, worker: u32) -> Option<Rule<'a>> {
        if let Some(rule) = self.rule_ignoring_capacity(partition, worker) {
            return Some(rule);
        }
        let view = self.view;
        for (resource, need) in view.needs(partition).iter() {
            let capacity = view.capacity(worker, resource);
            let sum = self.used(worker, resource) + need;
            if sum > capacity {
                return Some(Rule::Capacity { resource, missing: sum - capacity });
            }
        }
        None
    }

    /// Like `rule`, but ignores how much of its resources the worker has left.
    pub(crate) fn rule_ignoring_capacity(&self, partition: u32, worker: u32) -> Option<Rule<'a>> {
        let view = self.view;
        if !view.is_active(worker) {
            return Some(Rule::NotActive);
        }
        if let Some((name, value)) = view.lacks(partition, worker) {
            return Some(match view.resource_of_label(name) {
                Some(resource) => {
                    Rule::Capacity { resource, missing: view.needs(partition).get(resource).into() }
                }
                None => Rule::Label(name, value),
            });
        }
        if let Some(other) = view.reserved_against(partition, worker) {
            return Some(Rule::Reserved(other));
        }
        if let Some((group, partition)) = self.shared(partition, worker) {
            return Some(Rule::AntiAffinity { group, partition });
        }
        let is_capped = view.is_tied(partition, |it| it.held == Some(Cause::MassLoss));
        let cap = view.ties.caps.get(&worker).filter(|_| is_capped);
        let partitions_max =
            view.workers[worker as usize].partitions_max.min(*cap.unwrap_or(&u64::MAX));
        let full = self.members(worker).len() as u64 >= partitions_max;
        full.then_some(Rule::Full(partitions_max))
    }

    /// Returns whether a partition, including its record's bytes, fits on a worker that it is not
    /// on.
    pub(crate) fn fits(&self, partition: u32, worker: u32) -> bool {
        self.rule(partition, worker).is_none()
            && self.bytes(partition, worker) <= self.bytes_left(worker)
    }

    /// Like `rule`, but returns an `Obstacle` with names.
    pub(crate) fn blocked(&self, partition: u32, worker: u32) -> Option<Obstacle> {
        self.rule(partition, worker).map(|rule| self.to_obstacle(partition, rule))
    }

    /// Resolves the indexes in a rule that blocks a partition to names.
    pub(crate) fn to_obstacle(&self, blocked: u32, rule: Rule<'_>) -> Obstacle {
        match rule {
            Rule::NotActive => Obstacle::NotActive,
            Rule::Label(name, value) => {
                Obstacle::Label { label: self.view.shown_label(blocked, name, value) }
            }
            Rule::AntiAffinity { group, partition } if self.view.ties.strict.contains(&group) => {
                zone_is_taken(&self.view.partitions[partition as usize].id)
            }
            Rule::AntiAffinity { group, partition } => Obstacle::AntiAffinity {
                group: self.view.groups.name(group).clone(),
                partition: self.view.partitions[partition as usize].id.clone(),
            },
            Rule::Reserved(partition) => Obstacle::Reserved { partition: partition.clone() },
            Rule::Full(partitions_max) => Obstacle::Full { partitions_max },
            Rule::Capacity { resource, missing } => {
                let missing = u64::try_from(missing).unwrap_or(u64::MAX);
                let (resource, missing) = self.view.shown_amount(blocked, resource, missing);
                Obstacle::Capacity { resource, missing }
            }
        }
    }
}
