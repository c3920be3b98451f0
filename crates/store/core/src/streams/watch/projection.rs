//! The records and changes that a subscriber gets from a state.
//!
//! Invariant: one predicate, [`Projection::shows`], defines both the snapshot and the changes. So the changes of a
//! revision lead from the snapshot before it to the snapshot at it: a record that enters the view comes as a put, and
//! one that leaves it as a deletion, or as a put whose value no longer names the worker.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use super::{
    family, past::record_at, rows::Rows, selection::Selection, topic::Topic, viewer::Viewer,
};
use crate::{
    access::{AccountName, Area},
    base::{
        id::Revision,
        key::{Key, Kind, PartitionId},
    },
    store::{
        record::{Record, Versioned},
        reply::KeyedRecord,
        state::State,
    },
    streams::{
        event::{Change, Event},
        filter::Filter,
        view::join::View,
    },
};

/// A selection, applied to a state and its history under the roles of that state.
#[derive(Debug)]
pub struct Projection<'a> {
    selection: &'a Selection,
    state: &'a State,
    /// The filter's conditions on network, partition and worker.
    scope: Filter,
    topic: Topic,
    viewer: Option<Viewer>,
    rows: Rows<'a>,
}

impl<'a> Projection<'a> {
    /// Applies a selection to a state.
    #[must_use]
    pub fn new(selection: &'a Selection, state: &'a State) -> Self {
        let viewer = selection.viewer().map(|account| Viewer::current(state, account));
        let Filter { network, partition, worker, .. } = selection.filter.clone();
        let scope = Filter { network, partition, worker, ..Filter::default() };
        let account = View::named_by(&selection.filter).next().and(selection.viewer());
        let rows = Rows::new(state, &selection.filter, account);
        Self { selection, state, scope, topic: selection.topic(), viewer, rows }
    }

    /// Returns whether a record of revision `at` is in the subscriber's view.
    #[must_use]
    pub fn shows(&self, key: &Key, record: &Record, at: Revision) -> bool {
        (self.selection.filter.matches_record(key, record) || self.is_related(key, at))
            && self.viewer.as_ref().is_none_or(|it| match self.selection.filter.is_listing() {
                true => it.lists(self.state, key, at),
                false => it.sees(self.state, key, record, at),
            })
    }

    /// Returns what a snapshot of `kind` has for a current record: the record itself, its row in a view, or nothing.
    #[must_use]
    pub fn item(
        &self,
        kind: Kind,
        key: &Key,
        record: &Arc<Versioned<Record>>,
    ) -> Option<KeyedRecord> {
        let now = self.state.revision;
        match View::of(kind).map(|view| view.key(key)) {
            Some(key) => self.rows.get(&key, now).map(|row| (key, row)),
            None => self.shows(key, &record.value, now).then(|| (key.clone(), Arc::clone(record))),
        }
    }

