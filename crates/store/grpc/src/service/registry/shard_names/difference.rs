//! Compares a list of names with a named set, and cuts the difference into commands. Pure.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Change, Command, Key, KeyRange, Kind, Name, Partition, PartitionId, PartitionNeeds,
    PartitionState, Reason, Record, RecordValue as _, Rejection, SetCommand, State,
    internal::shard_set::{
        Members, SHARDS_PER_REVISION_MAX, options_of, require_named, size_after,
    },
};
use quorate_proto::ConvertError;
use serde::Serialize;

/// The most shards that one command changes. With the longest names, its revision still fits a watcher's message of 4 MiB.
pub(super) const BATCH_NAMES_MAX: usize = SHARDS_PER_REVISION_MAX as usize;
/// The part of that message that one shard may take, without its needs and labels.
const SHARD_BYTES_MAX: usize = 2_000;
/// The bytes of a need or a label in a message, besides its text.
const ENTRY_OVERHEAD_BYTES: usize = 16;

/// What a list of names means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum Goal {
    Add,
    Remove,
    Sync { is_forced: bool },
}

/// A validated list.
#[derive(Debug)]
pub(super) struct Wanted {
    set: Name,
    ids: BTreeSet<PartitionId>,
    goal: Goal,
    /// The own needs that the listed partitions are to have. `None`: those that exist keep theirs.
    needs: Option<PartitionNeeds>,
}

/// Partitions that leave and join a set, and those that stay with other needs.
#[derive(Debug, Default)]
pub(super) struct Difference {
    pub(super) removed: Vec<PartitionId>,
    pub(super) added: Vec<PartitionId>,
    pub(super) updated: Vec<PartitionId>,
}

/// What makes a set as it is wanted.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) difference: Difference,
    /// The size of the set afterwards.
    pub(super) count: u32,
    /// The partitions that a sync has compared its list with. Adding and removing do not depend on the others.
    basis: Option<Members>,
    needs: Option<PartitionNeeds>,
    /// The most shards of one command.
    batch_max: usize,
}

impl Wanted {
    /// Validates all names. An error has the position of the first bad one.
    pub(super) fn parse(
        set: &Name,
        names: &[String],
        goal: Goal,
        needs: Option<PartitionNeeds>,
    ) -> Result<Self, ConvertError> {
        let mut ids = BTreeSet::new();
        for (at, name) in names.iter().enumerate() {
            let id = PartitionId::named(set.clone(), name);
            ids.insert(
                id.map_err(|fault| ConvertError::new(format!("names[{at}]"), fault.to_string()))?,
            );
        }
        Ok(Self { set: set.clone(), ids, goal, needs })
    }

    /// Compares the list with the set. Only a sync visits partitions that are not in the list.
    pub(super) fn plan(&self, state: &State) -> Result<Plan, Rejection> {
        require_named(state, &self.set)?;
        let is_present =
            |id: &&PartitionId| state.partition(id).is_some_and(|found| is_live(found));

        let mut difference = Difference::default();
        let mut basis = None;
        if self.goal == Goal::Remove {
            difference.removed = self.ids.iter().filter(is_present).cloned().collect();
        } else {
            difference.added = self.ids.iter().filter(|id| !is_present(id)).cloned().collect();
        }
        if let Some(needs) = &self.needs {
            let none = PartitionNeeds::default();
            let differs = |id: &&PartitionId| {
                let record = state.get(&Key::of::<PartitionNeeds>(id));
                record.and_then(|record| PartitionNeeds::of(&record.value)).unwrap_or(&none)
                    != needs
            };
            difference.updated =
                self.ids.iter().filter(is_present).filter(differs).cloned().collect();
        }
        if let Goal::Sync { is_forced } = self.goal {
            difference.removed = self.unlisted(state);
            basis = Some(state.members_of(&self.set));
            if !is_forced {
                self.refuse_loss(difference.removed.len(), state.partitions_in(&self.set))?;
            }
        }

        let count = size_after(state, &self.set, difference.added.len(), difference.removed.len())?;
        Ok(Plan {
            difference,
            count,
            basis,
            needs: self.needs.clone(),
            batch_max: self.batch_max(state),
        })
    }

    /// Returns fewer than [`BATCH_NAMES_MAX`] if the shards have needs or labels, which each shard's records repeat.
    fn batch_max(&self, state: &State) -> usize {
        let defaults = options_of(state, &self.set);
        let mut bytes = entry_bytes(&defaults.needs, &defaults.requires);
        if let Some(own) = &self.needs {
            bytes += 2 * entry_bytes(&own.needs, &own.requires);
        }
        // A change has the record before and after.
        (BATCH_NAMES_MAX * SHARD_BYTES_MAX / (SHARD_BYTES_MAX + 2 * bytes)).max(1)
    }

