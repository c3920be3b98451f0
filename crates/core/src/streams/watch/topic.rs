//! What a subscriber follows, in a form that can be indexed.
//!
//! Invariant: everything here selects a superset of the matching changes. The subscriber's own
//! filter decides what is sent.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use xxhash_rust::xxh3::xxh3_64;

use super::{family::partitions_of, past::record_at};
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind, PartitionId, split_at_last},
    },
    store::{
        history::gaps::is_gap,
        kind::RecordValue as _,
        record::{Partition, Record, Versioned},
        state::State,
    },
    streams::{
        event::{Change, Event},
        filter::Filter,
    },
};

/// The changes that may concern a subscriber.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Topic {
    /// Changes of the keys in these disjoint ranges.
    Ranges(Vec<KeyRange>),
    /// Changes about a worker, given by name, or about a partition, given by id.
    Subject(String),
}

/// The revisions at which a topic may have changed: those in `spans`, and all after `through`. The
/// default rules out none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidates {
    /// First and last revisions, ascending and disjoint.
    pub spans: Vec<(Revision, Revision)>,
    /// The last revision that was examined.
    pub through: Revision,
}

/// Positions of a large event's changes, sorted on first use and shared by all readers.
#[derive(Debug, Default)]
pub(crate) struct EventIndex {
    by_key: OnceLock<Box<[usize]>>,
    /// With the hash of each subject.
    by_subject: OnceLock<Box<[(u64, usize)]>>,
}

impl Topic {
    /// The kinds whose changes are about the owner of their partition. Measurements are not among them, since
    /// each report would wake all streams of its worker.
    pub(super) const BY_OWNER: [Kind; 5] = [
        Kind::Allocation,
        Kind::AllocationStatus,
        Kind::Connection,
        Kind::ConnectionStatus,
        Kind::PartitionStatus,
    ];

    /// Returns the narrowest topic that covers a filter.
    #[must_use]
    pub fn of(filter: &Filter) -> Self {
        match (&filter.worker, &filter.partition) {
            (Some(worker), _) => Self::Subject(worker.to_string()),
            (None, Some(partition)) => Self::Subject(partition.to_string()),
            (None, None) => Self::Ranges(filter.ranges().collect()),
        }
    }

    /// Returns the changes that may belong to this topic, in order. The event must be in the
    /// state's history. A gap has none.
    pub fn changes<'a>(
        &self,
        state: &State,
        event: &'a Event,
    ) -> impl Iterator<Item = &'a Change> + use<'a> {
        let found = match is_gap(event) {
            true => Some(Vec::new()),
            false => state.history.index_of(event).and_then(|it| self.positions(state, event, it)),
        };
        let all = if found.is_some() { &[][..] } else { &event.changes };
        all.iter().chain(found.into_iter().flatten().map(|at| &event.changes[at]))
    }

    /// `None`: so many changes may match that a scan is cheaper.
    fn positions(&self, state: &State, event: &Event, index: &EventIndex) -> Option<Vec<usize>> {
        match self {
            Self::Ranges(ranges) if ranges.iter().any(|it| *it == KeyRange::all(it.kind())) => None,
            Self::Ranges(ranges) => {
                let mut found = Vec::new();
                for range in ranges {
                    let later = index.positions_from(event, &range.first());
                    found.extend(later.iter().take_while(|at| range.contains(key(event, **at))));
                }
                found.sort_unstable();
                Some(found)
            }
            Self::Subject(subject) => {
                let (all, wanted) = (index.by_subject(state, event), subject_hash(subject));
                let later = &all[all.partition_point(|(hash, _)| *hash < wanted)..];
                Some(later.iter().take_while(|(hash, _)| *hash == wanted).map(|it| it.1).collect())
            }
        }
    }
}

impl Candidates {
    /// Creates the candidates from their parts.
    #[must_use]
    pub fn new(spans: Vec<(Revision, Revision)>, through: Revision) -> Self {
        Self { spans, through }
    }

    /// Returns the first candidate at or after `from`.
    #[must_use]
    pub fn first_from(&self, from: Revision) -> Revision {
        let span = self.spans.iter().find(|(_, last)| *last >= from);
        from.max(span.map_or(self.through.next(), |(first, _)| *first))
    }

