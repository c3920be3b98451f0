//! Follows the registry's changes, and sums up the keys that the cluster's own moves have left unserved.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Event, Name, OwnerState, Partition, PartitionId, PartitionState, PartitionStatus, RecordValue,
    Replicas, Revision, State, Worker, WorkerState,
};

use crate::world::{SET, SHARDS};

/// The documented limit.
const UNSERVED_SHARE_MAX: f64 = 0.25;

#[derive(Default)]
pub(crate) struct Moves {
    seen: Revision,
    active: BTreeSet<Name>,
    shards: BTreeMap<u32, Shard>,
}

#[derive(Default)]
struct Shard {
    is_assigned: bool,
    is_loaded: bool,
    /// The count of the set that it is a shard of, after a resize.
    count: Option<u32>,
    /// Whether an operator has asked for its pending move.
    is_ordered: bool,
    /// Whether an optional move has taken it from an owner that served it, and it was not served since.
    is_taken: bool,
}

impl Moves {
    pub(crate) fn order(&mut self, id: &PartitionId) {
        self.shards.entry(id.index).or_default().is_ordered = true;
    }

    /// Reads the new events. Returns the first violation in them.
    pub(crate) fn follow(&mut self, state: &State) -> Option<String> {
        let mut violation = None;
        for event in state.history().from(self.seen.next()) {
            assert_eq!(event.revision, self.seen.next(), "the history is complete");
            self.seen = event.revision;
            self.read(event);

            let taken = self.shards.iter().filter(|(_, it)| it.is_taken);
            let shares = taken.clone().map(|(_, it)| 1.0 / f64::from(it.count.unwrap_or(SHARDS)));
            if shares.sum::<f64>() > UNSERVED_SHARE_MAX {
                let numbers: Vec<_> = taken.map(|(number, _)| number).collect();
                violation.get_or_insert(format!("{numbers:?} after {:?}", event.origin));
            }
        }
        violation
    }

    fn read(&mut self, event: &Event) {
        for (name, _, worker) in changes::<Worker>(event) {
            match worker.is_some_and(|it| it.state == WorkerState::Active) {
                true => self.active.insert(name),
                false => self.active.remove(&name),
            };
        }
        for (id, _, partition) in changes::<Partition>(event).filter(|it| is_shard(&it.0)) {
            let partition = partition.unwrap();
            let shard = self.shards.entry(id.index).or_default();
            if shard.is_assigned && partition.state == PartitionState::Releasing {
                let stays = self.active.contains(&partition.owner.as_ref().unwrap().worker);
                let is_ordered = std::mem::take(&mut shard.is_ordered);
                shard.is_taken |= shard.is_loaded && stays && !is_ordered;
            }
            shard.is_assigned = partition.state == PartitionState::Assigned;
        }
        for (id, _, status) in changes::<PartitionStatus>(event).filter(|it| is_shard(&it.0)) {
            let shard = self.shards.get_mut(&id.index).unwrap();
            shard.is_loaded = status.is_some_and(|it| it.state == OwnerState::Serving);
        }
        for (id, before, after) in changes::<Replicas>(event).filter(|it| is_shard(&it.0)) {
            let Some(after) = after else { continue };
            let parent = before.and_then(|it| it.parent).filter(|_| after.parent.is_none());
            let is_taken = parent.is_some_and(|it| self.shards[&it].is_taken);
            let shard = self.shards.get_mut(&id.index).unwrap();
            shard.is_taken |= is_taken;
            shard.count = after.shard_counts.last().copied();
        }
        for shard in self.shards.values_mut() {
            shard.is_taken &= !(shard.is_assigned && shard.is_loaded);
        }
    }
}

fn is_shard(id: &PartitionId) -> bool {
    id.network.as_str() == SET
}

fn changes<T: RecordValue>(event: &Event) -> impl Iterator<Item = (T::Id, Option<&T>, Option<&T>)> {
    event.changes.iter().filter_map(|change| {
        let [before, after] =
            [&change.previous, &change.current].map(|it| T::of(&it.as_ref()?.value));
        Some((change.key.id::<T>()?, before, after))
    })
}
