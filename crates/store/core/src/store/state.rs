//! The whole replicated state, as a value.
//!
//! Provides reads, and the only path that commits changes. Invariants: the hash sum, the settings
//! and the session index match the records, and the history ends at the state's revision;
//! [`State::check`] verifies these and all others.

use std::{borrow::Cow, ops::Bound, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    access::{Area, quota::Quotas},
    allocations::{
        pool::{Allocation, Pool},
        sums::Usage,
    },
    base::{
        id::{ClusterId, RestoreEpoch, Revision, SessionId, StateHash},
        key::{AllocationId, ConnectionId, Key, KeyRange, Kind, PartitionId},
        level::{Level, WITH_DELETIONS, WITH_GAPS},
        name::Name,
    },
    cluster::{
        restore::{switch::LastSwitch, writes::LastWrite},
        setting::Settings,
    },
    connections::{
        adjacency::Adjacency,
        connection::{Connection, ConnectionStatus},
    },
    keys::expiry::Deadlines,
    registry::{policy::PolicyIndex, workers::Workers},
    sessions::{requests::Requests, session_records::SessionRecords},
    store::{
        command::Origin,
        hash,
        history::{self, History, gaps},
        internal_records::InternalRecords,
        key_map::KeyMap,
        record::{Partition, Record, Session, Versioned, Worker},
    },
    streams::event::{Change, Event},
};

/// The identity of the cluster that a state belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// A counter that increases with every restore, and when the cluster continues after a rival has served in its place.
    pub restore_epoch: RestoreEpoch,
}

/// The whole replicated state. Clones are cheap and share structure.
#[derive(Debug, Clone)]
pub struct State {
    /// The identity that the cluster was founded with. [`State::identity`] has the current restore epoch.
    pub(crate) identity: Identity,
    /// The feature level in effect. Part of the hash once it is above the first release's level.
    pub(crate) level: Level,
    pub(crate) records: KeyMap<Arc<Versioned<Record>>>,
    pub(crate) revision: Revision,
    pub(crate) time_ms: u64,
    pub(crate) history: History,
    pub(crate) settings: Arc<Settings>,
    /// The sum of the records' hashes, without those of internal kinds.
    pub(crate) sum: u64,
    /// The records bound to each session. Derived from the records.
    pub(crate) sessions: imbl::OrdMap<SessionId, SessionRecords>,
    /// The leases with client-chosen ids. Derived from the records.
    pub(crate) leases: imbl::OrdMap<i64, SessionId>,
    /// The connections of each partition. Derived from the records.
    pub(crate) adjacency: Adjacency,
    /// The live workers, and those that are down. Derived from the records.
    pub(crate) workers: Workers,
    /// The number of accounts. Derived from the records.
    pub(crate) accounts: usize,
    /// The revision of the last change to roles or accounts, or a later one. May differ between
    /// members.
    pub(crate) access_changed: Revision,
    /// The deduplication state of sessions, exposed as records of internal kinds.
    pub(crate) requests: Requests,
    /// The resource usage of pools and workers. Derived from the records.
    pub(crate) in_use: Usage,
    /// Quotas, which are internal records too, and their usage.
    pub(crate) quotas: Quotas,
    /// What the ownership policies remember.
    pub(crate) policies: InternalRecords,
    /// Derived from `policies`.
    pub(crate) policy_index: PolicyIndex,
    /// The summary of the deletions that have left the history.
    pub(crate) deletions: InternalRecords,
    /// The sessions that provisional ids have opened.
    pub(crate) provisional_ids: InternalRecords,
    /// The deadlines of the entries that have a time to live.
    pub(crate) deadlines: Deadlines,
    /// The last write of data, if one was recorded.
    pub(crate) last_write: Option<LastWrite>,
    /// The last switch from a rival to this cluster, if there was one.
    pub(crate) last_switch: Option<LastSwitch>,
    /// Each worker with the partitions that it warms up for. Derived from the records.
    pub(crate) targets: imbl::OrdSet<(Name, Key)>,
}

