//! What a stream selects: the records that match its filter themselves, and *related* records, which
//! match through their partition or their parent.
//!
//! This file says where such records are, and `projection` which of them a subscriber gets.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    changed_rows::{ChangedRows, SET_PATHS},
    deletions::missed_nothing,
    family,
    rows::Rows,
    subject::{Facet, Subject, within},
    topic::Topic,
    viewer::Viewer,
};
use crate::{
    access::{AccountName, listing::authorize_watch},
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind, PartitionId},
        level::Level,
        name::Name,
    },
    connections::link::{Link, incoming, outgoing},
    store::{
        history::gaps::oldest_in,
        record::{PartitionState, Record},
        rejection::Rejection,
        state::State,
    },
    streams::{filter::Filter, place::Place, view::join::View},
};

/// The most records of a small snapshot. Thousands of subscribers may take one at the same time.
const SMALL_SNAPSHOT_MAX: usize = 16;

/// A filter, resolved for one subscriber.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    pub(super) filter: Filter,
    /// The kinds of related records, in key order.
    pub(super) related: Vec<Kind>,
    pub(super) viewer: Option<AccountName>,
}

impl Selection {
    /// Resolves the filter of a subscriber that has feature level `known` and may read everything.
    #[must_use]
    pub fn new(filter: Filter, known: Level) -> Self {
        let related = Kind::ALL.into_iter().filter(|kind| is_related(&filter, *kind)).collect();
        let mut filter = with_links(filter).at_level(known);
        filter.kinds.sort_unstable();
        filter.kinds.dedup();
        Self { filter, related, viewer: None }
    }

    /// Narrows the selection to what an account may see.
    #[must_use]
    pub fn seen_by(self, account: Option<AccountName>) -> Self {
        Self { viewer: account.filter(|_| self.depends_on_roles()), ..self }
    }

    /// Like [`Self::seen_by`], if the account may subscribe.
    ///
    /// # Errors
    /// Fails with a denial that names the missing permission.
    pub fn authorized(
        self,
        state: &State,
        account: Option<AccountName>,
    ) -> Result<Self, Rejection> {
        account.iter().try_for_each(|it| authorize_watch(state, it, &self.filter))?;
        let account = account.filter(|it| self.is_narrowed_by(&Viewer::current(state, it)));
        Ok(self.seen_by(account))
    }

    /// Subscribers that may read a whole listing need no viewer, and so share their messages.
    pub(super) fn is_narrowed_by(&self, viewer: &Viewer) -> bool {
        !(self.filter.is_listing() && viewer.covers(&self.filter.needs()))
    }

    /// Returns whether it can match records that an authorized subscriber may not read.
    #[must_use]
    pub fn depends_on_roles(&self) -> bool {
        self.filter.worker.is_some()
            || !self.related.is_empty()
            || self.filter.is_listing()
            || self.filter.kinds.contains(&Kind::Grant)
    }

    /// Returns whether it has the statuses of the allocations that its viewer's sessions hold. A partition's grant passes between
    /// sessions while its status stays as it is, so the allocation's change moves the status into or out of the view.
    pub(super) fn lists_own_statuses(&self) -> bool {
        let kinds = &self.filter.kinds;
        self.viewer.is_some()
            && self.filter.is_listing()
            && (kinds.is_empty() || kinds.contains(&Kind::AllocationStatus))
    }

    /// Returns the resolved filter.
    #[must_use]
    pub fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Returns the kinds of related records.
    #[must_use]
    pub fn related(&self) -> &[Kind] {
        &self.related
    }

    /// Returns the account whose roles narrow the selection.
    #[must_use]
    pub fn viewer(&self) -> Option<&AccountName> {
        self.viewer.as_ref()
    }

    /// Returns false if the filter's conditions exclude every record of a kind.
    #[must_use]
    pub fn can_match(&self, kind: Kind) -> bool {
        let Filter { key_prefix, network, partition, .. } = &self.filter;
        let is_beside_partition = partition.as_ref().is_some_and(|id| {
            kind.place() == Some(Place::Network)
                || network.as_ref().is_some_and(|it| *it != id.network)
        });
        let has_prefix = |range: &KeyRange| {
            range.first().bytes.starts_with(key_prefix)
                || range.contains(&Key { kind, bytes: key_prefix.clone() })
        };
        let rows = self.views().find(|it| it.kind() == kind).map(|it| it.range(&self.filter));
        !is_beside_partition && self.ranges().get(&kind).or(rows.as_ref()).is_some_and(has_prefix)
    }

