//! Divides a network's processes into partitions, and disturbs as few of its current partitions as possible. Pure.
//!
//! ```text
//! stored numbers -> positions 0..n of the partitions that remain -> strategy -> which partition each part continues
//! ```
//!
//! Invariants: adding and removing processes moves no other process, as long as the constraints hold and the new
//! processes can fill the new partitions. A part with the same processes as a current partition continues that partition,
//! whatever position the strategy gave it. Strategies see only positions, which are in the order of the numbers.

#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use quorate_core::{Name, NetworkSpec, PartitionPolicy, Process, dataflow::network::constraint};
use quorate_plan::{PlanError, Strategies};

use super::planned::plan;

/// A network's processes, divided into parts.
#[derive(Debug)]
pub(super) struct Division {
    /// The position of each process's part, in spec order.
    pub(super) places: Vec<u32>,
    /// For each position, the number of the partition that the part continues. `None` for a new partition.
    pub(super) former: Vec<Option<u32>>,
}

/// What remains of a network's partitions under a new spec.
#[derive(Debug)]
pub(super) struct Remainder {
    /// The numbers of the partitions that keep a process, in ascending order.
    numbers: Vec<u32>,
    /// The position in `numbers` of each process's partition, in spec order. `None` for a new process, unless its
    /// affinity group has a partition.
    places: Vec<Option<u32>>,
    /// How many new partitions the new processes can fill.
    new_partitions_max: u32,
}

impl Remainder {
    /// `current` has the number of each process's partition, in spec order, and `None` for a new process.
    pub(super) fn of(spec: &NetworkSpec, current: &[Option<u32>]) -> Self {
        let numbers = Vec::from_iter(current.iter().flatten().copied().collect::<BTreeSet<_>>());
        let positions: BTreeMap<u32, u32> = numbers.iter().copied().zip(0..).collect();
        let mut places: Vec<_> = current.iter().map(|it| Some(positions[it.as_ref()?])).collect();

        let groups = spec.processes.iter().zip(&places);
        let groups: BTreeMap<&Name, u32> =
            groups.filter_map(|(process, place)| process.affinity.as_ref().zip(*place)).collect();
        let mut new_groups = BTreeSet::new();
        let mut new_partitions_max = 0;
        for (process, place) in spec.processes.iter().zip(&mut places) {
            let group = process.affinity.as_ref();
            *place = place.or_else(|| groups.get(group?).copied());
            if place.is_none() && group.is_none_or(|group| new_groups.insert(group)) {
                new_partitions_max += 1;
            }
        }
        Self { numbers, places, new_partitions_max }
    }

    /// Returns the partition counts for which no process has to move.
    pub(super) fn counts(&self) -> RangeInclusive<u32> {
        let remaining = u32::try_from(self.numbers.len()).unwrap_or(u32::MAX);
        remaining..=remaining.saturating_add(self.new_partitions_max)
    }

    /// Returns the current division, for a spec without new processes.
    pub(super) fn unchanged(&self) -> Division {
        let places = self.places.iter().flatten().copied().collect();
        Division { places, former: self.numbers.iter().copied().map(Some).collect() }
    }

    /// Divides `spec`, whose policy is chosen. `before` is the spec that it replaces.
    pub(super) fn divide(
        &self,
        strategies: &Strategies,
        before: Option<&NetworkSpec>,
        spec: &NetworkSpec,
    ) -> Result<Division, PlanError> {
        // A change of strategy repartitions the network from scratch.
        let before = before.filter(|before| before.policy.strategy == spec.policy.strategy);
        let may_stay = before.is_some_and(|before| !self.changes_sizes(before, spec));

        let extended = if may_stay { self.extended(strategies, spec) } else { None };
        let places = match extended {
            Some(places) => places,
            None => {
                let current = before.map(|_| self.places.as_slice());
                plan(strategies, spec, current)?.assignment.into_of_process()
            }
        };
        let former = self.continued_by(&places, &spec.policy);
        Ok(Division { places, former })
    }