    /// Returns the rows of views that the subscriber gets.
    #[must_use]
    pub fn rows(&self) -> &Rows<'a> {
        &self.rows
    }

    /// Returns how an event of the history changes the subscriber's view. It must not [overflow](Rows::overflows).
    #[must_use]
    pub fn changes(&self, event: &'a Event) -> Vec<Cow<'a, Change>> {
        let mut changes = self.stored_changes(event);
        changes.extend(self.rows.changes(event).into_iter().map(Cow::Owned));
        changes
    }

    fn stored_changes(&self, event: &'a Event) -> Vec<Cow<'a, Change>> {
        let filter = &self.selection.filter;
        if filter.has_only_views() {
            return Vec::new();
        }
        let candidates = self.topic.changes(self.state, event);
        if self.selection.related.is_empty() && self.viewer.is_none() {
            return candidates.filter(|it| filter.matches(it)).map(Cow::Borrowed).collect();
        }

        let before = Revision(event.revision.0 - 1);
        let mut changes = Vec::new();
        for change in candidates {
            let Change { key, current, previous, .. } = change;
            let was_shown = previous.as_ref().is_some_and(|it| self.shows(key, &it.value, before));
            let is_shown =
                current.as_ref().is_some_and(|it| self.shows(key, &it.value, event.revision));
            if was_shown || is_shown {
                changes.push(Cow::Borrowed(change));
            }
            if let Some(current) = current.as_ref().filter(|_| was_shown && !is_shown) {
                // Released subscribers read the next owner from the put, and would take a deletion for the partition's.
                let is_evident =
                    filter.matches(change) && !filter.matches_record(key, &current.value);
                if !is_evident {
                    changes.push(Cow::Owned(Change::new(
                        key.clone(),
                        None,
                        Some(Arc::clone(current)),
                    )));
                }
            }
        }
        let moved =
            self.dependents(event).into_iter().filter_map(|key| self.moved(key, event.revision));
        changes.extend(moved.map(Cow::Owned));
        changes
    }

    /// Returns whether the view at `position` may have been a different one under the roles of any revision from `since` on.
    /// The subscriber acted as the first of `accounts` that existed, and was unrestricted if none did.
    #[must_use]
    pub fn has_changed_with_roles(
        &self,
        accounts: &[AccountName],
        since: Revision,
        position: Revision,
    ) -> bool {
        let later = self.state.history.from(since.next());
        let of_access =
            later.filter(|event| event.changes.iter().any(|it| it.key.kind.area() == Area::Access));
        let mut revisions = [since].into_iter().chain(of_access.map(|event| event.revision));
        revisions.any(|at| match Viewer::at(self.state, accounts, at) {
            Ok(former) => {
                let former = former.filter(|it| self.selection.is_narrowed_by(it));
                former != self.viewer && self.differs_for(former, position)
            }
            Err(_) => true,
        })
    }

    /// Returns whether another viewer may have a different view at `position`.
    fn differs_for(&self, viewer: Option<Viewer>, position: Revision) -> bool {
        let Self { selection, state, .. } = *self;
        if !selection.can_start_at(position.next(), state) {
            return true;
        }
        let position = state.history.readable(Kind::Partition, position);
        if self.rows.differ_for(viewer.as_ref(), position) {
            return true;
        }

        let other = Self { viewer, ..Self::new(selection, state) };
        let differs = |key: &Key| {
            record_at(state, key, state.history.readable(key.kind, position)).is_some_and(|it| {
                self.shows(key, &it.value, position) != other.shows(key, &it.value, position)
            })
        };

        // What was selected then is either still selected, or has left in a later change.
        let unrestricted = Self { viewer: None, ..Self::new(selection, state) };
        let mut later =
            state.history.from(position.next()).flat_map(|it| unrestricted.stored_changes(it));
        let ranges = selection.snapshot_ranges(state);
        ranges.iter().flat_map(|it| state.range(it)).any(|(key, _)| differs(key))
            || later.any(|it| differs(&it.key))
    }

    fn is_related(&self, key: &Key, at: Revision) -> bool {
        let Selection { filter, related, .. } = self.selection;
        if !related.contains(&key.kind) || !key.bytes.starts_with(&filter.key_prefix) {
            return false;
        }
        match family::parent(key).filter(|_| key.kind == Kind::Load) {
            Some(parent) if parent.kind == Kind::Worker => self.is_in_scope(&parent, at),
            Some(parent) if parent.kind == Kind::Allocation && !related.contains(&parent.kind) => {
                false
            }
            _ => {
                let is_in_scope = |id: &PartitionId| self.is_in_scope(&Key::partition(id), at);
                family::partitions_of(self.state, key, at).iter().any(is_in_scope)
            }
        }
    }

    fn is_in_scope(&self, key: &Key, at: Revision) -> bool {
        let is_of_worker = |worker| {
            record_at(self.state, key, at).is_some_and(|it| it.value.is_of_worker(key, worker))
        };
        self.scope.matches_key(key) && self.scope.worker.as_ref().is_none_or(is_of_worker)
    }

    /// Returns the related records that an event may move into or out of the view.
    fn dependents(&self, event: &Event) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        for change in self.topic.changes(self.state, event) {
            // The session matters because a viewer sees what it holds.
            let holder_in_scope = |record: &Option<Arc<Versioned<Record>>>| {
                let record =
                    record.as_ref().filter(|it| self.scope.matches_record(&change.key, &it.value));
                record.map(|it| it.value.session())
            };
            if change.key.kind == Kind::Allocation {
                keys.extend(family::companions(&change.key));
            } else if let Some(id) = change.key.as_partition()
                && holder_in_scope(&change.previous) != holder_in_scope(&change.current)
            {
                keys.extend(family::dependents(self.state, &id, event.revision));
            }
        }
        let follows_holder = self.selection.lists_own_statuses();
        keys.retain(|key| {
            self.selection.related.contains(&key.kind)
                || (follows_holder && key.kind == Kind::AllocationStatus)
        });
        keys
    }

    /// Returns the put or deletion for a record that enters or leaves the view at a revision without changing.
    fn moved(&self, key: Key, revision: Revision) -> Option<Change> {
        // A stream of measurements reaches into the archive only if they have not changed in it.
        let readable = self.state.history.readable(key.kind, revision);
        let record = record_at(self.state, &key, readable).filter(|it| it.modified < revision)?;
        let was_shown = self.shows(&key, &record.value, Revision(revision.0 - 1));
        let is_shown = self.shows(&key, &record.value, revision);
        (was_shown != is_shown)
            .then(|| Change::new(key, is_shown.then(|| Arc::clone(&record)), Some(record)))
    }
}
