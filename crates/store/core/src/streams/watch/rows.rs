//! The rows of views that a caller gets from a state, at its revision or at one in its history.
//!
//! Invariant: one function, [`Rows::get`], defines lists, snapshots and changes. A revision's changes are the rows that
//! differ from those of the revision before. So a stream keeps no rows, and any coordinator can resume it.
//!
//! An absent record is part of the answer, so callers must first check that the history has all inputs.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    changed_rows::ChangedRows,
    deletions::missed_nothing,
    family,
    past::{record_at, records_at},
    set_paths::{SetPaths, changed_keys, edges_since},
    topic::Topic,
    viewer::Viewer,
};
use crate::{
    access::AccountName,
    base::{
        id::Revision,
        key::{ConnectionId, Key, KeyRange, Kind, PartitionId},
        name::Name,
    },
    connections::edge::EdgeId,
    registry::unsettled::owned_by,
    store::{
        kind::RecordValue as _,
        record::{Partition, Record, Versioned},
        reply::KeyedRecord,
        state::State,
    },
    streams::{
        event::{Change, Event},
        filter::Filter,
        view::{
            Path, PathId,
            join::{View, row, stored_range},
            route::with_children,
            source::Source,
        },
    },
};

/// The rows that a filter selects and a caller may see.
#[derive(Debug)]
pub struct Rows<'a> {
    state: &'a State,
    filter: &'a Filter,
    viewer: Option<Viewer>,
}

/// The records of a state as of a revision.
pub(super) struct AtRevision<'a> {
    pub(super) state: &'a State,
    pub(super) at: Revision,
}

impl<'a> Rows<'a> {
    /// With an `account`, its present roles narrow the rows of every revision.
    #[must_use]
    pub fn new(state: &'a State, filter: &'a Filter, account: Option<&AccountName>) -> Self {
        Self { state, filter, viewer: account.map(|it| Viewer::current(state, it)) }
    }

    /// Returns one row as of a revision.
    #[must_use]
    pub fn get(&self, key: &Key, at: Revision) -> Option<Arc<Versioned<Record>>> {
        may_read(self.viewer.as_ref(), key).then(|| row(&self.source(at), self.filter, key))?
    }

