//! Assigns processes to partitions under conflict constraints (labels and anti-affinity).
//!
//! The assignment is greedy: each process in turn takes its best allowed partition. The first
//! attempt uses the strategy's order, and claims partitions for the label values that fill them.
//! Later attempts start with the processes that failed before, followed by those with the most
//! conflicts. The number of attempts is bounded. The problem is as hard as graph coloring, so a
//! feasible assignment may be missed.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_core::Name;

use crate::partitioning::{
    shortlist::{self, Ranking, Shortlist},
    strategy::PartitionRequest,
    tags::{PartitionTags, Tag, TagKey},
    view::NetworkView,
};

/// Maximum number of attempts, and the approximate budget of processes assigned over all attempts.
const ATTEMPTS: usize = 32;
const ASSIGNED_MAX: usize = 400_000;

/// A partial assignment, with a strategy's ranking of partitions.
pub(crate) trait PartialAssignment: Clone {
    /// The rank of a partition. Greater is better.
    type Rank: Ord;

    /// Ranks a partition for a process that is allowed in it.
    fn rank(&self, process: u32, partition: u32) -> Self::Rank;

    /// Returns a partition's load relative to its target, on any scale.
    fn fullness(&self, partition: u32) -> i128;

    /// Returns the number of loads that `rank` compares.
    fn resources(&self) -> usize;

    /// Assigns a process to a partition.
    fn put(&mut self, process: u32, partition: u32);
}

/// A constrained assignment problem.
pub(crate) struct ConstrainedAssigner<'a> {
    pub(crate) view: &'a NetworkView<'a>,
    pub(crate) partitions: u32,
    /// The order of processes in the first attempt.
    pub(crate) first_order: Vec<u32>,
    /// The order of the same processes in later attempts.
    pub(crate) order: Vec<u32>,
    /// Each process's current partition, which it keeps if possible. Empty if none has one.
    pub(crate) homes: &'a [Option<u32>],
    /// The label values that partitions are claimed for. In the first attempt, processes with
    /// another value are excluded.
    pub(crate) claims: BTreeSet<(u32, Tag)>,
}

/// No partition satisfies the constraints of a process.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no possible partition for process {:?}: {}", process.as_str(), constraints.join(", "))]
pub struct NoPlace {
    /// The process.
    pub process: Name,
    /// The constraints that excluded the process: required labels and anti-affinity groups. Sorted.
    pub constraints: Vec<String>,
}

impl<'a> ConstrainedAssigner<'a> {
    /// Creates the problem of assigning processes, in the order `first_order`, to partitions with
    /// the sizes `targets`. All are assigned from scratch, unless new ones join the current partitions.
    pub(crate) fn of(
        request: &PartitionRequest<'a>,
        first_order: Vec<u32>,
        size: impl Fn(u32) -> i64,
        targets: &[i64],
    ) -> Self {
        let PartitionRequest { view, partitions, .. } = *request;
        let mut order = view.tagged();
        order.extend(first_order.iter().filter(|process| view.tags(**process).is_empty()));
        let (homes, claims) = match joined_partitions(request) {
            Some(homes) => (homes, BTreeSet::new()),
            None => (&[][..], claims(view, size, targets)),
        };
        Self { view, partitions, first_order, order, homes, claims }
    }

    /// Assigns every process in `order`, starting from `partial`.
    pub(crate) fn assign<S: PartialAssignment>(&self, partial: &S) -> Result<S, NoPlace> {
        let mut first: Vec<u32> = Vec::new();
        let mut answer = Err(self.no_place(0, &PartitionTags::default()));
        let attempts = (ASSIGNED_MAX / self.order.len().max(1)).clamp(4, ATTEMPTS);
        for attempt in 0..attempts {
            let mut round = Round {
                assigner: self,
                partition_tags: PartitionTags::default(),
                assigned: vec![false; self.view.len() as usize],
                partial: partial.clone(),
                members: vec![0; self.partitions as usize],
                is_first_attempt: attempt == 0,
                shortlist: self.shortlist(partial),
            };
            match round.run(&first, attempt < attempts / 2) {
                // Claims can leave a partition empty; retry without them.
                Ok(()) if round.is_first_attempt && round.members.contains(&0) => {}
                Ok(()) => return Ok(round.partial),
                Err(stuck) => {
                    answer = Err(self.no_place(stuck, &round.partition_tags));
                    // Retry without claims first, and after that with the stuck process at the
                    // front.
                    if attempt > 0 {
                        first.retain(|process| *process != stuck);
                        first.insert(0, stuck);
                    }
                }
            }
        }
        answer
    }

    /// Returns `None` if every partition can be compared for every process.
    fn shortlist(&self, partial: &impl PartialAssignment) -> Option<Shortlist> {
        let cells = self.order.iter().map(|it| partial.resources() + self.view.tags(*it).len());
        let width = shortlist::width(cells.sum());
        if width >= self.partitions as usize {
            return None;
        }
        let emptiest = Ranking::new(self.partitions, |it| (partial.fullness(it), 0));
        let mut shortlist = Shortlist::new(width, emptiest);
        self.claims.iter().for_each(|(partition, tag)| shortlist.list(*partition, *tag));
        Some(shortlist)
    }

    fn no_place(&self, process: u32, partition_tags: &PartitionTags) -> NoPlace {
        let tags = self.view.tags(process);
        let conflicting_keys = (0..self.partitions)
            .filter_map(|partition| partition_tags.conflicting_key(tags, partition));
        let conflicting_keys: BTreeSet<u32> = conflicting_keys.collect();
        let constraints = conflicting_keys
            .into_iter()
            .filter_map(|key| self.view.tag_keys().get(key as usize).map(ToString::to_string));
        let process = self.view.processes()[process as usize].id.clone();
        NoPlace { process, constraints: constraints.collect() }
    }
}

