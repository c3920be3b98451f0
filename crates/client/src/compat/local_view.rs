//! Computes the stream of a view from the stored records of a cluster that has no views, with the coordinators' function.
//!
//! No filter selects both a network and its workers, or a pool and its sessions, so there are two watches. A row is
//! exact at the revision of the first, except for its addresses and its holder. Those come from the second, and are
//! empty while it lags or if the caller may not read them.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use quorate_core::{
    Change, ConnectionId, Filter, Key, KeyRange, Kind, Name, Origin, PartitionId, Record, Revision,
    Versioned,
    internal::view::{Source, View, row},
};
use quorate_platform::log;
use quorate_proto::convert::{Header, WatchEvent, WatchedChange};
use tonic::Code;

use crate::{
    client::Client,
    error::Error,
    internal::when_some,
    streams::{
        mirror::{Mirror, Records},
        views::watch::from_snapshot,
        watch::Watch,
    },
};

/// A view whose rows are joined in this process.
#[derive(Debug)]
pub(crate) struct LocalView {
    view: View,
    filter: Filter,
    local: Input,
    foreign: Input,
    /// The revision of `local`.
    revision: Revision,
    /// What the subscriber has. `None` before its snapshot.
    sent: Option<Records>,
}

/// One watch of stored records.
#[derive(Debug)]
struct Input {
    /// The watch in use, and the narrower ones to try if it is refused.
    watches: Vec<Watch>,
    mirror: Mirror,
    is_loaded: bool,
}

impl LocalView {
    pub(crate) fn new(client: &Client, view: View, filter: Filter) -> Self {
        let scope = view.scope(&filter);
        let of = |kinds: &[Kind]| Filter { kinds: kinds.to_vec(), ..Filter::default() };

        // Below feature level 10, there are no statuses and replicas.
        let local = Filter { key_prefix: scope.clone(), ..of(view.local_kinds()) };
        let mut oldest = local.clone();
        oldest.kinds.retain(|it| Kind::ALL.contains(it));

        // The role of a shard set's router may cover only the set's own workers.
        let narrower = match scope.strip_suffix(b"/") {
            _ if view == View::Grants => Some(of(&[Kind::Session])),
            Some(set) => {
                Some(Filter { key_prefix: [set, b"."].concat().into(), ..of(&[Kind::Worker]) })
            }
            None => None,
        };
        Self {
            view,
            filter,
            local: Input::new(client, local, Some(oldest)),
            foreign: Input::new(client, of(view.foreign_kinds()), narrower),
            revision: Revision(0),
            sent: None,
        }
    }

    pub(crate) fn header(&self) -> Option<Header> {
        self.local.watches.first()?.header()
    }

    /// Waits for an event of either watch, and returns the view's events, which may be none. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Vec<WatchEvent>, Error> {
        let keys = tokio::select! {
            biased;
            event = self.foreign.next() => self.apply_foreign(event)?,
            event = self.local.next() => self.apply_local(event)?,
        };
        if !(self.local.is_loaded && self.foreign.is_loaded) {
            return Ok(Vec::new());
        }

        let Some(mut sent) = self.sent.take() else { return Ok(self.snapshot()) };
        let changes: Vec<_> =
            keys.into_iter().filter_map(|key| self.change(key, &mut sent)).collect();
        self.sent = Some(sent);