    /// Returns the rows of some of a view's subjects as of a revision, in key order.
    pub fn list<'b>(
        &'b self,
        view: View,
        subjects: &'b KeyRange,
        at: Revision,
    ) -> impl Iterator<Item = KeyedRecord> {
        let indexed = self.indexed_keys(view, at);
        let scanned = indexed.is_none().then(|| records_at(self.state, subjects, at));
        let scanned = scanned.flatten().into_iter().flatten().map(move |(key, _)| view.key(key));
        let is_within =
            move |key: &Key| subjects.contains(&Key { kind: view.subject(), ..key.clone() });
        let keys = indexed.into_iter().flatten().filter(is_within).chain(scanned);
        keys.filter_map(move |key| self.get(&key, at).map(|row| (key, row)))
    }

    /// Returns keys that include those of all selected paths of sets as of a revision, beginning at the key `start`. They are
    /// sorted by sender and then by receiver, and computed as they are taken. [`Rows::list`] has none of them.
    pub fn set_paths(&self, start: &Key, at: Revision) -> impl Iterator<Item = Key> + use<'a> {
        let start: Option<PathId> = start.id::<Path>();
        SetPaths::new(self.source(at), self.filter, &self.edges(at)).keys_from(start.as_ref())
    }

    /// Returns whether an event changes too many paths of sets for one message. The subscriber then needs a new snapshot.
    #[must_use]
    pub fn overflows(&self, event: &Event) -> bool {
        self.changed_set_paths(event).is_none()
    }

    fn changed_set_paths(&self, event: &Event) -> Option<BTreeSet<Key>> {
        let has_paths = self.filter.kinds.contains(&Kind::Path);
        if !has_paths || self.state.history.index_for_views(event).is_none() {
            return Some(BTreeSet::new());
        }
        let edges = self.edges(Revision(event.revision.0 - 1));
        changed_keys(self.state, self.filter, &edges, event)
    }

    /// Returns the edges whose paths the caller may get at any revision from `since` on.
    fn edges(&self, since: Revision) -> BTreeSet<EdgeId> {
        let mut edges = self.selected_edges(since);
        edges.retain(|edge| may_read_edge(self.viewer.as_ref(), edge));
        edges
    }

    fn selected_edges(&self, since: Revision) -> BTreeSet<EdgeId> {
        match self.filter.kinds.contains(&Kind::Path) {
            true => edges_since(self.state, self.filter, since),
            false => BTreeSet::new(),
        }
    }

    /// Returns the records that the paths of sets read from revision `from` on, apart from workers.
    pub(super) fn set_inputs(&self, from: Revision) -> Vec<KeyRange> {
        if !self.filter.kinds.contains(&Kind::Path) {
            return Vec::new();
        }
        let edges = self.edges(Revision(from.0.saturating_sub(1)));
        let sets: BTreeSet<&Name> =
            edges.iter().flat_map(EdgeId::ends).map(|it| it.set()).collect();

        let mut inputs = vec![KeyRange::all(Kind::Edge)];
        inputs.extend(sets.iter().map(|set| KeyRange::in_network(Kind::Partition, set)));
        inputs.extend((!sets.is_empty()).then(|| KeyRange::all(Kind::Link)));
        inputs
    }

    /// Returns keys that include those of all selected rows. `None` if the filter selects by key alone, so that a scan skips no row.
    pub(super) fn indexed_keys(&self, view: View, at: Revision) -> Option<BTreeSet<Key>> {
        let (state, source) = (self.state, self.source(at));
        let Filter { network, partition, worker, .. } = self.filter;
        let mut partitions = match (partition, worker, network) {
            (Some(id), ..) => BTreeSet::from([id.clone()]),
            (None, Some(worker), _) => source.partitions_of(worker),
            (None, None, Some(network)) if view == View::Grants && at == state.revision => {
                let held = state.allocations_in(network).map(Key::allocation);
                return Some(held.map(|key| view.key(&key)).collect());
            }
            _ => return None,
        };
        partitions.retain(|id| network.as_ref().is_none_or(|network| id.network == *network));

        let mut keys = BTreeSet::new();
        for id in &partitions {
            let subjects = match view {
                View::Routes => with_children(&source, id).iter().map(Key::partition).collect(),
                View::Grants | View::Paths => family::children(state, id, at),
            };
            keys.extend(
                subjects.iter().filter(|it| it.kind == view.subject()).map(|it| view.key(it)),
            );
        }
        Some(keys)
    }

    /// Returns the records that the rows of a view read from revision `from` on, in other networks or pools than their own.
    #[must_use]
    pub fn foreign_inputs(&self, view: View, from: Revision) -> Vec<KeyRange> {
        let state = self.state;
        let mut inputs: Vec<_> = view.foreign_kinds().iter().copied().map(KeyRange::all).collect();
        if view == View::Paths {
            inputs.extend(self.set_inputs(from));
        }
        let partitions = KeyRange::all(Kind::Partition);
        let from = from.max(state.history.first_of(Kind::Partition));
        if view != View::Grants || missed_nothing(state, [partitions.clone()], from) {
            return inputs;
        }

        // A gap in the history of some partitions matters only if they have held one of these allocations.
        let allocations = KeyRange::Prefix(Kind::Allocation, view.scope(self.filter));
        let deleted = state.history.deleted_after(&allocations, Revision(from.0 - 1));
        let held = state.range(&allocations).chain(deleted);
        let networks: BTreeSet<&Name> =
            held.filter_map(|(_, it)| Some(&family::holder(&it.value)?.network)).collect();
        inputs.retain(|range| *range != partitions);
        inputs.extend(networks.into_iter().map(|it| KeyRange::in_network(Kind::Partition, it)));
        inputs
    }

    /// Returns whether a stored record existed at a revision.
    #[must_use]
    pub fn has_record(&self, key: &Key, at: Revision) -> bool {
        self.source(at).record(key).is_some()
    }

    /// Returns how an event of the history changes the rows.
    pub(super) fn changes(&self, event: &Event) -> Vec<Change> {
        let mut views = View::named_by(self.filter).peekable();
        if views.peek().is_none() || self.state.history.index_for_views(event).is_none() {
            return Vec::new();
        }

        let affected = views.flat_map(|view| match ChangedRows::of(self.state, event, view) {
            Some(changed) => changed.keys(ChangedRows::subject_of(view, self.filter)),
            None => {
                let source = self.source(event.revision);
                Vec::from_iter(view.affected(&source, self.filter, event.changes.iter()))
            }
        });
        let change = |key: Key| {
            let previous = self.get(&key, Revision(event.revision.0 - 1));
            let current = self.get(&key, event.revision);
            (previous != current).then(|| Change::new(key, current, previous))
        };
        let of_sets = self.changed_set_paths(event);
        debug_assert!(of_sets.is_some(), "an event that overflows is not sent");
        affected.chain(of_sets.into_iter().flatten()).filter_map(change).collect()
    }

    /// Returns whether another viewer had other rows at a revision.
    pub(super) fn differ_for(&self, other: Option<&Viewer>, at: Revision) -> bool {
        let source = self.source(at);
        let differs = |key: &Key| {
            may_read(self.viewer.as_ref(), key) != may_read(other, key)
                && row(&source, self.filter, key).is_some()
        };
        let is_hidden_from_one =
            |edge: &EdgeId| may_read_edge(self.viewer.as_ref(), edge) != may_read_edge(other, edge);
        if self.selected_edges(at).iter().any(is_hidden_from_one) {
            return true;
        }
        View::named_by(self.filter).any(|view| {
            let subjects = stored_range(&view.range(self.filter));
            records_at(self.state, &subjects, at)
                .is_none_or(|mut all| all.any(|(key, _)| differs(&view.key(key))))
        })
    }

    fn source(&self, at: Revision) -> AtRevision<'a> {
        AtRevision { state: self.state, at }
    }
}

