//! The index of the deletions in the history, for reads at earlier revisions.
//!
//! A bulk event, such as the deletion of a network, is only listed, so that apply does not pay for each of its keys
//! twice more. Readers search it by its own index. The history's size bounds the number of such events.

use std::{iter, sync::Arc};

use super::{History, SLOW_CHANGES_MIN};
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange, PartitionId},
    },
    store::{
        record::{Record, Versioned},
        work,
    },
    streams::{
        event::{Change, Event},
        watch::holder,
    },
};

type Deletion<'a> = (&'a Key, Revision, &'a Arc<Versioned<Record>>);

/// The deleted records of all retained events.
#[derive(Debug, Clone, Default)]
pub(super) struct DeletedRecords {
    by_key: imbl::OrdMap<(Key, Revision), Arc<Versioned<Record>>>,
    /// The connections and allocations among them, by each of their partitions.
    by_partition: imbl::OrdSet<(PartitionId, Revision, Key)>,
    /// The events whose deletions are in neither.
    bulk: imbl::OrdSet<Revision>,
}

impl DeletedRecords {
    pub(super) fn add(&mut self, event: &Event) {
        // A reader also passes the other changes of a bulk event, so most must be deletions.
        let count = deletions(event).count();
        if count >= SLOW_CHANGES_MIN.max(event.changes.len() / 2) {
            self.bulk.insert(event.revision);
            return;
        }
        for (key, revision, record) in deletions(event) {
            self.by_key.insert((key.clone(), revision), Arc::clone(record));
            for id in partitions_of(key, record) {
                self.by_partition.insert((id, revision, key.clone()));
            }
        }
    }

    pub(super) fn remove(&mut self, event: &Event) {
        if self.bulk.remove(&event.revision).is_some() || self.by_key.is_empty() {
            return;
        }
        for (key, revision, record) in deletions(event) {
            self.by_key.remove(&(key.clone(), revision));
            for id in partitions_of(key, record) {
                self.by_partition.remove(&(id, revision, key.clone()));
            }
        }
    }
}

impl History {
    /// Returns the records of a range that were deleted after `revision`, by key and then by time.
    pub(crate) fn deleted_after<'a>(
        &'a self,
        range: &'a KeyRange,
        revision: Revision,
    ) -> impl Iterator<Item = (&'a Key, &'a Arc<Versioned<Record>>)> {
        let later = self.deleted.by_key.range((range.first(), revision)..);
        let within = later.take_while(|((key, _), _)| range.contains(key));
        let within = within.map(|((key, at), record)| (key, *at, record));
        let mut single = within.filter(move |it| it.1 > revision).peekable();

        let bulk = self.deleted.bulk.range(revision.next()..);
        let mut bulk: Vec<_> = bulk.map(|at| self.deleted_in_bulk(range, *at).peekable()).collect();
        iter::from_fn(move || {
            let heads = bulk.iter_mut().filter_map(|it| Some((position(it.peek()?), it)));
            let next = match heads.min_by_key(|(head, _)| *head) {
                Some((head, event)) => {
                    single.next_if(|it| position(it) < head).or_else(|| event.next())
                }
                None => single.next(),
            };
            work::visit();
            next.map(|(key, _, record)| (key, record))
        })
    }

    /// Returns the last revision before `before` at which a key was deleted.
    pub(super) fn last_deletion(&self, key: &Key, before: Revision) -> Option<Revision> {
        let earlier = (key.clone(), Revision(0))..(key.clone(), before);
        let single = self.deleted.by_key.range(earlier).next_back().map(|((_, at), _)| *at);

        let deletes = |at: &Revision| self.change(key, *at).is_some_and(|it| it.current.is_none());
        single.max(self.deleted.bulk.range(..before).rev().copied().find(deletes))
    }

    /// Returns the connections and allocations of a partition that were deleted after `revision`.
    pub(crate) fn deleted_of(&self, id: &PartitionId, revision: Revision) -> Vec<Key> {
        let later =
            self.deleted.by_partition.range((id.clone(), revision.next(), Key::entry(""))..);
        let single = later.take_while(|(partition, ..)| partition == id);
        let mut keys: Vec<Key> = single.map(|(.., key)| key.clone()).collect();

        for at in self.deleted.bulk.range(revision.next()..) {
            let retained = self.retained(*at).expect("a listed event is retained");
            let event = &retained.event;
            let sorted = retained.index().deleted_by_partition.get_or_init(|| by_partition(event));
            let later = &sorted[sorted.partition_point(|(partition, _)| partition < id)..];
            let own = later.iter().take_while(|(partition, _)| partition == id);
            keys.extend(own.map(|(_, position)| event.changes[*position].key.clone()));
        }
        keys
    }

    fn deleted_in_bulk<'a>(
        &'a self,
        range: &'a KeyRange,
        revision: Revision,
    ) -> impl Iterator<Item = Deletion<'a>> {
        let event = &self.retained(revision).expect("a listed event is retained").event;
        let index = self.index_of(event).expect("a bulk event has an index");
        let later =
            index.positions_from(event, &range.first()).iter().map(|at| &event.changes[*at]);
        later.take_while(|it| range.contains(&it.key)).filter_map(move |it| deletion(it, revision))
    }
}