impl State {
    /// An empty state at revision 0.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            level: Level::OLDEST,
            records: KeyMap::default(),
            revision: Revision(0),
            time_ms: 0,
            history: History::starting_at(Revision(1)),
            settings: Arc::new(Settings::defaults_at(Level::OLDEST)),
            sum: 0,
            sessions: imbl::OrdMap::new(),
            leases: imbl::OrdMap::new(),
            adjacency: Adjacency::default(),
            workers: Workers::default(),
            accounts: 0,
            access_changed: Revision(0),
            requests: Requests::default(),
            in_use: Usage::default(),
            quotas: Quotas::default(),
            policies: InternalRecords::default(),
            policy_index: PolicyIndex::default(),
            deletions: InternalRecords::default(),
            provisional_ids: InternalRecords::default(),
            deadlines: Deadlines::default(),
            last_write: None,
            last_switch: None,
            targets: imbl::OrdSet::new(),
        }
    }

    /// Returns the identity of the cluster that the state belongs to.
    #[must_use]
    pub fn identity(&self) -> Identity {
        match &self.last_switch {
            Some(switch) => {
                Identity { restore_epoch: RestoreEpoch(switch.restore_epoch), ..self.identity }
            }
            None => self.identity,
        }
    }

    /// The revision of the last change.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the state's clock, in milliseconds since the Unix epoch: the largest timestamp of
    /// any command applied since the clock was last set back.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// Hash of everything that replicas must agree on, kept incrementally.
    #[must_use]
    pub fn hash(&self) -> StateHash {
        self.hash_with_history(self.history.first(), self.history.sum())
    }

    /// Returns the hash for a history with this first revision after its archive, and this sum of hashes.
    pub(crate) fn hash_with_history(&self, first: Revision, history_sum: u64) -> StateHash {
        let Identity { cluster_id, restore_epoch } = self.identity;
        let released = hash::fold(
            hash::domain("state"),
            [
                cluster_id.0,
                restore_epoch.0,
                self.revision.0,
                self.time_ms,
                self.count(),
                [
                    self.requests.sum(),
                    self.quotas.records.sum(),
                    self.policies.sum(),
                    self.deletions.sum(),
                    self.provisional_ids.sum(),
                    self.deadlines.sum(),
                    self.last_write_hash(),
                    self.last_switch_hash(),
                ]
                .into_iter()
                .fold(self.sum, u64::wrapping_add),
                first.0,
                history_sum,
            ],
        );
        // Stay compatible with the first release's hash while such members may exist.
        StateHash(match self.level {
            Level::OLDEST => released,
            level => hash::fold(released, [level.get().into()]),
        })
    }

    /// Returns the number of records, excluding internal kinds.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of records, including internal kinds.
    pub(crate) fn count(&self) -> u64 {
        let internal = self.requests.count()
            + self.quotas.records.count()
            + self.policies.count()
            + self.deletions.count()
            + self.provisional_ids.count()
            + self.deadlines.count()
            + usize::from(self.last_write.is_some())
            + usize::from(self.last_switch.is_some());
        (self.records.len() + internal) as u64
    }

    /// Whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.len() == 0
    }

    /// Returns the live sessions that were opened after `after`, in opening order. `None` returns
    /// all.
    pub fn sessions_after(
        &self,
        after: Option<SessionId>,
    ) -> impl Iterator<Item = (SessionId, &Session)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let ids = self.sessions.range((start, Bound::Unbounded)).map(|(id, _)| *id);
        ids.filter_map(|id| Some((id, self.session(id)?)))
    }

    /// Returns a session, if it is alive.
    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        match &self.records.get(&Key::session(id))?.value {
            Record::Session(session) => Some(session),
            _ => None,
        }
    }

    /// Whether a session is alive.
    #[must_use]
    pub fn is_alive(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Returns the number of workers, including those that are down.
    #[must_use]
    pub fn workers(&self) -> usize {
        self.workers.len()
    }

    /// Returns the worker with this name, if it exists.
    #[must_use]
    pub fn worker(&self, name: &Name) -> Option<&Arc<Worker>> {
        match &self.records.get(&Key::worker(name))?.value {
            Record::Worker(worker) => Some(worker),
            _ => None,
        }
    }

    /// Returns the partition with this id, if it exists.
    #[must_use]
    pub fn partition(&self, id: &PartitionId) -> Option<&Arc<Partition>> {
        match &self.records.get(&Key::partition(id))?.value {
            Record::Partition(partition) => Some(partition),
            _ => None,
        }
    }

    /// Returns the connection with this id, if it exists.
    #[must_use]
    pub fn connection(&self, id: &ConnectionId) -> Option<&Arc<Connection>> {
        match &self.records.get(&Key::connection(id))?.value {
            Record::Connection(connection) => Some(connection),
            _ => None,
        }
    }

    /// Returns the pool with this name, if it exists.
    #[must_use]
    pub fn pool(&self, name: &Name) -> Option<&Arc<Pool>> {
        match &self.records.get(&Key::pool(name))?.value {
            Record::Pool(pool) => Some(pool),
            _ => None,
        }
    }

    /// Returns a connection's status. `None` if an end has no owner, or there is no such
    /// connection.
    #[must_use]
    pub fn connection_status(&self, id: &ConnectionId) -> Option<&Arc<ConnectionStatus>> {
        match &self.records.get(&Key::connection_status(id))?.value {
            Record::ConnectionStatus(status) => Some(status),
            _ => None,
        }
    }

    /// Returns the allocation with this id, if it exists.
    #[must_use]
    pub fn allocation(&self, id: &AllocationId) -> Option<&Arc<Allocation>> {
        match &self.records.get(&Key::allocation(id))?.value {
            Record::Allocation(allocation) => Some(allocation),
            _ => None,
        }
    }

    /// Returns the record under `key`, if it exists.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Arc<Versioned<Record>>> {
        self.records.get(key)
    }

    /// The records of a range, in key order.
    pub fn range<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a Key, &'a Arc<Versioned<Record>>)> {
        self.records.iter_from(&range.first()).take_while(|(key, _)| range.contains(key))
    }

    /// Returns the number of records in a range, in logarithmic time.
    #[doc(hidden)]
    #[must_use]
    pub fn count_in(&self, range: &KeyRange) -> usize {
        self.records.count_in(range)
    }

    /// Returns the records of a kind, in key order. Empty for an internal kind.
    pub fn records_of(&self, kind: Kind) -> impl Iterator<Item = (&Key, &Arc<Versioned<Record>>)> {
        let start = Key { kind, bytes: bytes::Bytes::new() };
        self.records.iter_from(&start).take_while(move |(key, _)| key.kind == kind)
    }

    /// All records, in key order, without those of internal kinds.
    pub fn records(&self) -> impl Iterator<Item = (&Key, &Arc<Versioned<Record>>)> {
        self.records.iter()
    }

    /// Returns the records at or after a key, in key order, including internal kinds.
    pub fn records_from(&self, start: &Key) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        let records = self.records.iter_from(start);
        let records = records.map(|(key, record)| (key.clone(), Arc::clone(record)));
        records.chain(self.internal_from(start))
    }

    /// Returns the records of internal kinds at or after a key, in key order.
    pub(crate) fn internal_from(
        &self,
        start: &Key,
    ) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        let rest = self.quotas.records.records_from(start).chain(self.policies.records_from(start));
        let first = self.deadlines.records_from(start).chain(self.deletions.records_from(start));
        let last_switch = self.last_switch_record().filter(|(key, _)| key >= start);
        let last_write = self.last_write_record().filter(|(key, _)| key >= start);
        let single = self.provisional_ids.records_from(start).chain(last_switch).chain(last_write);
        single.chain(first).chain(self.requests.records_from(start)).chain(rest)
    }

    /// Returns the retained history of changes.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the settings in effect.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Advances the clock monotonically, because leaders' clocks differ slightly.
    pub(crate) fn advance_clock(&mut self, time_ms: u64) {
        self.time_ms = self.time_ms.max(time_ms);
    }

    /// Sets back a clock that was ahead of wall-clock time. Never advances it.
    pub(crate) fn set_clock_back(&mut self, time_ms: u64) {
        self.time_ms = self.time_ms.min(time_ms);
        self.correct_deadlines(time_ms);
    }

    /// Commits changes as the next revision, and returns its event.
    pub(crate) fn commit(&mut self, changes: Vec<Change>, origin: Origin) -> Arc<Event> {
        let revision = self.revision.next();
        let mut event_hash = history::event_seed(revision, self.time_ms, &origin);
        let mut previous = hash::RecordHasher::default();
        let mut current = hash::RecordHasher::default();
        for change in &changes {
            let before = previous.hash(&change.key, change.previous.as_deref());
            let after = current.hash(&change.key, change.current.as_deref());
            event_hash = hash::fold(event_hash, [before, after]);
            self.sum = self.sum.wrapping_sub(before).wrapping_add(after);
            self.write(change);
        }
        self.revision = revision;
        let event = Arc::new(Event { revision, time_ms: self.time_ms, changes, origin });
        self.history.push(Arc::clone(&event), event_hash);
        event
    }

    /// Commits changes that are too large for a checkpoint's block or a watcher's message. They leave
    /// a gap, so a watcher that they concern finds its position compacted. Below feature level 10, the
    /// history restarts after them.
    pub(crate) fn commit_compacted(&mut self, changes: Vec<Change>, origin: Origin) -> Arc<Event> {
        changes.iter().for_each(|change| self.replace(change.clone()));
        let revision = self.revision.next();
        self.revision = revision;
        let event = Arc::new(Event { revision, time_ms: self.time_ms, changes, origin });
        if self.level >= WITH_GAPS {
            let placeholder = gaps::placeholder(&event, revision);
            self.history.push(Arc::clone(&placeholder), history::event_hash(&placeholder));
        } else {
            let older = std::mem::replace(&mut self.history, History::starting_at(revision.next()));
            older.from(older.first()).chain([&event]).for_each(|it| self.summarize(it));
        }
        event
    }

    /// Trims the history to its age and size limits.
    pub(crate) fn trim_history(&mut self) {
        let born_ms = self.time_ms.saturating_sub(self.settings.history_age_ms_max);
        let bytes_max = self.history_bytes_max();
        loop {
            self.history.trim_archive(self.time_ms, self.settings.history_age_ms_max, bytes_max);
            let limit = self.bound_large_events(bytes_max);
            let Some(event) = self.history.pop_expired(born_ms, limit, self.level) else { return };
            if self.level >= WITH_DELETIONS {
                self.summarize(&event);
            }
        }
    }

    /// Updates the derived indexes when a record is created, changed or deleted.
    pub(crate) fn index(
        &mut self,
        key: &Key,
        before: Option<&Versioned<Record>>,
        after: Option<&Versioned<Record>>,
    ) {
        if let Some(record) = before {
            self.workers.remove(key, record);
        }
        if let Some(record) = after {
            self.workers.add(key, record);
        }

        let before = before.map(|record| &record.value);
        let after = after.map(|record| &record.value);
        self.index_session_record(key, before, after);
        if key.kind == Kind::Connection {
            self.connect(key, before, after);
        }
        self.index_target(key, before, after);
        self.in_use.note(key, before, after);
        self.quotas.note(key, before, after);
        if key.kind == Kind::Account {
            self.accounts += usize::from(after.is_some());
            self.accounts -= usize::from(before.is_some());
        }
    }

    /// Writes a record and updates all derived data except the hash sum.
    pub(crate) fn write(&mut self, change: &Change) {
        self.index(&change.key, change.previous.as_deref(), change.current.as_deref());
        self.clear_deadline(&change.key);
        if let (Some(id), None) = (change.key.as_session(), &change.current) {
            self.requests.forget(id);
        }
        if change.key.kind.area() == Area::Access {
            self.access_changed = self.revision.next();
        }
        if change.key.kind == Kind::Setting {
            let record = change.current.as_deref().map(|versioned| &versioned.value);
            Arc::make_mut(&mut self.settings).set(self.level, &change.key.bytes, record);
        }
        match &change.current {
            Some(record) => self.records.insert(Cow::Borrowed(&change.key), Arc::clone(record)),
            None => self.records.remove(&change.key),
        }
    }
}