    /// Returns the narrowest topic that covers the selection.
    #[must_use]
    pub fn topic(&self) -> Topic {
        let Filter { network, partition, worker, .. } = &self.filter;
        let mut topic = Topic::default();
        let subject = match (worker, partition) {
            (Some(worker), _) => Some(worker.to_string()),
            (None, Some(partition)) => Some(partition.to_string()),
            (None, None) => {
                topic.ranges = self.filter.ranges().collect();
                let allocations =
                    KeyRange::Prefix(Kind::Allocation, self.filter.key_prefix.clone());
                if self.lists_own_statuses() && !topic.ranges.contains(&allocations) {
                    topic.ranges.push(allocations);
                }
                network.as_ref().filter(|_| !self.related.is_empty()).map(within)
            }
        };

        if let Some(subject) = subject.filter(|_| !self.filter.has_only_views()) {
            topic.subjects.push(Subject::new(Facet::Records, &subject));
            if self.related.iter().any(|kind| Facet::Measurements.belongs_to_partitions(*kind)) {
                topic.subjects.push(Subject::new(Facet::Measurements, &subject));
            }
        }
        topic.subjects.extend(self.views().map(|view| ChangedRows::subject_of(view, &self.filter)));
        if self.filter.kinds.contains(&Kind::Path) {
            topic.subjects.push(Subject::new(Facet::Rows(View::Paths), SET_PATHS));
        }
        topic
    }

    /// Returns disjoint ranges that hold all selected records of a state, in key order. The paths of sets are in none.
    #[must_use]
    pub fn snapshot_ranges(&self, state: &State) -> Vec<KeyRange> {
        let Filter { network, partition, worker, .. } = &self.filter;
        let mut ranges = Vec::new();
        let mut keys = match (worker, partition, network) {
            _ if self.filter.has_only_views() => BTreeSet::new(),
            (Some(worker), ..) => self.worker_keys(state, worker),
            (None, Some(id), _) => partition_keys(state, id),
            (None, None, network) => {
                ranges.extend(self.filter.ranges());
                let network = network.as_ref().filter(|_| !self.related.is_empty());
                network.map(|it| allocation_keys(state, it)).unwrap_or_default()
            }
        };

        let rows = Rows::new(state, &self.filter, None);
        for view in self.views() {
            match rows.indexed_keys(view, state.revision) {
                Some(indexed) => keys.extend(indexed),
                None => ranges.push(view.range(&self.filter)),
            }
        }
        ranges.extend(keys.into_iter().map(KeyRange::Single));
        ranges.sort_by_cached_key(KeyRange::first);
        ranges
    }

    /// Returns whether a snapshot visits only a few records, and needs no index to find them.
    #[must_use]
    pub fn has_small_snapshot(&self, state: &State) -> bool {
        let topic = self.topic();
        let mut records = topic.ranges.iter().flat_map(|range| state.range(range));
        topic.subjects.is_empty() && records.nth(SMALL_SNAPSHOT_MAX).is_none()
    }

    /// Returns whether the history has all that a stream needs from this revision on.
    #[must_use]
    pub fn can_start_at(&self, from: Revision, state: &State) -> bool {
        from >= state.history.oldest()
            || (missed_nothing(state, self.dependencies().into_values(), from)
                && missed_nothing(
                    state,
                    Rows::new(state, &self.filter, None).set_inputs(from),
                    from,
                )
                && missed_nothing(
                    state,
                    self.lookups(state, from),
                    from.max(state.history.first_of(Kind::Session)),
                ))
    }

    /// Returns the revision before which the history has nothing for a stream.
    #[must_use]
    pub fn first(&self, state: &State) -> Revision {
        let has_only_keys = self.filter.kinds == [Kind::Entry];
        state.history.first_of(if has_only_keys { Kind::Entry } else { Kind::Partition })
    }

    /// Returns the oldest revision from which the history itself has all that a stream needs.
    #[must_use]
    pub fn oldest(&self, state: &State) -> Revision {
        let lookups = self.lookups(state, Revision(0));
        oldest_in(state, self.dependencies().into_values().chain(lookups))
    }

    /// Returns where the selected records of each kind are.
    fn ranges(&self) -> BTreeMap<Kind, KeyRange> {
        let own =
            self.filter.ranges().filter_map(|range| match (&self.filter.worker, range.kind()) {
                (None, _) | (_, Kind::Partition | Kind::Link | Kind::Replicas | Kind::Holding) => {
                    Some(range)
                }
                (Some(worker), Kind::Worker) => Some(KeyRange::Single(Key::worker(worker))),
                _ => None,
            });
        let related =
            self.related.iter().map(|kind| KeyRange::Prefix(*kind, self.filter.key_prefix.clone()));
        own.chain(related).map(|range| (range.kind(), range)).collect()
    }