        let revision = self.revision;
        Ok(vec![match changes.is_empty() {
            true => WatchEvent::Progress { revision },
            false => WatchEvent::Changes {
                revision,
                changes,
                origin: Origin::default(),
                time_ms: 0,
                previous_left_out: false,
            },
        }])
    }

    /// Returns the keys that may have changed.
    fn apply_local(&mut self, event: Result<WatchEvent, Error>) -> Result<BTreeSet<Key>, Error> {
        if event.as_ref().is_err_and(|it| it.code() == Code::InvalidArgument)
            && self.local.watches.len() > 1
        {
            self.local.narrow();
            return Ok(BTreeSet::new());
        }

        let event = event?;
        let revision = event.revision();
        let mut changes = Vec::new();
        let note = |key: &Key, _: Option<&Record>, _: Option<&Record>| {
            changes.push(Change::new(key.clone(), None, None))
        };
        if self.local.mirror.apply(event, note).is_some() {
            self.local.is_loaded = true;
            self.revision = revision;
        }
        let mut keys = self.view.affected(self, &self.filter, changes.iter());
        keys.extend(changes.into_iter().map(|it| it.key));
        Ok(keys)
    }

    /// Returns the keys that may have changed. A deletion changes none: the rows that need its record end with it.
    fn apply_foreign(&mut self, event: Result<WatchEvent, Error>) -> Result<BTreeSet<Key>, Error> {
        if let Some(error) = event.as_ref().err().filter(|it| it.code() == Code::PermissionDenied) {
            self.foreign.narrow();
            if self.foreign.watches.is_empty() {
                log::warn!(%error, "addresses and holders are unknown until the cluster is upgraded");
                self.foreign.mirror = Mirror::default();
                self.foreign.is_loaded = true;
            }
            return Ok(self.all_keys());
        }

        let mut has_put = false;
        let update = self.foreign.mirror.apply(event?, |_, _, new| has_put |= new.is_some());
        self.foreign.is_loaded |= update.is_some();
        Ok(if has_put { self.all_keys() } else { BTreeSet::new() })
    }

    fn snapshot(&mut self) -> Vec<WatchEvent> {
        let all = self.all_keys().into_iter();
        let records: Vec<_> =
            all.filter_map(|key| self.selected(&key).map(|it| (key, it))).collect();
        self.sent = Some(records.iter().cloned().collect());

        let revision = self.revision;
        vec![
            WatchEvent::Resync { revision },
            WatchEvent::Snapshot { revision, records },
            WatchEvent::SnapshotEnd { revision },
        ]
    }

    fn change(&self, key: Key, sent: &mut Records) -> Option<WatchedChange> {
        let current = self.selected(&key);
        let previous = match &current {
            Some(record) => sent.insert(key.clone(), Arc::clone(record)),
            None => sent.remove(&key),
        };
        (previous != current).then(|| WatchedChange {
            key,
            current,
            created: previous.is_none(),
            previous: None,
        })
    }

    /// Returns the keys of all subjects, and of their rows.
    fn all_keys(&self) -> BTreeSet<Key> {
        let subjects = self.local_keys(self.view.subject());
        subjects.flat_map(|key| [key.clone(), self.view.key(key)]).collect()
    }

    fn local_keys(&self, kind: Kind) -> impl Iterator<Item = &Key> {
        let start = KeyRange::all(kind).start();
        let later = self.local.mirror.records().range((start, Bound::Unbounded));
        later.map(|(key, _)| key).take_while(move |key| key.kind == kind)
    }

    /// Returns a row or a stored record, if the filter selects it.
    fn selected(&self, key: &Key) -> Option<Arc<Versioned<Record>>> {
        match key.kind.is_view() {
            true => row(self, &self.filter, key),
            false => self.record(key).filter(|it| self.filter.matches_record(key, &it.value)),
        }
    }
}

impl Source for LocalView {
    fn record(&self, key: &Key) -> Option<Arc<Versioned<Record>>> {
        [&self.local, &self.foreign].iter().find_map(|it| it.mirror.records().get(key)).cloned()
    }

    fn partitions_of(&self, _: &Name) -> BTreeSet<PartitionId> {
        self.local_keys(Kind::Partition).filter_map(Key::as_partition).collect()
    }

    fn connections_of(&self, partitions: &BTreeSet<PartitionId>) -> Vec<ConnectionId> {
        let all = self.local_keys(Kind::Connection).filter_map(Key::as_connection);
        all.filter(|id| id.ends().iter().any(|it| partitions.contains(it))).collect()
    }
}

impl Input {
    fn new(client: &Client, filter: Filter, narrower: Option<Filter>) -> Self {
        let watches =
            [filter].into_iter().chain(narrower).map(|it| from_snapshot(client, it)).collect();
        Self { watches, mirror: Mirror::default(), is_loaded: false }
    }

    async fn next(&mut self) -> Result<WatchEvent, Error> {
        when_some(self.watches.first_mut().map(Watch::next)).await
    }

    /// Continues with the next watch.
    fn narrow(&mut self) {
        drop(self.watches.remove(0));
        self.mirror.reset_snapshot();
    }
}
