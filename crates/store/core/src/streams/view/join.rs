//! What each view reads, which of its rows a filter selects, and which rows a change affects.
//!
//! Invariant: [`View::affected`] includes every row that differs between a revision and the one before it, except the
//! paths of sets. Those have no stored subject, and `watch::set_paths` finds them.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;

use super::{
    grant::{Grant, grant},
    path::{Path, path},
    route::{Route, route, with_children},
    source::{Endpoint, Source},
};
use crate::{
    access::Need,
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind, PartitionId},
        name::Name,
    },
    store::{
        kind::{RecordId, RecordValue},
        record::{Record, Versioned, Worker},
    },
    streams::{event::Change, filter::Filter},
};

/// One of the views.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum View {
    /// A [`Route`] for each partition.
    Routes,
    /// A [`Grant`] for each allocation.
    Grants,
    /// A [`Path`] for each connection.
    Paths,
}

impl View {
    /// All views, in key order.
    pub const ALL: [Self; 3] = [Self::Routes, Self::Grants, Self::Paths];

    /// Returns the view whose rows have this kind.
    #[must_use]
    pub fn of(kind: Kind) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.kind() == kind)
    }

    /// Returns the views that a filter names.
    pub fn named_by(filter: &Filter) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|it| filter.kinds.contains(&it.kind()))
    }

    /// Returns the kind of its rows.
    #[must_use]
    pub const fn kind(self) -> Kind {
        match self {
            Self::Routes => Kind::Route,
            Self::Grants => Kind::Grant,
            Self::Paths => Kind::Path,
        }
    }

    /// Returns the kind of the records that have one row each, under the same id.
    #[must_use]
    pub const fn subject(self) -> Kind {
        self.local_kinds()[0]
    }

    /// Returns the kinds that a row reads in its own network or pool.
    #[must_use]
    pub const fn local_kinds(self) -> &'static [Kind] {
        match self {
            Self::Routes => {
                &[Kind::Partition, Kind::PartitionStatus, Kind::Replicas, Kind::Holding]
            }
            Self::Grants => &[Kind::Allocation, Kind::AllocationStatus],
            Self::Paths => &[Kind::Connection, Kind::ConnectionStatus, Kind::Partition],
        }
    }

    /// Returns the other kinds that a row reads.
    #[must_use]
    pub const fn foreign_kinds(self) -> &'static [Kind] {
        match self {
            Self::Routes | Self::Paths => &[Kind::Worker],
            Self::Grants => &[Kind::Session, Kind::Partition],
        }
    }

    /// Returns a prefix of the ids in the networks or pools that a filter selects. It ends in a slash if that is only one.
    #[must_use]
    pub fn scope(self, filter: &Filter) -> Bytes {
        let Filter { key_prefix, network, partition, .. } = filter;
        let network = network.as_ref().or(partition.as_ref().map(|it| &it.network));
        if let Some(network) = network.filter(|_| self != Self::Grants) {
            return format!("{network}/").into();
        }
        let slash = key_prefix.iter().position(|it| *it == b'/');
        key_prefix.slice(..slash.map_or(key_prefix.len(), |at| at + 1))
    }

    /// Returns the access that all rows of a filter require.
    #[must_use]
    pub fn need(self, filter: &Filter) -> Need {
        Need::read(KeyRange::Prefix(self.subject(), self.scope(filter)))
    }

    /// Returns a range that has the keys of all rows that a filter selects.
    #[must_use]
    pub fn range(self, filter: &Filter) -> KeyRange {
        match &filter.partition {
            Some(id) if self == Self::Routes => KeyRange::Single(Key::of::<Route>(id)),
            _ => KeyRange::Prefix(self.kind(), self.scope(filter)),
        }
    }

    /// Returns the records that the selected rows read in their own networks or pools.
    #[must_use]
    pub fn local_inputs(self, filter: &Filter) -> Vec<KeyRange> {
        let scope = self.scope(filter);
        self.local_kinds().iter().map(|kind| KeyRange::Prefix(*kind, scope.clone())).collect()
    }

    /// Returns the inputs whose changes can change a row. A session's label is constant, and a grant ends with the
    /// ownership of its partition.
    pub(crate) fn triggers(self, filter: &Filter) -> Vec<KeyRange> {
        let mut inputs = self.local_inputs(filter);
        inputs.extend((self != Self::Grants).then(|| KeyRange::all(Kind::Worker)));
        inputs
    }

    /// Returns the key of the row that has the same id as a record.
    #[must_use]
    pub fn key(self, record: &Key) -> Key {
        Key { kind: self.kind(), bytes: record.bytes.clone() }
    }

    /// Returns the keys of the rows that the changes of one revision may have changed. `source` is at that revision.
    pub fn affected<'a>(
        self,
        source: &dyn Source,
        filter: &Filter,
        changes: impl Iterator<Item = &'a Change>,
    ) -> BTreeSet<Key> {
        let scope = self.scope(filter);
        let mut keys = BTreeSet::new();
        let mut partitions = BTreeSet::new();
        let mut workers = BTreeSet::new();
        for change in changes {
            let key = &change.key;
            let is_local = self.local_kinds().contains(&key.kind) && key.bytes.starts_with(&scope);
            match (self, key.kind) {
                (Self::Routes | Self::Paths, Kind::Worker) => {
                    workers.extend(with_new_address(change))
                }
                _ if !is_local => {}
                (Self::Routes, _) | (_, Kind::Partition) => {
                    partitions.extend(PartitionId::from_key(&key.bytes))
                }
                _ => _ = keys.insert(self.key(key)),
            }
        }

        let moved = workers.iter().flat_map(|worker| source.partitions_of(worker));
        partitions.extend(moved.filter(|id| Key::partition(id).bytes.starts_with(&scope)));

        if self == Self::Routes {
            let served = partitions.iter().flat_map(|id| with_children(source, id));
            keys.extend(served.map(|id| Key::of::<Route>(&id)));
        } else if !partitions.is_empty() {
            let connections = source.connections_of(&partitions);
            keys.extend(connections.iter().map(|id| self.key(&Key::connection(id))));
        }
        keys
    }
}

