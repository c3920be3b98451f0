//! Follows the registry's changes, and sums up the keys that the cluster's own moves have left unserved.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Event, Name, OwnerState, Partition, PartitionId, PartitionState, PartitionStatus, RecordValue,
    Replicas, Revision, State, Worker, WorkerState,
};

use crate::world::SET;

/// The documented limit for optional moves, and separately for drains.
const UNSERVED_SHARE_MAX: f64 = 0.25;

pub(crate) struct Moves {
    first_count: u32,
    seen: Revision,
    active: BTreeSet<Name>,
    /// The workers that the operator has drained, and that need not leave.
    drained: BTreeSet<Name>,
    /// The workers whose present sessions are about to end. Undraining them does not change that.
    dismissed: BTreeSet<Name>,
    shards: BTreeMap<u32, Shard>,
}

/// Why a shard was taken from an owner that served it, and could have gone on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Move,
    Drain,
}

#[derive(Default)]
struct Shard {
    is_assigned: bool,
    is_loaded: bool,
    /// The count of the set that it is a shard of, after a resize.
    count: Option<u32>,
    /// Whether an operator or its program has asked for its pending move.
    is_ordered: bool,
    /// Set until it is served again.
    taken_by: Option<Cause>,
}

impl Moves {
    pub(crate) fn new(first_count: u32) -> Self {
        Self {
            first_count,
            seen: Revision::default(),
            active: BTreeSet::new(),
            drained: BTreeSet::new(),
            dismissed: BTreeSet::new(),
            shards: BTreeMap::new(),
        }
    }

    pub(crate) fn order(&mut self, id: &PartitionId) {
        self.shards.entry(id.index()).or_default().is_ordered = true;
    }

    /// The operator drains a worker while another can take its shards.
    pub(crate) fn drain(&mut self, worker: Name) {
        self.drained.insert(worker);
    }

    /// A worker stops or is evicted, so its shards cannot wait.
    pub(crate) fn dismiss(&mut self, worker: &Name) {
        self.drained.remove(worker);
        self.dismissed.insert(worker.clone());
    }

    /// Reads the new events. Returns the first violation in them.
    pub(crate) fn follow(&mut self, state: &State) -> Option<String> {
        let mut violation = None;
        for event in state.history().from(self.seen.next()) {
            assert_eq!(event.revision, self.seen.next(), "the history is complete");
            self.seen = event.revision;
            self.read(event);

            for cause in [Cause::Move, Cause::Drain] {
                let taken = self.shards.iter().filter(|(_, shard)| shard.taken_by == Some(cause));
                let count = |shard: &Shard| f64::from(shard.count.unwrap_or(self.first_count));
                let share: f64 = taken.clone().map(|(_, shard)| 1.0 / count(shard)).sum();
                if share > UNSERVED_SHARE_MAX + f64::EPSILON {
                    let numbers: Vec<_> = taken.map(|(number, _)| number).collect();
                    violation
                        .get_or_insert(format!("{cause:?} {numbers:?} after {:?}", event.origin));
                }
            }
        }
        violation
    }

    fn read(&mut self, event: &Event) {
        for (name, before, worker) in changes::<Worker>(event) {
            if before.and_then(|it| it.session) != worker.and_then(|it| it.session) {
                self.dismissed.remove(&name);
            }
            let is_copy = name.as_str().starts_with(SET) && !self.dismissed.contains(&name);
            match is_copy && worker.is_some_and(|it| it.state == WorkerState::Active) {
                true => self.active.insert(name),
                false => self.active.remove(&name),
            };
        }
        for (id, _, status) in changes::<PartitionStatus>(event).filter(|it| is_shard(&it.0)) {
            let shard = self.shards.entry(id.index()).or_default();
            // A worker that stops must give up its shards, whether or not it can save them.
            let stays =
                |worker: &Name| self.active.contains(worker) || self.drained.contains(worker);
            let is_given_back = status.is_some_and(|status| {
                status.state == OwnerState::Failed && status.worker.as_ref().is_some_and(stays)
            });
            if is_given_back && shard.is_assigned && shard.is_loaded && !shard.is_ordered {
                shard.taken_by = Some(Cause::Move);
            }
        }
        for (id, _, partition) in changes::<Partition>(event).filter(|it| is_shard(&it.0)) {
            let partition = partition.unwrap();
            let shard = self.shards.entry(id.index()).or_default();
            if shard.is_assigned && partition.state == PartitionState::Releasing {
                let owner = &partition.owner.as_ref().unwrap().worker;
                let is_ordered = std::mem::take(&mut shard.is_ordered);
                if shard.is_loaded && !is_ordered {
                    if self.active.contains(owner) {
                        shard.taken_by = Some(Cause::Move);
                    } else if self.drained.contains(owner) && !self.active.is_empty() {
                        shard.taken_by = Some(Cause::Drain);
                    }
                }
            }
            shard.is_assigned = partition.state == PartitionState::Assigned;
        }
        for (id, _, status) in changes::<PartitionStatus>(event).filter(|it| is_shard(&it.0)) {
            let shard = self.shards.get_mut(&id.index()).unwrap();
            shard.is_loaded = status.is_some_and(|it| it.state == OwnerState::Serving);
        }
        for (id, before, after) in changes::<Replicas>(event).filter(|it| is_shard(&it.0)) {
            let Some(after) = after else { continue };
            let parent = before.and_then(|it| it.parent).filter(|_| after.parent.is_none());
            let taken_by = parent.and_then(|parent| self.shards[&parent].taken_by);
            let shard = self.shards.get_mut(&id.index()).unwrap();
            shard.taken_by = taken_by.or(shard.taken_by);
            shard.count = after.shard_counts.last().copied();
        }
        for shard in self.shards.values_mut() {
            // A drain also empties the last worker: the operator has asked for that.
            let has_no_taker = shard.taken_by == Some(Cause::Drain) && self.active.is_empty();
            if shard.is_assigned && shard.is_loaded || has_no_taker {
                shard.taken_by = None;
            }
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
