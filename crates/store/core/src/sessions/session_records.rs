//! The index of records bound to each session, with the accounted size of releasing them.
//!
//! All of them are released in one revision, to which command limits do not apply. Instead, what a
//! session holds is limited whenever something is added (`session_records_max`,
//! `session_record_bytes_max`).
//!
//! A partition is charged for a maximum-size status of each of its connections, whether or not that
//! status exists now. So a grant or a report never uses another session's capacity, and a
//! connection with both ends in one session counts twice.
//!
//! Invariant: the index is derived from the records and updated with every change.

use crate::{
    base::{
        id::SessionId,
        key::{Key, PartitionId},
    },
    keys::etcd::chosen_id,
    store::{command::Grant, record::Record, size, state::State},
};

/// The records bound to one session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SessionRecords {
    /// The keys of the records.
    pub(crate) keys: imbl::OrdSet<Key>,
    /// The accounted size of the changes that release them.
    pub(crate) bytes: u64,
}

impl SessionRecords {
    fn add(&mut self, key: &Key, bytes: u64) {
        if self.keys.insert(key.clone()).is_none() {
            self.bytes += bytes;
        }
    }

    fn remove(&mut self, key: &Key, bytes: u64) {
        if self.keys.remove(key).is_some() {
            self.bytes -= bytes;
        }
    }
}

impl State {
    /// Returns the live sessions in the order in which they were opened, each with the keys bound
    /// to it: entries, workers, owned partitions and allocations.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = (SessionId, &imbl::OrdSet<Key>)> {
        self.sessions.iter().map(|(id, held)| (*id, &held.keys))
    }

    /// Returns the keys bound to a session, or `None` if there is no such session.
    #[must_use]
    pub fn bound_to(&self, session: SessionId) -> Option<&imbl::OrdSet<Key>> {
        self.sessions.get(&session).map(|held| &held.keys)
    }

    /// Returns the accounted size of releasing everything that a session holds, which
    /// `session_record_bytes_max` limits.
    #[must_use]
    pub fn bytes_bound_to(&self, session: SessionId) -> u64 {
        self.sessions.get(&session).map_or(0, |held| held.bytes)
    }

    /// Returns the bytes that a grant would add to `bytes_bound_to` of its owner's session. 0 if
    /// there is no such partition.
    #[must_use]
    pub fn bytes_of_grant(&self, grant: &Grant) -> u64 {
        let (key, owner) = (Key::partition(&grant.partition), &grant.owner.worker);
        let known = self.partition(&grant.partition);
        known.map_or(0, |known| {
            size::release_size_of_partition(&key, known, owner)
                + self.bytes_of_connections(&grant.partition)
                + self.bytes_of_allocations(&grant.partition)
        })
    }

    /// Returns the accounted size of the grants that pass to a partition's next owner.
    pub(crate) fn bytes_of_allocations(&self, id: &PartitionId) -> u64 {
        let grants = self.grants_of(id);
        grants.map(|(id, it)| size::release_size_of_allocation(&Key::allocation(id), it)).sum()
    }

    /// Returns the accounted size of releasing a session-bound record. A partition includes its
    /// connections in this state.
    pub(crate) fn bytes_of_ending(&self, key: &Key, record: &Record) -> u64 {
        let connections = key.as_partition().map_or(0, |id| self.bytes_of_connections(&id));
        size::release_size(key, record) + connections
    }

    /// Updates the session index when a record is created, changed or deleted.
    pub(crate) fn index_session_record(
        &mut self,
        key: &Key,
        before: Option<&Record>,
        after: Option<&Record>,
    ) {
        if let Some(id) = key.as_session() {
            match after {
                Some(_) => _ = self.sessions.entry(id).or_default(),
                None => _ = self.sessions.remove(&id),
            }
            if let (None, Some(Record::Session(session))) = (before, after)
                && let Some(owner) = session.attribution()
            {
                self.requests.accounts.open(id, owner);
            }
            if let Some(Record::Session(session)) = after.or(before)
                && let Some(lease) = chosen_id(session)
            {
                match after {
                    Some(_) => _ = self.leases.insert(lease, id),
                    None => _ = self.leases.remove(&lease),
                }
            }
        }
        if let Some(((old, id), (new, same))) = bound(before).zip(bound(after))
            && id == same
            && let Some(held) = self.sessions.get_mut(&id)
        {
            held.bytes = held.bytes + size::release_size(key, new) - size::release_size(key, old);
            return;
        }

        // An ending session drops its whole set, and may be processed before or after its records.
        if let Some((record, id)) = bound(before)
            && self.sessions.contains_key(&id)
        {
            let bytes = self.bytes_of_ending(key, record);
            self.sessions.entry(id).or_default().remove(key, bytes);
        }
        if let Some((record, id)) = bound(after) {
            let bytes = self.bytes_of_ending(key, record);
            self.sessions.entry(id).or_default().add(key, bytes);
        }
    }

    /// Updates the owner's session when a partition gains or loses a connection.
    pub(crate) fn index_session_connection(&mut self, end: &PartitionId, comes: bool) {
        let owner = self.partition(end).and_then(|partition| partition.owner.as_ref());
        let Some(session) = owner.map(|owner| owner.session) else { return };
        let Some(held) = self.sessions.get_mut(&session) else { return };
        let bytes = size::release_size_of_connection(&end.network);
        if comes {
            held.bytes += bytes;
        } else {
            held.bytes -= bytes;
        }
    }
}

fn bound(record: Option<&Record>) -> Option<(&Record, SessionId)> {
    record.and_then(|record| Some((record, record.session()?)))
}
