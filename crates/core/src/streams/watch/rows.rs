//! The rows of views that a caller gets from a state, at its revision or at one in its history.
//!
//! Invariant: one function, [`Rows::get`], defines lists, snapshots and changes. A revision's changes are the rows that
//! differ from those of the revision before. So a stream keeps no rows, and any coordinator can resume it.
//!
//! An absent record is part of the answer, so callers must first check that the history has all inputs.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    past::{record_at, records_at},
    topic::Topic,
    viewer::Viewer,
};
use crate::{
    access::AccountName,
    base::{
        id::Revision,
        key::{ConnectionId, Key, KeyRange, Kind, PartitionId},
    },
    store::{
        record::{Record, Versioned},
        reply::KeyedRecord,
        state::State,
    },
    streams::{
        event::{Change, Event},
        filter::Filter,
        view::{
            join::{View, row, stored_range},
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
struct AtRevision<'a> {
    state: &'a State,
    at: Revision,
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
        let subjects = records_at(self.state, subjects, at).into_iter().flatten();
        subjects.filter_map(move |(subject, _)| {
            let key = view.key(subject);
            self.get(&key, at).map(|row| (key, row))
        })
    }

    /// Returns whether a stored record existed at a revision.
    #[must_use]
    pub fn has_record(&self, key: &Key, at: Revision) -> bool {
        self.source(at).record(key).is_some()
    }

    /// Returns how an event of the history changes the rows. `topic` must cover their inputs.
    pub(super) fn changes(&self, topic: &Topic, event: &Event) -> Vec<Change> {
        let source = self.source(event.revision);
        let affected = View::named_by(self.filter)
            .flat_map(|view| view.affected(&source, self.filter, topic.changes(self.state, event)));
        let change = |key: Key| {
            let previous = self.get(&key, Revision(event.revision.0 - 1));
            let current = self.get(&key, event.revision);
            (previous != current).then(|| Change::new(key, current, previous))
        };
        affected.filter_map(change).collect()
    }

    /// Returns whether another viewer had other rows at a revision.
    pub(super) fn differ_for(&self, other: Option<&Viewer>, at: Revision) -> bool {
        let source = self.source(at);
        let differs = |key: &Key| {
            may_read(self.viewer.as_ref(), key) != may_read(other, key)
                && row(&source, self.filter, key).is_some()
        };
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
    viewer.is_none_or(|it| it.may_read(key.clone()))
}

impl Source for AtRevision<'_> {
    fn record(&self, key: &Key) -> Option<Arc<Versioned<Record>>> {
        match self.at == self.state.revision {
            true => self.state.get(key).cloned(),
            false => record_at(self.state, key, self.at),
        }
    }

    fn scan(&self, range: &KeyRange, visit: &mut dyn FnMut(&Key, &Record)) {
        for (key, record) in records_at(self.state, range, self.at).into_iter().flatten() {
            visit(key, &record.value);
        }
    }

    fn connections_of(&self, partitions: &BTreeSet<PartitionId>) -> Vec<ConnectionId> {
        let mut found: Vec<_> =
            partitions.iter().flat_map(|id| self.state.connections_of(id)).collect();

        // The state's index no longer has the connections that were deleted since.
        if self.at < self.state.revision {
            let all = KeyRange::all(Kind::Connection);
            let deleted = self.state.history.deleted_after(&all, self.at);
            found.extend(
                deleted
                    .filter_map(|(key, _)| key.as_connection())
                    .filter(|id| id.ends().iter().any(|it| partitions.contains(it))),
            );
        }
        found
    }
}
