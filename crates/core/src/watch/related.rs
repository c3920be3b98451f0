//! The allocations and connections of a worker's partitions.
//!
//! These records do not name the worker, and a connection does not change when its partition moves.
//! So they match by the partition's owner at the revision of their change, and a revision that gives
//! a partition to the worker also brings those that it leaves unchanged.

use std::{collections::BTreeSet, sync::Arc};

use super::past::record_at;
use crate::{
    event::Change,
    filter::Filter,
    id::Revision,
    key::{Key, KeyRange, Kind, PartitionId},
    level::{Level, WITH_LINKS},
    link::{Link, incoming, outgoing},
    name::Name,
    pool::Holder,
    record::{PartitionState, Record},
    state::State,
};

const RELATED: [Kind; 3] = [Kind::Allocation, Kind::Connection, Kind::ConnectionStatus];

/// A filter by worker that names a kind of record that belongs to partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerFilter {
    partitions: Filter,
    records: Filter,
}

impl WorkerFilter {
    /// Returns `None` unless the filter asks for such records.
    #[must_use]
    pub fn of(filter: &Filter) -> Option<Self> {
        let Filter { kinds, key_prefix, network, partition, worker } = filter.clone();
        let kinds: Vec<_> = RELATED.into_iter().filter(|kind| kinds.contains(kind)).collect();
        (worker.is_some() && !kinds.is_empty()).then(|| Self {
            partitions: Filter { network, partition, worker, ..Filter::default() },
            records: Filter { kinds, key_prefix, ..Filter::default() },
        })
    }

    /// Returns the ranges of all records on which the subscriber's events depend.
    pub fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        self.records.ranges().chain([KeyRange::all(Kind::Partition)])
    }

    /// Returns whether a record belongs to a partition that the worker has at `revision`.
    #[must_use]
    pub fn matches_at(&self, state: &State, key: &Key, record: &Record, at: Revision) -> bool {
        let is_held = |id: &PartitionId| {
            let key = Key::partition(id);
            record_at(state, &key, at)
                .is_some_and(|it| self.partitions.matches_record(&key, &it.value))
        };
        self.records.matches_key(key) && partitions_of(key, record).iter().any(is_held)
    }

    /// Returns whether a change belongs to a partition that the worker has before or after it.
    #[must_use]
    pub fn matches(&self, state: &State, change: &Change, revision: Revision) -> bool {
        let records = [(&change.current, revision), (&change.previous, Revision(revision.0 - 1))];
        records.into_iter().any(|(record, at)| {
            record.as_ref().is_some_and(|it| self.matches_at(state, &change.key, &it.value, at))
        })
    }

    /// Returns the records that begin to match at `revision` without changing, because its `changes`
    /// give their partition to the worker. Each is a change from and to the same record.
    pub fn gained<'a>(
        &self,
        state: &State,
        changes: impl Iterator<Item = &'a Change>,
        revision: Revision,
    ) -> Vec<Change> {
        let is_gain = |change: &&Change| {
            let held = [&change.previous, &change.current].map(|record| {
                let matches = |it: &Record| self.partitions.matches_record(&change.key, it);
                record.as_ref().is_some_and(|it| matches(&it.value))
            });
            held == [false, true]
        };
        let gained: Vec<_> = changes.filter(is_gain).flat_map(|it| it.key.as_partition()).collect();
        if gained.is_empty() {
            return Vec::new();
        }
        let mut keys: BTreeSet<_> = gained.iter().flat_map(|id| keys_of(state, id)).collect();
        for range in self.records.ranges().filter(|_| revision < state.revision) {
            keys.extend(state.history.deleted_after(&range, revision).map(|it| it.0.clone()));
        }
        let unchanged = |key: Key| {
            let record = record_at(state, &key, revision).filter(|it| it.modified < revision)?;
            let matches = |at| self.matches_at(state, &key, &record.value, at);
            (matches(revision) && !matches(Revision(revision.0 - 1)))
                .then(|| Change::new(key, Some(Arc::clone(&record)), Some(record)))
        };
        keys.into_iter().filter_map(unchanged).collect()
    }
}

/// Adds links to a filter by worker that names both workers and connections, since they have the addresses of its peers.
/// `known` is the subscriber's feature level.
#[must_use]
pub fn with_links(mut filter: Filter, known: Level) -> Filter {
    let names = |kind| filter.kinds.contains(&kind);
    let has_peers =
        names(Kind::Worker) && (names(Kind::Connection) || names(Kind::ConnectionStatus));
    if filter.worker.is_some() && known >= WITH_LINKS && has_peers && !names(Kind::Link) {
        filter.kinds.push(Kind::Link);
    }
    filter
}

/// Returns keys that include all records of a worker, so that its snapshot scans no others.
#[must_use]
pub fn worker_keys(state: &State, worker: &Name, related: Option<&WorkerFilter>) -> BTreeSet<Key> {
    let held = state.worker(worker).and_then(|it| state.bound_to(it.session?));
    let expected = state.expected_at(worker);
    let links = outgoing(state, worker).chain(incoming(state, worker));
    let links = links.map(|(id, _)| Key::of::<Link>(&id));
    let mut keys: BTreeSet<_> = links.chain([Key::worker(worker)]).collect();
    for key in held.into_iter().flatten().filter(|it| it.kind == Kind::Partition).chain(expected) {
        if let Some(id) = related.and_then(|_| key.as_partition()) {
            keys.extend(keys_of(state, &id));
        }
        keys.insert(key.clone());
    }
    keys
}

impl State {
    /// Returns the keys of the partitions that a worker warms up for, and of the replicas that name it.
    pub(crate) fn expected_at<'a>(&'a self, worker: &'a Name) -> impl Iterator<Item = &'a Key> {
        let found = self.targets.range((worker.clone(), Key::entry(""))..);
        found.take_while(move |(name, _)| name == worker).map(|(_, key)| key)
    }

    /// Updates the index behind [`State::expected_at`].
    pub(crate) fn index_target(&mut self, key: &Key, old: Option<&Record>, new: Option<&Record>) {
        let entry = |worker: &Name| (worker.clone(), key.clone());
        let entries = |record: Option<&Record>| match record {
            Some(Record::Partition(it)) if it.state == PartitionState::Assigned => {
                it.target.iter().map(entry).collect()
            }
            Some(Record::Replicas(it)) => it.workers().map(entry).collect(),
            _ => Vec::new(),
        };
        entries(old).iter().for_each(|it| _ = self.targets.remove(it));
        self.targets.extend(entries(new));
    }
}

/// Returns the partitions that an allocation, a connection or a connection's status belongs to.
pub(super) fn partitions_of(key: &Key, record: &Record) -> Vec<PartitionId> {
    match record {
        Record::Allocation(allocation) => match &allocation.holder {
            Holder::Partition(id) => vec![id.clone()],
            Holder::Session(_) => Vec::new(),
        },
        Record::Connection(_) | Record::ConnectionStatus(_) => {
            key.as_connection().map_or_else(Vec::new, |id| id.ends().into())
        }
        _ => Vec::new(),
    }
}

fn keys_of(state: &State, id: &PartitionId) -> Vec<Key> {
    let connections = state.connections_of(id);
    let keys = connections.iter().flat_map(|it| [Key::connection(it), Key::connection_status(it)]);
    keys.chain(state.allocations_of(id).map(Key::allocation)).collect()
}