    /// Like [`Self::ranges`], with the records that decide whether related ones are selected, and those that change rows.
    fn dependencies(&self) -> BTreeMap<Kind, KeyRange> {
        let mut ranges = self.ranges();
        if self.filter.worker.is_some() && !self.related.is_empty() {
            ranges.insert(Kind::Partition, KeyRange::all(Kind::Partition));
        }
        let has = |kind| self.related.contains(&kind);
        if has(Kind::AllocationStatus)
            || self.lists_own_statuses()
            || (has(Kind::Allocation) && has(Kind::Load))
        {
            ranges.insert(Kind::Allocation, KeyRange::all(Kind::Allocation));
        }
        for input in self.views().flat_map(|it| it.triggers(&self.filter)) {
            let known = ranges.entry(input.kind()).or_insert_with(|| input.clone());
            if *known != input {
                *known = KeyRange::all(input.kind());
            }
        }
        ranges
    }

    /// Returns the records whose past versions are read, although their changes may not concern the stream. Past sessions
    /// say which past records were the viewer's own.
    fn lookups(&self, state: &State, from: Revision) -> Vec<KeyRange> {
        let sessions = self.viewer.as_ref().map(|_| KeyRange::all(Kind::Session));
        let rows = Rows::new(state, &self.filter, None);
        self.views().flat_map(|view| rows.foreign_inputs(view, from)).chain(sessions).collect()
    }

    fn views(&self) -> impl Iterator<Item = View> {
        View::named_by(&self.filter)
    }

    /// Returns keys that include all records of a worker, so that its snapshot scans no others.
    fn worker_keys(&self, state: &State, worker: &Name) -> BTreeSet<Key> {
        let links = outgoing(state, worker).chain(incoming(state, worker));
        let mut keys: BTreeSet<_> = links.map(|(id, _)| Key::of::<Link>(&id)).collect();
        keys.insert(Key::worker(worker));
        keys.extend(family::companions(&Key::worker(worker)));

        let held = state.worker(worker).and_then(|it| state.bound_to(it.session?));
        let owned = held.into_iter().flatten().filter(|it| it.kind == Kind::Partition);
        for key in owned.chain(state.expected_at(worker)) {
            if let Some(id) = key.as_partition().filter(|_| !self.related.is_empty()) {
                keys.extend(family::dependents(state, &id, state.revision));
            }
            if key.kind == Kind::Partition {
                keys.insert(Key { kind: Kind::Holding, bytes: key.bytes.clone() });
            }
            keys.insert(key.clone());
        }
        keys
    }
}

/// Returns keys that include all records of a partition.
fn partition_keys(state: &State, id: &PartitionId) -> BTreeSet<Key> {
    let bytes = Key::partition(id).bytes;
    let kinds = Kind::ALL.into_iter().filter(|kind| kind.place() == Some(Place::Partition));
    let own = kinds.map(|kind| Key { kind, bytes: bytes.clone() });
    own.chain(family::dependents(state, id, state.revision)).collect()
}

/// Returns the keys of the allocations of a network's partitions, and of their companions.
fn allocation_keys(state: &State, network: &Name) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    for key in state.allocations_in(network).map(Key::allocation) {
        keys.extend(family::companions(&key));
        keys.insert(key);
    }
    keys
}

/// Returns whether a filter asks for the related records of a kind.
fn is_related(filter: &Filter, kind: Kind) -> bool {
    let names = |kind| filter.kinds.contains(&kind);
    let is_by_worker = filter.worker.is_some();
    let is_by_place = filter.network.is_some() || filter.partition.is_some();
    match kind {
        Kind::PartitionStatus if filter.kinds.is_empty() => is_by_worker,
        _ if !names(kind) => false,
        Kind::Allocation | Kind::AllocationStatus => is_by_worker || is_by_place,
        Kind::Load => is_by_worker || (is_by_place && names(Kind::Allocation)),
        Kind::Connection | Kind::ConnectionStatus | Kind::PartitionStatus | Kind::Throughput => {
            is_by_worker
        }
        _ => false,
    }
}

/// Adds links to a filter by worker that names both workers and connections, since they have the addresses of its peers.
/// `known` is the subscriber's feature level.
fn with_links(mut filter: Filter) -> Filter {
    let names = |kind| filter.kinds.contains(&kind);
    let has_peers =
        names(Kind::Worker) && (names(Kind::Connection) || names(Kind::ConnectionStatus));
    if filter.worker.is_some() && has_peers && !names(Kind::Link) {
        filter.kinds.push(Kind::Link);
    }
    filter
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