    /// Returns whether the size of a remaining process has changed, or the shares of the same partitions.
    fn changes_sizes(&self, before: &NetworkSpec, spec: &NetworkSpec) -> bool {
        let is_resized = |process: &Process| {
            let found = before.processes.binary_search_by(|old| old.id.cmp(&process.id));
            found.map(|at| &before.processes[at]).is_ok_and(|old| {
                old.needs != process.needs || old.parallelism.min != process.parallelism.min
            })
        };
        let count = before.policy.partitions;
        let has_same_partitions =
            spec.policy.partitions == count && *self.counts().start() == count;

        spec.processes.iter().any(is_resized)
            || (has_same_partitions && before.policy.shares != spec.policy.shares)
    }

    /// Places the new processes, and moves no other. Returns `None` if that is not possible.
    fn extended(&self, strategies: &Strategies, spec: &NetworkSpec) -> Option<Vec<u32>> {
        if !self.counts().contains(&spec.policy.partitions) {
            return None;
        }

        let remaining = *self.counts().start();
        let of_new: Vec<u32> = if self.new_partitions_max == 0 {
            Vec::new()
        } else if spec.policy.partitions > remaining {
            let parts = plan(strategies, &self.new_processes(spec), None).ok()?.assignment;
            parts.of_process().iter().map(|position| remaining + position).collect()
        } else {
            let parts = plan(strategies, spec, Some(&self.places)).ok()?.assignment;
            let all = parts.of_process().iter().zip(&self.places);
            all.filter(|(_, current)| current.is_none()).map(|(position, _)| *position).collect()
        };

        let mut of_new = of_new.into_iter();
        let places = self.places.iter().map(|current| current.or_else(|| of_new.next()));
        let places = places.collect::<Option<Vec<u32>>>()?;
        constraint::check(&spec.processes, &places).is_ok().then_some(places)
    }

    /// Builds the network of the new processes and the new partitions, which have the last shares.
    fn new_processes(&self, spec: &NetworkSpec) -> NetworkSpec {
        let all = spec.processes.iter().zip(&self.places);
        let new = all.filter(|(_, current)| current.is_none());
        let policy = PartitionPolicy {
            partitions: spec.policy.partitions - self.counts().start(),
            shares: spec.policy.shares.iter().skip(self.numbers.len()).copied().collect(),
            ..spec.policy.clone()
        };
        subnetwork(spec, new.map(|(process, _)| process.clone()).collect(), policy)
    }

    /// Finds the partition that each part continues: the one with the same processes, or else with most of them. Shares
    /// belong to positions, so with shares a part that has changed prefers the partition at its position.
    fn continued_by(&self, places: &[u32], policy: &PartitionPolicy) -> Vec<Option<u32>> {
        let mut former = vec![None; policy.partitions as usize];
        let mut part_sizes = vec![0_u32; former.len()];
        let mut partition_sizes = vec![0_u32; self.numbers.len()];
        let mut overlaps: BTreeMap<(usize, usize), u32> = BTreeMap::new();
        for (part, partition) in places.iter().zip(&self.places) {
            let Some(partition) = partition else { continue };
            part_sizes[*part as usize] += 1;
            partition_sizes[*partition as usize] += 1;
            *overlaps.entry((*part as usize, *partition as usize)).or_default() += 1;
        }
        for position in 0..policy.shares.len().min(self.numbers.len()) {
            overlaps.entry((position, position)).or_default();
        }

        let mut pairs = Vec::from_iter(overlaps);
        pairs.sort_by_key(|&((part, partition), overlap)| {
            let is_same = overlap == part_sizes[part] && overlap == partition_sizes[partition];
            let keeps_share = !policy.shares.is_empty() && part == partition;
            Reverse((is_same, keeps_share, overlap, part == partition))
        });
        let mut continued = BTreeSet::new();
        for ((part, partition), _) in pairs {
            if former[part].is_none() && continued.insert(partition) {
                former[part] = Some(self.numbers[partition]);
            }
        }
        former
    }
}

/// Builds the network of some of the processes of `spec`, sorted by id, and the edges between them.
pub(super) fn subnetwork(
    spec: &NetworkSpec,
    processes: Vec<Process>,
    policy: PartitionPolicy,
) -> NetworkSpec {
    let has = |id: &Name| processes.binary_search_by(|process| process.id.cmp(id)).is_ok();
    let within = spec.connections.iter().filter(|edge| has(&edge.from) && has(&edge.to));
    let connections = within.cloned().collect();
    NetworkSpec { processes, connections, policy, connection: spec.connection }
}
