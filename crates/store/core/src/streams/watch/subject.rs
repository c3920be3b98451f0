//! Whom a change is about: workers, partitions and networks. Subscribers are indexed by these subjects.
//!
//! Invariant: a change has at least the subjects of all filters that select it. A hash collision only adds candidates.

use std::{collections::BTreeMap, sync::Arc};

use xxhash_rust::xxh3::xxh3_64;

use super::{changed_rows::ChangedRows, family::partitions_of, past::record_at};
use crate::{
    base::{
        id::Revision,
        key::{Key, Kind, PartitionId, split_at_last},
        name::Name,
    },
    store::{
        kind::RecordValue as _,
        record::{Partition, Record, Versioned},
        state::State,
    },
    streams::{
        event::{Change, Event},
        place::Place,
        view::join::View,
    },
};

/// A class of changes whose subjects are computed together, and only while somebody follows one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Facet {
    /// Stored records. A measurement is only about what its key names.
    Records,
    /// Loads and throughput, which are also about owners. They are apart, since each report would wake all streams of its worker.
    Measurements,
    /// The rows of a view.
    Rows(View),
}

/// A worker, a partition, a network or a pool, within one facet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The changes that it selects from.
    pub facet: Facet,
    /// The hash of a worker's name, of a partition's id, or of the name of a network or pool with a slash.
    pub hash: u64,
}

/// Positions in a list of changes, sorted by the hash of each of their subjects.
#[derive(Debug, Default)]
pub(super) struct BySubject(Box<[(u64, usize)]>);

impl Subject {
    pub(super) fn new(facet: Facet, text: impl AsRef<[u8]>) -> Self {
        Self { facet, hash: hash_of(text) }
    }
}

impl Facet {
    /// Visits the hashes of an event's subjects, some of them repeatedly. The event must be in the state's history, with no gap after it.
    pub fn for_each_subject(self, state: &State, event: &Event, visit: &mut dyn FnMut(u64)) {
        if let Self::Rows(view) = self {
            ChangedRows::of(state, event, view)
                .into_iter()
                .flat_map(ChangedRows::hashes)
                .for_each(visit);
        } else if let Some(index) = state.history.index_of(event) {
            index.by_subject(state, event, self).hashes().for_each(visit);
        } else {
            self.for_each_change(state, event, &mut |hash, _| visit(hash));
        }
    }

    /// Sorts the stored changes of an event by their subjects.
    pub(super) fn sort(self, state: &State, event: &Event) -> BySubject {
        let mut all = Vec::new();
        self.for_each_change(state, event, &mut |hash, position| all.push((hash, position)));
        BySubject::new(all)
    }

    fn for_each_change(self, state: &State, event: &Event, visit: &mut dyn FnMut(u64, usize)) {
        let partitions = event.changes.iter().filter_map(|it| Some((it.key.as_partition()?, it)));
        let changed = partitions.collect();
        for (position, change) in event.changes.iter().enumerate() {
            let mut visit = |subject: &[u8]| visit(hash_of(subject), position);
            if self == Self::Records {
                visit_named(change, &mut visit);
            }
            if self.belongs_to_partitions(change.key.kind) {
                visit_family(state, event.revision, &changed, change, &mut visit);
            }
        }
    }

    /// Returns whether the changes of a kind are about the owners of their partitions.
    pub(super) fn belongs_to_partitions(self, kind: Kind) -> bool {
        match kind {
            Kind::Allocation
            | Kind::AllocationStatus
            | Kind::Connection
            | Kind::ConnectionStatus
            | Kind::PartitionStatus => self == Self::Records,
            Kind::Load | Kind::Throughput => self == Self::Measurements,
            _ => false,
        }
    }
}

impl BySubject {
    pub(super) fn new(mut all: Vec<(u64, usize)>) -> Self {
        all.sort_unstable();
        all.dedup();
        Self(all.into())
    }

    /// Returns the positions of one subject, ascending.
    pub(super) fn positions(&self, wanted: u64) -> impl Iterator<Item = usize> {
        let later = &self.0[self.0.partition_point(|(hash, _)| *hash < wanted)..];
        later.iter().take_while(move |(hash, _)| *hash == wanted).map(|(_, position)| *position)
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.0.chunk_by(|a, b| a.0 == b.0).map(|equal| equal[0].0)
    }
}

pub(super) fn hash_of(text: impl AsRef<[u8]>) -> u64 {
    xxh3_64(text.as_ref())
}

/// Returns the subject's text of a network.
pub(super) fn within(network: &Name) -> String {
    format!("{network}/")
}

/// Visits the workers and partitions that a change names in its key or its records.
fn visit_named(change: &Change, visit: &mut dyn FnMut(&[u8])) {
    let Change { key, current, previous, .. } = change;
    if key.kind == Kind::Worker || key.kind.place().is_some() {
        let ends = split_at_last(&key.bytes, b'>');
        if let Some((from, to)) = ends {
            visit(from.strip_suffix(b"-").unwrap_or(from));
            visit(to);
        }
        // The name of a partition may contain an arrow too.
        if ends.is_none() || key.kind.place() == Some(Place::Partition) {
            visit(&key.bytes);
        }
    } else if key.kind == Kind::Link {
        key.bytes.split(|byte| *byte == b'/').for_each(&mut *visit);
    }

    for record in current.iter().chain(previous) {
        visit_owners(record, visit);
        if let Record::Replicas(replicas) = &record.value {
            replicas.workers().for_each(|worker| visit(worker.as_bytes()));
        }
        if let Record::Holding(holding) = &record.value
            && let Some(worker) = &holding.worker
        {
            visit(worker.as_bytes());
        }
    }
}

/// Visits the owners of the partitions that a change belongs to. `changed` has the changes of partitions at its `revision`.
fn visit_family(
    state: &State,
    revision: Revision,
    changed: &BTreeMap<PartitionId, &Change>,
    change: &Change,
    visit: &mut dyn FnMut(&[u8]),
) {
    let exists_at = if change.current.is_some() { revision } else { Revision(revision.0 - 1) };
    for id in partitions_of(state, &change.key, exists_at) {
        let key = Key::partition(&id);
        // The key of an allocation does not name its holder.
        if super::family::is_of_allocation(&change.key) {
            visit(&key.bytes);
            visit(within(&id.network).as_bytes());
        }

        match changed.get(&id) {
            Some(it) => {
                it.current.iter().chain(&it.previous).for_each(|it| visit_owners(it, visit))
            }
            None => record_at(state, &key, revision).iter().for_each(|it| visit_owners(it, visit)),
        }
    }
}

fn visit_owners(record: &Arc<Versioned<Record>>, visit: &mut dyn FnMut(&[u8])) {
    let Some(partition) = Partition::of(&record.value) else { return };
    let owner = partition.owner.iter().map(|owner| &owner.worker);
    owner.chain(&partition.target).for_each(|worker| visit(worker.as_bytes()));
}
