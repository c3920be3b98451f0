//! Which paths the edges of sets stand for, and which of them an event may have changed.
//!
//! Two sets of 100,000 partitions have too many paths to collect. So they are described as *blocks*, each the product of some
//! senders and some receivers, and a reader takes keys from the blocks one at a time.
//!
//! Invariant: these are only candidates, and include every row that a filter selects. The view decides which of them exist.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    iter,
    rc::Rc,
};

use bytes::Bytes;

use super::{past::records_at, rows::AtRevision};
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind, PartitionId},
        name::Name,
    },
    connections::{
        edge::{Edge, EdgeEnd, EdgeId, edges_of_set, host_of, live_shard},
        link::Link,
    },
    store::{
        kind::{RecordId as _, RecordValue as _},
        record::{Record, Versioned},
        state::State,
    },
    streams::{
        event::{Change, Event},
        filter::Filter,
        view::{
            Path, PathId,
            join::{View, with_new_address},
            source::Source as _,
        },
    },
};

/// The most bytes of the paths of sets that one revision may change for a subscriber: about 10,000 rows. A revision is one
/// message, and gRPC clients accept 4 MiB by default.
const CHANGED_BYTES_MAX: usize = 3 << 20;
/// The bytes of a row apart from its id, which a change has twice.
const ROW_BYTES: usize = 256;

/// The paths of some edges that a filter may select at one revision.
pub(super) struct SetPaths<'a> {
    source: AtRevision<'a>,
    blocks: Vec<Block>,
}

/// The paths from each of some partitions to each of some others.
#[derive(Clone)]
struct Block {
    senders: Side,
    receivers: Side,
}

/// Partitions of one set.
#[derive(Clone)]
struct Side {
    set: Name,
    /// Their keys. `None`: all.
    listed: Option<Rc<BTreeSet<Bytes>>>,
}

/// The keys of some partitions, by set.
#[derive(Default)]
struct Group(BTreeMap<Name, Rc<BTreeSet<Bytes>>>);

/// The keys of a sender and a receiver. Paths of sets are listed in this order.
type Pair = (Bytes, Bytes);

/// The changes of an event that paths of sets read.
#[derive(Default)]
pub(super) struct Causes {
    edges: BTreeSet<EdgeId>,
    partitions: Vec<PartitionId>,
    readdressed: BTreeSet<Name>,
    /// The ends of the links whose state has changed.
    senders: BTreeSet<Name>,
    receivers: BTreeSet<Name>,
}

/// Returns the edges whose paths a filter may select at any revision from `since` on.
pub(super) fn edges_since(state: &State, filter: &Filter, since: Revision) -> BTreeSet<EdgeId> {
    let set = filter.network.as_ref().or(filter.partition.as_ref().map(|id| &id.network));
    let mut edges: BTreeSet<EdgeId> = match set {
        Some(set) => edges_of_set(state, set).cloned().collect(),
        None => state.all::<Edge>().map(|(id, _)| id).collect(),
    };
    let all = KeyRange::all(Kind::Edge);
    edges.extend(state.history.deleted_after(&all, since).filter_map(|(key, _)| key.id::<Edge>()));

    let scope =
        View::Paths.scope(&Filter { key_prefix: filter.key_prefix.clone(), ..Filter::default() });
    edges.retain(|edge| {
        set.is_none_or(|set| edge.ends().iter().any(|end| end.set() == set))
            && (scope.is_empty() || edge.to_key().starts_with(&scope))
    });
    edges
}

/// Returns the keys of the paths of these edges that an event may have changed. `None` if they are too many for one message.
pub(super) fn changed_keys(
    state: &State,
    filter: &Filter,
    edges: &BTreeSet<EdgeId>,
    event: &Event,
) -> Option<BTreeSet<Key>> {
    let mut keys = BTreeSet::new();
    if edges.is_empty() {
        return Some(keys);
    }

    let causes = Causes::of(event);
    let mut bytes = 0;
    for at in [Revision(event.revision.0 - 1), event.revision] {
        let source = AtRevision { state, at };
        let blocks = causes.blocks(&source, edges);
        for key in SetPaths::narrowed(source, filter, blocks).keys_from(None) {
            let size = 2 * key.bytes.len() + ROW_BYTES;
            if keys.insert(key) {
                bytes += size;
            }
            if bytes > CHANGED_BYTES_MAX {
                return None;
            }
        }
    }
    Some(keys)
}

