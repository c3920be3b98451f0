//! A private overlay on the state that collects a command's uncommitted changes.
//!
//! Invariants: the underlying state does not change; there is at most one change per key, which
//! holds the record as it was before the command; reads see earlier writes of the same command.

use std::{
    borrow::Cow,
    cmp::Ordering,
    collections::{BTreeMap, btree_map::Entry},
    iter,
    sync::Arc,
};

use super::positions::Positions;
use crate::{
    base::{
        id::{Epoch, Revision, SessionId},
        key::{Key, KeyRange},
        level::{Level, WITH_POLICIES},
        name::Name,
    },
    cluster::setting::Settings,
    keys::expiry::Deadline,
    registry::{
        options::{OwnershipOptions, ownership_options},
        policy::{Motion, PolicyId, PolicyRecord, Subject},
        room::Room,
    },
    store::{
        equal_records::EqualRecords,
        record::{Record, Versioned},
        reply::KeyedRecord,
        state::State,
    },
    streams::event::Change,
};

/// New policy records. A default one stands for a deletion.
pub(crate) type PolicyChanges = BTreeMap<PolicyId, PolicyRecord>;

/// The uncommitted changes of one command.
pub(crate) struct Draft<'a> {
    state: &'a State,
    revision: Revision,
    changes: Vec<Change>,
    positions: Positions,
    equal: EqualRecords,
    /// The policy records that the command has changed.
    pub(crate) policies: PolicyChanges,
    /// The deadlines of the entries that the command has written with a time to live.
    pub(crate) deadlines: BTreeMap<Key, Deadline>,
    /// The ownership options of the networks that the command has looked at.
    options: BTreeMap<Name, OwnershipOptions>,
    /// The members of groups that are in motion, once the command has asked.
    pub(crate) motion: Option<Motion>,
    /// The room of the workers, once the command has asked.
    room: Option<Box<Room<'a>>>,
}