    /// Returns the events of the candidates from `from` to `to`, which the history must cover.
    pub fn events<'a>(
        &self,
        state: &'a State,
        from: Revision,
        to: Revision,
    ) -> impl Iterator<Item = &'a Arc<Event>> {
        let spans = self.spans.iter().copied().chain([(self.through.next(), to)]);
        let spans = spans.map(move |(first, last)| (first.max(from), last.min(to)));
        spans.filter(|(first, last)| first <= last).flat_map(|(first, last)| {
            state.history.from(first).take_while(move |event| event.revision <= last)
        })
    }
}

impl EventIndex {
    /// Events with fewer changes are scanned.
    pub(crate) const CHANGES_MIN: usize = 16;

    /// Returns the positions of the changes whose keys are at or after `first`, in key order.
    pub(crate) fn positions_from(&self, event: &Event, first: &Key) -> &[usize] {
        let sorted = self.by_key.get_or_init(|| {
            let mut positions: Box<[_]> = (0..event.changes.len()).collect();
            positions.sort_unstable_by_key(|at| key(event, *at));
            positions
        });
        &sorted[sorted.partition_point(|at| key(event, *at) < first)..]
    }

    fn by_subject(&self, state: &State, event: &Event) -> &[(u64, usize)] {
        self.by_subject.get_or_init(|| {
            let mut all = Vec::new();
            let changed = changed_partitions(event);
            for (at, change) in event.changes.iter().enumerate() {
                let mut add = |subject| all.push((subject, at));
                for_each_subject(state, event.revision, &changed, change, &mut add);
            }
            all.sort_unstable();
            all.dedup();
            all.into()
        })
    }
}

fn key(event: &Event, at: usize) -> &Key {
    &event.changes[at].key
}

/// Returns the hash by which a subject is looked up. A collision only adds candidates.
#[must_use]
pub fn subject_hash(subject: &str) -> u64 {
    hash_of(subject.as_bytes())
}

fn hash_of(subject: &[u8]) -> u64 {
    xxh3_64(subject)
}

/// Visits the hashes of an event's subjects, some of them repeatedly. The event must be in the state's history.
pub fn for_each_subject_hash(state: &State, event: &Event, visit: &mut dyn FnMut(u64)) {
    if let Some(index) = state.history.index_of(event) {
        let subjects = index.by_subject(state, event).chunk_by(|a, b| a.0 == b.0);
        return subjects.for_each(|it| visit(it[0].0));
    }
    let changed = changed_partitions(event);
    for change in &event.changes {
        for_each_subject(state, event.revision, &changed, change, visit);
    }
}

fn changed_partitions(event: &Event) -> BTreeMap<PartitionId, &Change> {
    event.changes.iter().filter_map(|it| Some((it.key.as_partition()?, it))).collect()
}

/// Visits the hashes of the workers and partitions that a change is about, some of them repeatedly. `revision` is
/// that of the change, and must be in the state's history. `changed` has its changes of partitions.
fn for_each_subject(
    state: &State,
    revision: Revision,
    changed: &BTreeMap<PartitionId, &Change>,
    change: &Change,
    visit_hash: &mut dyn FnMut(u64),
) {
    let mut visit = |subject: &[u8]| visit_hash(hash_of(subject));
    let Change { key, current, previous, .. } = change;
    if key.kind == Kind::Worker || key.kind.place().is_some() {
        match split_at_last(&key.bytes, b'>') {
            Some((from, to)) => {
                [from.strip_suffix(b"-").unwrap_or(from), to].into_iter().for_each(&mut visit)
            }
            None => visit(&key.bytes),
        }
    } else if key.kind == Kind::Link {
        key.bytes.split(|byte| *byte == b'/').for_each(&mut visit);
    }
    for record in current.iter().chain(previous) {
        if let Record::Replicas(replicas) = &record.value {
            replicas.workers().for_each(|worker| visit(worker.as_bytes()));
        }
    }
    let mut visit_workers = |record: &Arc<Versioned<Record>>| {
        let Some(partition) = Partition::of(&record.value) else { return };
        let owner = partition.owner.iter().map(|owner| &owner.worker);
        owner.chain(&partition.target).for_each(|worker| visit(worker.as_bytes()));
    };
    current.iter().chain(previous).for_each(&mut visit_workers);
    if !Topic::BY_OWNER.contains(&key.kind) {
        return;
    }

    let exists_at = if current.is_some() { revision } else { Revision(revision.0 - 1) };
    for id in partitions_of(state, key, exists_at) {
        match changed.get(&id) {
            Some(it) => it.current.iter().chain(&it.previous).for_each(&mut visit_workers),
            None => {
                record_at(state, &Key::partition(&id), revision).iter().for_each(&mut visit_workers)
            }
        }
    }
}