/// Returns the current partition of each process, if there are new processes and the partitions stay the same.
pub(crate) fn joined_partitions<'a>(request: &PartitionRequest<'a>) -> Option<&'a [Option<u32>]> {
    let current = request.current.filter(|current| current.contains(&None))?;
    let used: BTreeSet<u32> = current.iter().flatten().copied().collect();
    used.into_iter().eq(0..request.partitions).then_some(current)
}

struct Round<'a, S> {
    assigner: &'a ConstrainedAssigner<'a>,
    partition_tags: PartitionTags,
    assigned: Vec<bool>,
    partial: S,
    /// The number of processes in each partition.
    members: Vec<u32>,
    /// Whether this is the first attempt.
    is_first_attempt: bool,
    shortlist: Option<Shortlist>,
}

impl<S: PartialAssignment> Round<'_, S> {
    /// Assigns all processes, or fails with the one that has no allowed partition.
    fn run(&mut self, first: &[u32], homes: bool) -> Result<(), u32> {
        first.iter().try_for_each(|process| self.choose(*process))?;
        let assigner = self.assigner;
        let order = if self.is_first_attempt { &assigner.first_order } else { &assigner.order };
        if homes {
            for &process in order {
                let home = assigner.homes.get(process as usize).copied().flatten();
                let home = home
                    .filter(|home| !self.is_assigned(process) && self.is_allowed(process, *home));
                home.into_iter().for_each(|home| self.put(process, home));
            }
        }
        order.iter().try_for_each(|process| self.choose(*process))
    }

    fn is_assigned(&self, process: u32) -> bool {
        self.assigned[process as usize]
    }

    fn choose(&mut self, process: u32) -> Result<(), u32> {
        if self.is_assigned(process) {
            return Ok(());
        }
        let mut shortlist = self.shortlist.take();
        let is_allowed = |place: u32| self.is_allowed(process, place);
        let rank = |place: &u32| self.partial.rank(process, *place);
        let best = match &mut shortlist {
            Some(it) => {
                it.of(self.assigner.view.tags(process), is_allowed).into_iter().max_by_key(rank)
            }
            None => (0..self.assigner.partitions).filter(|it| is_allowed(*it)).max_by_key(rank),
        };
        self.shortlist = shortlist;
        best.map(|place| self.put(process, place)).ok_or(process)
    }

    fn is_allowed(&self, process: u32, partition: u32) -> bool {
        let tags = self.assigner.view.tags(process);
        partition < self.assigner.partitions
            && self.partition_tags.fits(tags, partition)
            && !(self.is_first_attempt
                && tags.iter().any(|tag| self.is_claimed_for_other(partition, *tag)))
    }

    /// Returns whether a partition is claimed for another value of the tag's key.
    fn is_claimed_for_other(&self, partition: u32, tag: Tag) -> bool {
        let of = |value| (partition, Tag { value, ..tag });
        let mut claims = self.assigner.claims.range(of(0)..=of(u32::MAX));
        claims.next().is_some_and(|(_, claim)| claim.value != tag.value)
    }

    fn put(&mut self, process: u32, partition: u32) {
        self.partition_tags.put(self.assigner.view.tags(process), partition);
        self.assigned[process as usize] = true;
        self.members[partition as usize] += 1;
        self.partial.put(process, partition);
        if let Some(shortlist) = &mut self.shortlist {
            let fullness = (self.partial.fullness(partition), self.members[partition as usize]);
            shortlist.put(partition, self.assigner.view.tags(process), fullness);
        }
    }
}

/// Claims partitions for label values: the largest partition goes to the value with the most
/// unclaimed load.
fn claims(
    view: &NetworkView<'_>,
    size: impl Fn(u32) -> i64,
    targets: &[i64],
) -> BTreeSet<(u32, Tag)> {
    let mut left: BTreeMap<Tag, i64> = BTreeMap::new();
    for process in view.numbers() {
        for tag in view.tags(process) {
            let label = matches!(view.tag_keys().get(tag.key as usize), Some(TagKey::Label(_)));
            if label {
                *left.entry(*tag).or_default() += size(process);
            }
        }
    }
    let mut partitions: Vec<(i64, u32)> = targets.iter().copied().zip(0..).collect();
    partitions.sort_unstable_by_key(|(target, partition)| (Reverse(*target), *partition));
    let keys: BTreeSet<u32> = left.keys().map(|tag| tag.key).collect();
    let mut claims = BTreeSet::new();
    for key in keys {
        let of = |value| Tag { key, value };
        let left =
            left.range(of(0)..=of(u32::MAX)).map(|(tag, left)| (*left, Reverse(*tag))).collect();
        claim(left, &partitions, &mut claims);
    }
    claims
}

/// Claims partitions for the values of one label, each given with its unclaimed load.
fn claim(
    mut values: BTreeSet<(i64, Reverse<Tag>)>,
    partitions: &[(i64, u32)],
    claims: &mut BTreeSet<(u32, Tag)>,
) {
    let mut without = values.clone();
    let mut at = 0;
    while let Some(&(target, partition)) = partitions.get(at) {
        // Every value gets at least one partition.
        let reserved_from = partitions.len().saturating_sub(without.len());
        let eligible = if at >= reserved_from { &without } else { &values };
        let Some(&(left, tag)) = eligible.last() else { return };
        if without.remove(&(left, tag)) || left >= target - left {
            values.remove(&(left, tag));
            values.insert((left - target, tag));
            claims.insert((partition, tag.0));
            at += 1;
        } else {
            // Skip the partitions that the value would not half fill.
            at = partitions.partition_point(|(target, _)| left < target - left).min(reserved_from);
        }
    }
}