/// A record before and after the changes of a draft.
#[derive(Clone)]
pub(crate) struct Versions {
    pub(crate) previous: Option<Arc<Versioned<Record>>>,
    pub(crate) current: Option<Arc<Versioned<Record>>>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        let revision = state.revision.next();
        Self {
            state,
            revision,
            changes: Vec::new(),
            positions: Positions::default(),
            equal: EqualRecords::default(),
            policies: BTreeMap::new(),
            deadlines: BTreeMap::new(),
            options: BTreeMap::new(),
            motion: None,
            room: None,
        }
    }

    /// Returns the state before the command.
    pub(crate) fn state(&self) -> &'a State {
        self.state
    }

    pub(crate) fn settings(&self) -> &'a Settings {
        self.state.settings()
    }

    /// Returns the number of sessions before the command.
    pub(crate) fn sessions(&self) -> usize {
        self.state.sessions().len()
    }

    /// The id of a session that this command opens.
    pub(crate) fn session_id(&self) -> SessionId {
        SessionId { restore: self.state.identity().restore_epoch, revision: self.revision }
    }

    /// The epoch of what this command grants.
    pub(crate) fn epoch(&self) -> Epoch {
        Epoch { restore: self.state.identity().restore_epoch, revision: self.revision }
    }

    /// Returns the keys that were bound to `session` before the command.
    pub(crate) fn bound_to(&self, session: SessionId) -> Vec<Key> {
        self.state.bound_to(session).into_iter().flatten().cloned().collect()
    }

    /// Returns the number of records bound to `session` before the command, and the accounted bytes
    /// of ending them.
    pub(crate) fn held(&self, session: SessionId) -> (u64, u64) {
        let records = self.state.bound_to(session).map_or(0, imbl::OrdSet::len) as u64;
        (records, self.state.bytes_bound_to(session))
    }

    /// Returns a record, including uncommitted changes.
    pub(crate) fn get(&self, key: &Key) -> Option<&Arc<Versioned<Record>>> {
        match self.positions.get(&self.changes, key) {
            Some(at) => self.changes[at].current.as_ref(),
            None => self.state.get(key),
        }
    }

    /// Returns a record as it was before the command, and as it is now.
    pub(crate) fn versions(&self, key: &Key) -> Versions {
        if let Some(at) = self.positions.get(&self.changes, key) {
            let Change { previous, current, .. } = &self.changes[at];
            return Versions { previous: previous.clone(), current: current.clone() };
        }
        let stored = self.state.get(key);
        Versions { previous: stored.cloned(), current: stored.cloned() }
    }

    /// Returns the records of a range in key order, including uncommitted changes.
    pub(crate) fn range<'b>(
        &'b self,
        range: &'b KeyRange,
    ) -> Box<dyn Iterator<Item = (&'b Key, &'b Arc<Versioned<Record>>)> + 'b> {
        match range {
            KeyRange::Single(key) => {
                Box::new(self.get(key).map(|record| (key, record)).into_iter())
            }
            _ if self.changes.is_empty() => Box::new(self.state.range(range)),
            _ => Box::new(self.merged(range)),
        }
    }

    /// Writes a record. Its creation revision and version derive from the record before the
    /// command.
    pub(crate) fn put(&mut self, key: &Key, value: Record) {
        self.write(key, |revision, previous| {
            let (created, version) =
                previous.map_or((revision, 1), |old| (old.created, old.version + 1));
            Some(Arc::new(Versioned { created, modified: revision, version, value }))
        });
    }

    /// Changes what is remembered of a subject, if the feature level has policies. Returns whether it differs afterwards.
    pub(crate) fn remember<S: Subject>(
        &mut self,
        subject: &S,
        change: impl FnOnce(&mut S::Facts),
    ) -> bool {
        self.remember_since(WITH_POLICIES, subject, change)
    }

    /// Like [`Draft::remember`], for facts of a later feature level.
    pub(crate) fn remember_since<S: Subject>(
        &mut self,
        level: Level,
        subject: &S,
        change: impl FnOnce(&mut S::Facts),
    ) -> bool {
        self.state.level() >= level
            && self.change_part(subject.id(), S::facts, S::facts_mut, change)
    }

    /// Changes a whole policy record. Returns whether it differs afterwards.
    pub(crate) fn change_policy(
        &mut self,
        id: PolicyId,
        change: impl FnOnce(&mut PolicyRecord),
    ) -> bool {
        self.change_part(id, |record| record, |record| record, change)
    }

    /// Copies and compares only the part that `change` sees, and the rest of the record at most once in a command.
    fn change_part<T: Clone + Default + PartialEq>(
        &mut self,
        id: PolicyId,
        part: fn(&PolicyRecord) -> &T,
        part_mut: fn(&mut PolicyRecord) -> &mut T,
        change: impl FnOnce(&mut T),
    ) -> bool {
        let entry = self.policies.entry(id);
        let (stored, known) = match &entry {
            Entry::Occupied(changed) => (None, Some(changed.get())),
            Entry::Vacant(unchanged) => {
                let stored = self.state.policy_record(unchanged.key());
                (stored, stored)
            }
        };

        let before = known.map_or_else(Cow::default, |record| Cow::Borrowed(part(record)));
        let mut after = T::clone(&before);
        change(&mut after);
        let differs = after != *before;
        drop(before);
        if differs {
            *part_mut(entry.or_insert_with(|| stored.cloned().unwrap_or_default())) = after;
        }
        differs
    }

    /// Deletes the policy record of a subject.
    pub(crate) fn forget(&mut self, subject: &impl Subject) {
        if self.facts(subject).is_some() {
            self.remember(subject, |facts| *facts = Default::default());
        }
    }

    /// Returns what is remembered of a subject, including uncommitted changes.
    pub(crate) fn policy<S: Subject>(&self, subject: &S) -> S::Facts {
        self.facts(subject).cloned().unwrap_or_default()
    }

    /// Like [`Draft::policy`], without a copy. `None` if the subject has no record.
    pub(crate) fn facts<S: Subject>(&self, subject: &S) -> Option<&S::Facts> {
        let id = subject.id();
        self.policies.get(&id).or_else(|| self.state.policy_record(&id)).map(S::facts)
    }

    /// Returns a network's ownership options as they were before the command.
    pub(crate) fn options(&mut self, network: &Name) -> OwnershipOptions {
        let known = self.options.entry(network.clone());
        known.or_insert_with(|| ownership_options(self.state, network)).clone()
    }

    /// Returns the room that workers had before the command, less what the command has reserved.
    pub(crate) fn room(&mut self) -> &mut Room<'a> {
        self.room.get_or_insert_with(|| Box::new(Room::of(self.state)))
    }

    /// Deletes a record, if there is one.
    pub(crate) fn delete(&mut self, key: &Key) {
        self.write(key, |_, _| None);
    }

    /// Makes room for this many more changes, so that a large command does not move them repeatedly.
    pub(crate) fn reserve(&mut self, changes: usize) {
        // Most commands change one record, and the history retains this vector with its spare capacity.
        match self.changes.is_empty() {
            true => self.changes.reserve_exact(changes),
            false => self.changes.reserve(changes),
        }
    }

    /// Returns the stored key that equals this one, if there is one. Its bytes can be shared.
    pub(crate) fn stored_key(&self, key: &Key) -> Option<&Key> {
        match self.positions.get(&self.changes, key).map(|at| &self.changes[at]) {
            Some(change) => change.current.is_some().then_some(&change.key),
            None => self.state.records.get_key_value(key).map(|(key, _)| key),
        }
    }

    /// Like `delete`, but cheaper for an absent record: its key takes no place in the order of the changes.
    pub(crate) fn delete_if_present(&mut self, key: &Key) {
        if self.get(key).is_some() {
            self.delete(key);
        }
    }

    /// Deletes the records of a range and returns them as they were.
    pub(crate) fn delete_range(&mut self, range: &KeyRange) -> Vec<KeyedRecord> {
        let found = self.range(range);
        let found: Vec<KeyedRecord> =
            found.map(|(key, record)| (key.clone(), Arc::clone(record))).collect();
        self.reserve(found.len());
        for (key, _) in &found {
            self.delete(key);
        }
        found
    }

    /// Returns the changes of the keys in a range that the command has written or deleted, in key order.
    pub(crate) fn changes_in<'b>(
        &'b self,
        range: &'b KeyRange,
    ) -> impl Iterator<Item = &'b Change> {
        self.positions.range(&self.changes, range)
    }

    /// Returns the changes so far, including keys that this command created and deleted again.
    pub(crate) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the changes in the order in which their keys were first written. Omits keys that
    /// were absent both before and after the command.
    pub(crate) fn into_changes(mut self) -> Vec<Change> {
        self.changes.retain(|change| change.current.is_some() || change.previous.is_some());
        self.changes.shrink_to_fit();
        self.changes
    }

    fn write(
        &mut self,
        key: &Key,
        current: impl FnOnce(Revision, Option<&Versioned<Record>>) -> Option<Arc<Versioned<Record>>>,
    ) {
        if let Some(at) = self.positions.get(&self.changes, key) {
            let change = &mut self.changes[at];
            let current = current(self.revision, change.previous.as_deref());
            change.current = current.map(|record| self.equal.share(record));
            return;
        }

        // With the stored key, the history and the indexes share its bytes.
        let stored = self.state.records.get_key_value(key);
        let key = stored.map_or(key, |(key, _)| key);
        let previous = stored.map(|(_, record)| Arc::clone(record));
        let current = current(self.revision, previous.as_deref());
        let current = current.map(|record| self.equal.share(record));
        self.positions.insert(key, self.changes.len());
        self.reserve(1);
        self.changes.push(Change::new(key.clone(), current, previous));
    }

    /// Merges stored and written records in key order. Written records take precedence.
    fn merged<'b>(
        &'b self,
        range: &'b KeyRange,
    ) -> impl Iterator<Item = (&'b Key, &'b Arc<Versioned<Record>>)> {
        let mut stored = self.state.range(range).peekable();
        let mut written = self.positions.range(&self.changes, range).peekable();
        let step = move || {
            let order = match (stored.peek(), written.peek()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((stored, _)), Some(written)) => Key::cmp(stored, &written.key),
            };
            if order == Ordering::Less {
                return stored.next().map(|(key, record)| (key, Some(record)));
            }
            if order == Ordering::Equal {
                stored.next();
            }
            written.next().map(|it| (&it.key, it.current.as_ref()))
        };
        iter::from_fn(step).filter_map(|(key, record)| record.map(|record| (key, record)))
    }
}