/// Returns a row, if it exists and the filter selects it. Its revisions and its version are 0, since a deleted input
/// leaves no trace of when it changed.
#[must_use]
pub fn row(source: &dyn Source, filter: &Filter, key: &Key) -> Option<Arc<Versioned<Record>>> {
    let is_on =
        |end: &Option<Endpoint>| allows(filter.worker.as_ref(), end.as_ref().map(|it| &it.worker));
    let value = match View::of(key.kind)? {
        View::Routes if !filter.matches_key(key) => return None,
        View::Routes => {
            let route = route(source, &key.id::<Route>()?)?;
            is_on(&route.owner).then(|| Record::Route(Arc::new(route)))?
        }
        View::Paths => {
            let id = key.id::<Path>()?;
            let ends = [&id.from, &id.to];
            let is_selected = key.bytes.starts_with(&filter.key_prefix)
                && ends.iter().any(|end| allows(filter.network.as_ref(), Some(&end.network)))
                && ends.iter().any(|end| allows(filter.partition.as_ref(), Some(*end)));
            let path = is_selected.then(|| path(source, &id))??;
            (is_on(&path.sender) || is_on(&path.receiver)).then(|| Record::Path(Arc::new(path)))?
        }
        View::Grants => {
            let grant = grant(source, &key.id::<Grant>()?)?;
            let is_selected = key.bytes.starts_with(&filter.key_prefix)
                && allows(filter.network.as_ref(), grant.partition().map(|it| &it.network))
                && allows(filter.partition.as_ref(), grant.partition())
                && allows(filter.worker.as_ref(), grant.holder_worker.as_ref());
            is_selected.then(|| Record::Grant(Arc::new(grant)))?
        }
    };
    Some(Arc::new(Versioned { created: Revision(0), modified: Revision(0), version: 0, value }))
}

/// Returns the stored records behind a range: the subjects of a view's rows, or else the range itself.
#[must_use]
pub fn stored_range(range: &KeyRange) -> KeyRange {
    let mut stored = range.clone();
    let (KeyRange::Single(Key { kind, .. })
    | KeyRange::Prefix(kind, _)
    | KeyRange::Bounds { kind, .. }) = &mut stored;
    *kind = View::of(*kind).map_or(*kind, View::subject);
    stored
}

/// Returns whether an optional condition holds.
fn allows<T: PartialEq>(wanted: Option<&T>, found: Option<&T>) -> bool {
    wanted.is_none() || wanted == found
}

/// Returns the worker that changes its address while it may own partitions.
pub(crate) fn with_new_address(change: &Change) -> Option<Name> {
    let before = Worker::of(&change.previous.as_ref()?.value)?;
    let after = Worker::of(&change.current.as_ref()?.value)?;
    change
        .key
        .id::<Worker>()
        .filter(|_| before.session.is_some() && before.address != after.address)
}
