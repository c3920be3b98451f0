//! The index of unsettled records, and the lookups of a worker's partitions, which replace scans of all partitions.
//!
//! A partition is settled while it is assigned and has no target. A connection status is settled unless it has failed,
//! or is broken and to be retried. A partition's status is settled while it is served without an error.
//!
//! Invariant: the index is derived from the records and updated with every change.

use std::{borrow::Cow, collections::BTreeSet};

use bytes::Bytes;

use crate::{
    base::{
        key::{Key, KeyRange, PartitionId},
        name::Name,
    },
    connections::connection::ConnectionState,
    registry::{
        standbys::Replicas,
        status::{OwnerState, PartitionStatus},
    },
    store::{
        key_map::KeyMap,
        kind::RecordValue,
        record::{Partition, PartitionState, Record, Versioned},
        state::State,
    },
};

/// A record with its key and its typed value.
type Found<'a, T> = (&'a Key, &'a Versioned<Record>, &'a T);

/// The keys of the unsettled records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Unsettled {
    all: KeyMap<()>,
    /// The partitions among them that have had an owner or have a target. Many others may wait for a pool.
    started: KeyMap<()>,
    /// The partitions among those that have a target or are being released. Many others may have lost their owners.
    moving: KeyMap<()>,
}

impl Unsettled {
    /// Updates the index when a record is created, changed or deleted.
    pub(crate) fn note(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        let update = |keys: &mut KeyMap<()>, belongs: fn(&Record) -> bool| match (
            before.is_some_and(belongs),
            after.is_some_and(belongs),
        ) {
            (false, true) => keys.insert(Cow::Borrowed(key), ()),
            (true, false) => keys.remove(key),
            _ => {}
        };
        update(&mut self.all, is_unsettled);
        update(&mut self.started, is_started);
        update(&mut self.moving, is_moving);
    }
}

/// Returns the partitions that are unowned, moving or deleted, or the unsettled statuses of partitions or
/// connections, in key order.
pub fn unsettled<T: RecordValue>(state: &State) -> impl Iterator<Item = Found<'_, T>> {
    let keys = state.in_use.unsettled.all.iter_from(&Key { kind: T::KIND, bytes: Bytes::new() });
    keys.take_while(|(key, ())| key.kind == T::KIND).filter_map(|(key, ())| find(state, key))
}

/// Returns the unsettled partitions that have had an owner or have a target, in key order.
pub fn started_unsettled(state: &State) -> impl Iterator<Item = Found<'_, Partition>> {
    state.in_use.unsettled.started.iter().filter_map(|(key, ())| find(state, key))
}

/// Returns the partitions that have a target or are being released, in key order.
pub fn moving_partitions(state: &State) -> impl Iterator<Item = Found<'_, Partition>> {
    state.in_use.unsettled.moving.iter().filter_map(|(key, ())| find(state, key))
}

/// Like [`started_unsettled`], for one set or network.
pub fn started_unsettled_in<'a>(
    state: &'a State,
    network: &Name,
) -> impl Iterator<Item = Found<'a, Partition>> + use<'a> {
    found_in(state, &state.in_use.unsettled.started, network)
}

/// Returns the partitions of one set or network that are unowned, moving or deleted.
pub fn unsettled_in<'a>(
    state: &'a State,
    network: &Name,
) -> impl Iterator<Item = Found<'a, Partition>> + use<'a> {
    found_in(state, &state.in_use.unsettled.all, network)
}

/// Returns the partitions of a set that may not simply be served by their owners: those that are unsettled, have an unsettled
/// status, or take part in a split.
#[must_use]
pub fn irregular_in(state: &State, set: &Name) -> BTreeSet<PartitionId> {
    let partitions = unsettled_in(state, set).filter_map(|(key, ..)| key.as_partition());
    let statuses = found_in::<PartitionStatus>(state, &state.in_use.unsettled.all, set);
    let statuses = statuses.filter_map(|(key, ..)| key.id::<PartitionStatus>());
    let replicas = state.all_in::<Replicas>(set);
    let splits = replicas.filter(|(_, it)| it.parent.is_some() || it.splits_into.is_some());
    partitions.chain(statuses).chain(splits.map(|(id, _)| id)).collect()
}

/// Returns the sets and networks that have both unsettled partitions and records of [`Replicas`].
///
/// It skips ahead in one list to the next name of the other, so it reads about as many keys as the shorter list has names.
#[must_use]
pub fn with_unsettled_and_replicas(state: &State) -> Vec<Name> {
    let mut names = Vec::new();
    let mut start = Bytes::new();
    loop {
        let first = state.records.iter_from(&Key { kind: Replicas::KIND, bytes: start }).next();
        let Some(id) = first.and_then(|(key, _)| key.id::<Replicas>()) else { return names };

        let own = KeyRange::in_network(Partition::KIND, &id.network).first();
        let next = state.in_use.unsettled.all.iter_from(&own).next();
        let Some(next) = next.and_then(|(key, ())| key.as_partition()) else { return names };
        if next.network == id.network {
            // The keys of its partitions begin with `NAME/`, and `0` is the character after the slash.
            start = format!("{}0", id.network).into();
            names.push(id.network);
        } else {
            start = format!("{}/", next.network).into();
        }
    }
}

/// Returns the partitions that a worker owns, including those being released, in key order.
pub fn owned_by<'a>(state: &'a State, worker: &Name) -> impl Iterator<Item = Found<'a, Partition>> {
    let keys = state.worker(worker).and_then(|it| state.bound_to(it.session?));
    let keys = keys.into_iter().flatten().filter(|key| key.kind == Partition::KIND);
    // Several workers may share a session.
    keys.filter_map(|key| find::<Partition>(state, key))
        .filter(move |(.., it)| it.owner.as_ref().is_some_and(|owner| owner.worker == *worker))
}

fn found_in<'a, T: RecordValue + 'a>(
    state: &'a State,
    index: &'a KeyMap<()>,
    network: &Name,
) -> impl Iterator<Item = Found<'a, T>> + use<'a, T> {
    let range = KeyRange::in_network(T::KIND, network);
    let keys = index.iter_from(&range.first());
    keys.take_while(move |(key, ())| range.contains(key)).filter_map(|(key, ())| find(state, key))
}

fn find<'a, T: RecordValue>(state: &'a State, key: &'a Key) -> Option<Found<'a, T>> {
    let record = state.get(key)?;
    Some((key, record.as_ref(), T::of(&record.value)?))
}

fn is_started(record: &Record) -> bool {
    let has_started =
        |partition: &Partition| partition.epoch.is_some() || partition.target.is_some();
    Partition::of(record).is_some_and(has_started) && is_unsettled(record)
}

fn is_moving(record: &Record) -> bool {
    Partition::of(record)
        .is_some_and(|it| it.target.is_some() || it.state == PartitionState::Releasing)
}

fn is_unsettled(record: &Record) -> bool {
    match record {
        Record::Partition(it) => it.state != PartitionState::Assigned || it.target.is_some(),
        Record::PartitionStatus(it) => it.state != OwnerState::Serving || !it.error.is_empty(),
        Record::ConnectionStatus(it) => {
            matches!(it.state, ConnectionState::Broken | ConnectionState::Failed)
                && !it.awaits_link()
        }
        _ => false,
    }
}