/// Returns the ends of a connection, or the partition that holds an allocation.
fn partitions_of(key: &Key, record: &Versioned<Record>) -> Vec<PartitionId> {
    match &record.value {
        Record::Connection(_) => key.as_connection().into_iter().flat_map(|id| id.ends()).collect(),
        other => holder(other).cloned().into_iter().collect(),
    }
}

/// Returns the positions of an event's deleted connections and allocations, sorted by partition.
fn by_partition(event: &Event) -> Box<[(PartitionId, usize)]> {
    let mut all = Vec::new();
    for (position, change) in event.changes.iter().enumerate() {
        if let Some((key, _, record)) = deletion(change, event.revision) {
            all.extend(partitions_of(key, record).into_iter().map(|id| (id, position)));
        }
    }
    all.sort_unstable();
    all.into()
}

fn position<'a>(deletion: &Deletion<'a>) -> (&'a Key, Revision) {
    (deletion.0, deletion.1)
}

fn deletions(event: &Event) -> impl Iterator<Item = Deletion<'_>> {
    event.changes.iter().filter_map(|it| deletion(it, event.revision))
}

fn deletion(change: &Change, revision: Revision) -> Option<Deletion<'_>> {
    let record = change.previous.as_ref().filter(|_| change.current.is_none())?;
    Some((&change.key, revision, record))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, Kind, Level, Stamp, apply,
        fixtures::{accept, chain, empty_state, name, partition},
    };

    #[test]
    fn bulk_and_single_deletions_are_merged_and_expire() {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        for partitions in [20, 4_100, 200, 4_200, 3] {
            accept(&mut state, &Command::ApplyNetwork(chain("n", partitions)));
            accept(&mut state, &Command::DeleteNetwork { name: name("n") });
        }
        assert_eq!(state.history.deleted.bulk.len(), 2);

        let range = KeyRange::Prefix(Kind::Partition, "n/1".into());
        for revision in (0..=state.revision.0).map(Revision) {
            let all = state.history.from(revision.next()).flat_map(|it| deletions(it));
            let mut expected: Vec<_> = all.filter(|it| range.contains(it.0)).collect();
            expected.sort_by_key(position);
            let found = state.history.deleted_after(&range, revision);
            assert!(found.eq(expected.iter().map(|it| (it.0, it.2))), "after {revision}");

            let id = partition("n/10");
            let all = state.history.from(revision.next()).flat_map(|it| deletions(it));
            let expected = all.filter(|it| partitions_of(it.0, it.2).contains(&id)).count();
            assert_eq!(state.history.deleted_of(&id, revision).len(), expected);
        }

        apply(&mut state, Stamp::at(1 << 40), &Command::ApplyNetwork(chain("n", 1)));
        let DeletedRecords { by_key, by_partition, bulk } = &state.history.deleted;
        assert!(by_key.is_empty() && by_partition.is_empty() && bulk.is_empty());
    }
}
