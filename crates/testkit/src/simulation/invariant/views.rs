//! At every revision, a view's folded stream and its lists have the same rows: those of the records at that revision.
//!
//! The expected rows are all computed again from the applied events, without the history or the search for affected rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_client::{
    WatchEvent,
    internal::{Mirror, Records},
};
use quorate_core::{
    ConnectionId, Filter, Key, Kind, Name, PartitionId, Record, Revision, Versioned,
    internal::view::{Source, View, row},
};

use crate::simulation::story::{Listing, StreamStory, Told};

/// The rows of all views, from each revision at which they may have changed.
struct Expected(BTreeMap<Revision, Records>);

#[derive(Default)]
struct Stored(Records);

pub(super) fn check(told: &Told) -> Vec<String> {
    let expected = Expected::of(told);
    let streams = told.streams.values().filter(|it| it.is_of_views());
    let streams = streams.filter_map(|it| expected.check_stream(it).err());
    streams.chain(told.listings.iter().filter_map(|it| expected.check_listing(it))).collect()
}

impl Expected {
    fn of(told: &Told) -> Self {
        let mut stored = Stored::default();
        let mut rows = BTreeMap::from([(Revision(0), Records::new())]);
        for (revision, applied) in &told.events {
            let changes = &applied.event.changes;
            for change in changes {
                match change.current.clone() {
                    Some(record) => stored.0.insert(change.key.clone(), record),
                    None => stored.0.remove(&change.key),
                };
            }
            if changes.iter().any(|it| it.key.kind != Kind::Entry) {
                rows.insert(*revision, stored.rows());
            }
        }
        Self(rows)
    }

    fn at(&self, revision: Revision) -> &Records {
        self.0.range(..=revision).next_back().expect("revision 0 is there").1
    }

    fn check_stream(&self, stream: &StreamStory) -> Result<(), String> {
        let mut folded = Mirror::default();
        let mut checked = Revision(0);
        for event in &stream.told {
            let revision = event.revision();
            let is_following =
                matches!(event, WatchEvent::Changes { .. } | WatchEvent::Progress { .. });
            if is_following {
                // The stream says that the revisions in between changed nothing.
                (checked.next().get()..revision.get())
                    .try_for_each(|at| self.compare(&folded, Revision(at)))?;
            }

            let mut has_repeat = false;
            let update = folded.apply(event.clone(), |_, old, new| has_repeat |= old == new);
            if has_repeat {
                return Err(format!("the stream of views repeats a row at revision {revision}"));
            }
            if is_following || update.is_some() {
                self.compare(&folded, revision)?;
                checked = revision;
            }
        }
        Ok(())
    }

    fn compare(&self, folded: &Mirror, at: Revision) -> Result<(), String> {
        let expected = self.at(at);
        let folded = folded.records();
        match expected.keys().chain(folded.keys()).find(|key| expected.get(key) != folded.get(key))
        {
            Some(key) => Err(format!(
                "at revision {at}, the folded stream has {key} as {:?}, not {:?}",
                folded.get(key),
                expected.get(key)
            )),
            None => Ok(()),
        }
    }

    fn check_listing(&self, listing: &Listing) -> Option<String> {
        let Listing { kind, revision, rows } = listing;
        let all = self.at(*revision).values().map(|it| &it.value);
        let expected: Vec<_> = all.filter(|it| it.kind() == *kind).collect();
        let is_equal = expected.len() == rows.len() && expected.iter().all(|it| rows.contains(it));
        (!is_equal).then(|| {
            format!("the list of {kind}s at revision {revision} is {rows:?}, not {expected:?}")
        })
    }
}

impl Stored {
    fn rows(&self) -> Records {
        let mut rows = Records::new();
        for view in View::ALL {
            for subject in self.0.keys().filter(|key| key.kind == view.subject()) {
                let key = view.key(subject);
                rows.extend(row(self, &Filter::default(), &key).map(|it| (key, it)));
            }
        }
        rows
    }
}

impl Source for Stored {
    fn record(&self, key: &Key) -> Option<Arc<Versioned<Record>>> {
        self.0.get(key).cloned()
    }

    fn partitions_of(&self, _: &Name) -> BTreeSet<PartitionId> {
        self.0.keys().filter_map(Key::as_partition).collect()
    }

    fn connections_of(&self, _: &BTreeSet<PartitionId>) -> Vec<ConnectionId> {
        self.0.keys().filter_map(Key::as_connection).collect()
    }
}