    fn unlisted(&self, state: &State) -> Vec<PartitionId> {
        let range = KeyRange::in_network(Kind::Partition, &self.set);
        let live = state.range(&range).filter(|(_, record)| is_live_record(&record.value));
        let ids = live.filter_map(|(key, _)| key.as_partition());
        let mut unlisted: Vec<_> = ids.filter(|id| !self.ids.contains(id)).collect();
        unlisted.sort_unstable();
        unlisted
    }

    /// Refuses a list that looks like the output of a program that has failed.
    fn refuse_loss(&self, removed: usize, size: u32) -> Result<(), Rejection> {
        let set = &self.set;
        let message = if self.ids.is_empty() {
            format!("the list is empty, so shard set {set} would have no shards (it has {size})")
        } else if 2 * removed > size as usize {
            format!(
                "the list would remove {removed} of the {size} shards of shard set {set}, which is more than half"
            )
        } else {
            return Ok(());
        };
        Err(Rejection {
            field: "force".into(),
            rule: "must be set for an empty list, and to remove more than half of a set".into(),
            ..Rejection::new(Reason::PreconditionFailed, message)
        })
    }
}

impl Plan {
    /// Returns the commands, each with what it changes. Removals come first, so that a full set has room for the additions, and
    /// a sync that is repeated after an interruption removes no larger a share.
    pub(super) fn into_batches(self, set: &Name) -> impl Iterator<Item = (Command, Difference)> {
        let Self { difference, mut basis, needs, batch_max, count: _ } = self;
        let mut removed = difference.removed.into_iter();
        let mut added = difference.added.into_iter();
        let mut updated = difference.updated.into_iter();
        std::iter::from_fn(move || {
            let mut batch = Difference::default();
            batch.removed.extend(removed.by_ref().take(batch_max));
            batch.added.extend(added.by_ref().take(batch_max - batch.len()));
            batch.updated.extend(updated.by_ref().take(batch_max - batch.len()));
            if batch.len() == 0 {
                return None;
            }

            let name = set.clone();
            if let Some(needs) = needs.clone() {
                let names = [names(&batch.added), names(&batch.updated)].concat();
                return Some((Command::Set(SetCommand::Add { name, names, needs }), batch));
            }
            let add = names(&batch.added);
            let remove = names(&batch.removed);
            let Some(members) = &mut basis else {
                return Some((Command::Set(SetCommand::Change { name, add, remove }), batch));
            };
            let command = SetCommand::Sync { name, add, remove, basis: *members };
            batch.ids().for_each(|id| members.toggle(id));
            Some((Command::Set(command), batch))
        })
    }
}

impl Difference {
    /// Returns the partitions that the changes of one revision remove, add and update.
    pub(super) fn of(changes: &[Change]) -> Self {
        let mut difference = Self::default();
        for change in changes {
            difference.updated.extend(change.key.id::<PartitionNeeds>());
            let Some(id) = change.key.as_partition() else { continue };
            let was_live =
                change.previous.as_ref().is_some_and(|record| is_live_record(&record.value));
            let is_live =
                change.current.as_ref().is_some_and(|record| is_live_record(&record.value));
            match (was_live, is_live) {
                (true, false) => difference.removed.push(id),
                (false, true) => difference.added.push(id),
                _ => {}
            }
        }
        let replaced: BTreeSet<_> = difference.removed.iter().chain(&difference.added).collect();
        difference.updated.retain(|id| !replaced.contains(id));
        difference
    }

    pub(super) fn len(&self) -> usize {
        self.removed.len() + self.added.len() + self.updated.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &PartitionId> {
        self.removed.iter().chain(&self.added).chain(&self.updated)
    }

    pub(super) fn append(&mut self, later: Self) {
        self.removed.extend(later.removed);
        self.added.extend(later.added);
        self.updated.extend(later.updated);
    }
}

/// Returns the names that partitions have within their set.
pub(super) fn names(ids: &[PartitionId]) -> Vec<String> {
    ids.iter().map(|id| id.name().into_owned()).collect()
}

fn entry_bytes(needs: &BTreeMap<Name, u64>, labels: &BTreeMap<String, String>) -> usize {
    let needs = needs.keys().map(|resource| resource.as_str().len());
    let labels = labels.iter().map(|(label, value)| label.len() + value.len());
    needs.chain(labels).map(|bytes| bytes + ENTRY_OVERHEAD_BYTES).sum()
}

/// A removed partition keeps its record until its owner has released it.
fn is_live(partition: &Partition) -> bool {
    partition.state != PartitionState::Deleted
}

fn is_live_record(record: &Record) -> bool {
    Partition::of(record).is_some_and(is_live)
}