impl<'a> SetPaths<'a> {
    /// Takes those of `edges` that exist at the source's revision.
    pub(super) fn new(source: AtRevision<'a>, filter: &Filter, edges: &BTreeSet<EdgeId>) -> Self {
        let blocks = existing(&source, edges).map(Block::of).collect();
        Self::narrowed(source, filter, blocks)
    }

    fn narrowed(source: AtRevision<'a>, filter: &Filter, mut blocks: Vec<Block>) -> Self {
        if let Some(id) = &filter.partition {
            let one = Group::of([id.clone()]);
            blocks = blocks.iter().flat_map(|block| block.touching(&one)).collect();
        }
        if let Some(worker) = filter.worker.as_ref().filter(|_| !blocks.is_empty()) {
            let owned = Group::of(owned_by(&source, worker));
            blocks = blocks.iter().flat_map(|block| block.touching(&owned)).collect();
        }
        Self { source, blocks }
    }

    /// Returns the keys in the order of their senders and then their receivers, beginning at `start`.
    pub(super) fn keys_from(self, start: Option<&PathId>) -> impl Iterator<Item = Key> + use<'a> {
        let start = start.map(|id| (id.from.to_key(), id.to.to_key())).unwrap_or_default();
        let mut heads = BinaryHeap::new();
        for (position, block) in self.blocks.iter().enumerate() {
            heads.extend(block.first_from(&self.source, &start).map(|it| Reverse((it, position))));
        }

        // Blocks may overlap.
        let mut last = None;
        iter::from_fn(move || {
            loop {
                let Reverse((pair, position)) = heads.pop()?;
                let rest = (pair.0.clone(), successor(&pair.1));
                let next = self.blocks[position].first_from(&self.source, &rest);
                heads.extend(next.map(|next| Reverse((next, position))));
                if last.replace(pair.clone()).as_ref() != Some(&pair) {
                    let from = PartitionId::from_key(&pair.0)?;
                    let to = PartitionId::from_key(&pair.1)?;
                    return Some(Key::of::<Path>(&PathId::new(from, to)));
                }
            }
        })
    }
}

impl Block {
    fn of(edge: &EdgeId) -> Self {
        Self { senders: Side::of(&edge.from), receivers: Side::of(&edge.to) }
    }

    /// Returns the parts with a partition of the group at either end.
    fn touching(&self, group: &Group) -> impl Iterator<Item = Self> + use<> {
        let outgoing = self.senders.within(group).map(|senders| Self { senders, ..self.clone() });
        let incoming =
            self.receivers.within(group).map(|receivers| Self { receivers, ..self.clone() });
        outgoing.into_iter().chain(incoming)
    }

    fn between(&self, senders: &Group, receivers: &Group) -> Option<Self> {
        let senders = self.senders.within(senders)?;
        Some(Self { senders, receivers: self.receivers.within(receivers)? })
    }

    fn first_from(&self, source: &AtRevision<'_>, (from, to): &Pair) -> Option<Pair> {
        let mut sender = self.senders.first_from(source, from)?;
        if sender == *from {
            if let Some(receiver) = self.receivers.first_from(source, to) {
                return Some((sender, receiver));
            }
            sender = self.senders.first_from(source, &successor(from))?;
        }
        Some((sender, self.receivers.first_from(source, &Bytes::new())?))
    }
}

impl Side {
    fn of(end: &EdgeEnd) -> Self {
        let listed = match end {
            EdgeEnd::Set(_) => None,
            EdgeEnd::Partition(id) => Some(Rc::new(BTreeSet::from([id.to_key()]))),
        };
        Self { set: end.set().clone(), listed }
    }

    /// Returns those that are in the group, if any are.
    fn within(&self, group: &Group) -> Option<Self> {
        let members = group.0.get(&self.set)?;
        let listed = match &self.listed {
            None => Rc::clone(members),
            Some(own) => Rc::new(own.intersection(members).cloned().collect()),
        };
        (!listed.is_empty()).then(|| Self { set: self.set.clone(), listed: Some(listed) })
    }

