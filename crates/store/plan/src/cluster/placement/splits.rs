//! Proposes the splits of a resize, and keeps the children with their parent.

use std::collections::BTreeMap;

use quorate_core::{
    Name, PartitionId, Replicas, State, WorkerState,
    internal::{
        needs::{Clearance, is_outdated},
        policy::{PROBATION_CRASHES, is_served, of_partition},
        replicas,
        timing::PATIENCE_MS,
    },
};

use crate::cluster::{balancing::rebalance::Draft, view::ClusterView};

/// Returns the sets that may have shards to split: they were resized, and some of their shards are unowned.
pub(crate) fn resizing_sets<'a>(view: &'a ClusterView, state: &State) -> Vec<&'a Name> {
    let unowned = view.sums.unplaced.iter().map(|it| &view.partitions[*it as usize].id);
    let mut samples = BTreeMap::new();
    for id in unowned {
        samples.entry(&id.network).or_insert(id);
    }
    samples.retain(|_, id| {
        replicas::of_partition(state, id).is_some_and(|it| !it.shard_counts.is_empty())
    });
    samples.into_keys().collect()
}

/// Returns the shards of a set that can split now, in the order of their turns. Those that no owner can serve come last, since
/// they may be too large.
pub(crate) fn ready(state: &State, set: &Name, now_ms: u64) -> Vec<PartitionId> {
    let mut served = Vec::new();
    let mut broken = Vec::new();
    let mut last_failure = None;
    let mut clearance = Clearance::of(state);
    for (id, record) in state.all_in::<Replicas>(set).filter(|(_, it)| it.splits_into.is_some()) {
        // The keys that go to a child without its grant would be unserved.
        if children(&id, record).any(|child| clearance.awaited(&child).is_some()) {
            continue;
        }

        // A split would release it, whether or not its new needs can be met.
        if is_outdated(state, &id) {
            continue;
        }

        let facts = of_partition(state, &id).cloned().unwrap_or_default();
        let Some(owner) = record.owner.as_ref().and_then(|it| state.worker(it)) else {
            let is_broken = facts.failures.count > 0 || facts.crashes >= PROBATION_CRASHES;
            broken.extend(is_broken.then_some(id));
            continue;
        };
        if let Some(handoff) = facts.handoff.as_ref().filter(|handoff| handoff.has_failed) {
            last_failure = last_failure.max(Some((handoff.began_ms, id.clone())));
        }

        // A split replaces a move that is stuck.
        let is_moving = facts.moving_ms.is_some_and(|at_ms| now_ms < at_ms + PATIENCE_MS);
        let is_held = facts.failures.is_unsaved && now_ms < facts.failures.last_ms + PATIENCE_MS;
        let stays = owner.state == WorkerState::Active && !is_moving && !is_held;
        if stays && facts.may_split(state) && is_served(state, &id) {
            served.push(id);
        }
    }

    // The turn passes on from the last shard that has failed, so that those which cannot be saved block no others.
    if let Some((_, failed)) = last_failure {
        let next = served.partition_point(|id| *id <= failed);
        served.rotate_left(next);
    }
    if served.is_empty() { broken } else { served }
}

/// Returns the new shards that a shard is to split off.
fn children<'a>(
    id: &'a PartitionId,
    record: &Replicas,
) -> impl Iterator<Item = PartitionId> + use<'a> {
    let counts = record.shard_counts.last().copied().zip(record.splits_into);
    let indexes =
        counts.map(|(before, after)| (id.index() + before..after).step_by(before as usize));
    indexes.into_iter().flatten().map(|index| PartitionId::new(id.network.clone(), index))
}

impl Draft<'_> {
    /// Returns the worker of a new shard's parent, unless that has its share of the resized set already.
    pub(crate) fn parents_worker(&self, partition: u32) -> Option<u32> {
        let view = self.usage.view;
        let worker = view.ties.of.get(&partition)?.split_on?;
        let set = &view.partitions[partition as usize].id.network;

        let copies = self.by_load().filter(|it| view.lacks(partition, *it).is_none()).count();
        let owned = match view.network_of.is_empty() {
            true => self.usage.members(worker).len(),
            false => self.usage.kin(partition, worker) as usize,
        };
        ((owned + 1) * copies <= view.count_in(set)).then_some(worker)
    }
}