fn may_read(viewer: Option<&Viewer>, key: &Key) -> bool {
    let Some(viewer) = viewer else { return true };
    match key.id::<Path>() {
        Some(id) if id.from.network != id.to.network => {
            may_read_set(viewer, &id.from.network) && may_read_set(viewer, &id.to.network)
        }
        _ => viewer.may_read(key.clone()),
    }
}

/// A path reveals the owners at both ends.
fn may_read_edge(viewer: Option<&Viewer>, edge: &EdgeId) -> bool {
    viewer.is_none_or(|viewer| edge.ends().iter().all(|end| may_read_set(viewer, end.set())))
}

fn may_read_set(viewer: &Viewer, set: &Name) -> bool {
    viewer.may_read(KeyRange::in_network(Kind::Partition, set).first())
}

impl Source for AtRevision<'_> {
    fn record(&self, key: &Key) -> Option<Arc<Versioned<Record>>> {
        record_at(self.state, key, self.at)
    }

    fn partitions_of(&self, worker: &Name) -> BTreeSet<PartitionId> {
        let Self { state, at } = *self;
        let owned = owned_by(state, worker).filter_map(|(key, ..)| key.as_partition());
        let mut found: BTreeSet<_> = owned.collect();

        // The state's index no longer has the partitions that the worker has lost since.
        let topic = Topic::of_worker(worker);
        for change in state.history.from(at.next()).flat_map(|it| topic.changes(state, it)) {
            let before = change.previous.as_ref().and_then(|it| Partition::of(&it.value));
            if before.and_then(|it| it.owner.as_ref()).is_some_and(|it| it.worker == *worker) {
                found.extend(change.key.as_partition());
            }
        }
        found
    }

    fn connections_of(&self, partitions: &BTreeSet<PartitionId>) -> Vec<ConnectionId> {
        let children = partitions.iter().flat_map(|id| family::children(self.state, id, self.at));
        children.filter_map(|key| key.as_connection()).collect()
    }
}