    /// Returns the first key at or after `start`.
    fn first_from(&self, source: &AtRevision<'_>, start: &Bytes) -> Option<Bytes> {
        if let Some(listed) = &self.listed {
            return listed.range(start.clone()..).next().cloned();
        }
        // '0' follows '/'.
        let start = start.clone().max(format!("{}/", self.set).into());
        let end = Bytes::from(format!("{}0", self.set));
        if start >= end {
            return None;
        }
        let range = KeyRange::Bounds { kind: Kind::Partition, start, end };
        let mut records = records_at(source.state, &range, source.at)?;
        records.find(|(_, it)| live_shard(&it.value).is_some()).map(|(key, _)| key.bytes.clone())
    }
}

impl Group {
    fn of(partitions: impl IntoIterator<Item = PartitionId>) -> Self {
        let mut group = Self::default();
        for id in partitions {
            let key = id.to_key();
            Rc::make_mut(group.0.entry(id.network).or_default()).insert(key);
        }
        group
    }
}

impl Causes {
    pub(super) fn of(event: &Event) -> Self {
        let mut causes = Self::default();
        for change in &event.changes {
            let Change { key, previous, current, .. } = change;
            let [before, after] = [previous.as_deref(), current.as_deref()];
            match key.kind {
                Kind::Edge => causes.edges.extend(key.id::<Edge>()),
                Kind::Worker => causes.readdressed.extend(with_new_address(change)),
                Kind::Partition if ownership(before) != ownership(after) => {
                    causes.partitions.extend(key.as_partition());
                }
                Kind::Link if observation(before) != observation(after) => {
                    if let Some(id) = key.id::<Link>() {
                        causes.senders.insert(id.from);
                        causes.receivers.insert(id.to);
                    }
                }
                _ => {}
            }
        }
        causes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.edges.is_empty()
            && self.partitions.is_empty()
            && self.readdressed.is_empty()
            && self.senders.is_empty()
    }

    /// Returns the blocks that they concern, as of the revision of the event or the one before it.
    fn blocks(&self, source: &AtRevision<'_>, edges: &BTreeSet<EdgeId>) -> Vec<Block> {
        let owned = |workers: &BTreeSet<Name>| -> Vec<PartitionId> {
            workers.iter().flat_map(|worker| owned_by(source, worker)).collect()
        };
        let changed = Group::of(self.partitions.iter().cloned().chain(owned(&self.readdressed)));
        let senders = Group::of(owned(&self.senders));
        let receivers = Group::of(owned(&self.receivers));

        let mut blocks = Vec::new();
        for edge in existing(source, edges) {
            let block = Block::of(edge);
            if self.edges.contains(edge) {
                blocks.push(block);
            } else {
                blocks.extend(block.touching(&changed));
                blocks.extend(block.between(&senders, &receivers));
            }
        }
        blocks
    }
}

/// Returns what a path shows of a partition.
fn ownership(record: Option<&Versioned<Record>>) -> Option<impl PartialEq> {
    live_shard(&record?.value).map(|partition| (&partition.owner, partition.epoch))
}

/// Returns what a path shows of a link.
fn observation(record: Option<&Versioned<Record>>) -> Option<impl PartialEq> {
    let link = Link::of(&record?.value).filter(|link| link.carries_sets)?;
    Some((link.state(), link.since_ms, link.error()))
}

fn existing<'a>(
    source: &'a AtRevision<'_>,
    edges: &'a BTreeSet<EdgeId>,
) -> impl Iterator<Item = &'a EdgeId> {
    edges.iter().filter(|edge| source.record(&Key::of::<Edge>(edge)).is_some())
}

fn owned_by(source: &AtRevision<'_>, worker: &Name) -> BTreeSet<PartitionId> {
    let mut partitions = source.partitions_of(worker);
    partitions.retain(|id| {
        source.record(&Key::partition(id)).is_some_and(|it| host_of(&it.value) == Some(worker))
    });
    partitions
}

/// Returns the least key after this one.
fn successor(key: &Bytes) -> Bytes {
    [&key[..], &[0]].concat().into()
}
