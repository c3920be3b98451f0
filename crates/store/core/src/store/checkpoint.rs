//! Splits a state into records and events for a checkpoint (the Raft snapshot), and reassembles it.
//!
//! Invariant: [`Builder::finish`] returns a state only if it equals the original: counts,
//! revisions, hash and invariants are checked. Must not know how the pieces are stored or sent.

use std::{borrow::Cow, iter, mem, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{Revision, StateHash},
        key::{Key, Kind},
        level::{Level, WITH_ARCHIVE},
    },
    cluster::restore::{switch, writes},
    store::{
        equal_records::EqualRecords,
        hash,
        history::{self, History},
        record::{Record, Versioned},
        state::{Identity, State},
    },
    streams::event::Event,
};

/// The header of a checkpoint, which precedes its records and events. The state's feature level
/// comes before it, as the format version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The cluster that the state belongs to.
    pub identity: Identity,
    /// The revision of the last change.
    pub revision: Revision,
    /// The state's clock, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The number of records.
    pub records: u64,
    /// The number of events in the history.
    pub events: u64,
    /// The revision of the history's first event.
    pub oldest: Revision,
    /// The state's hash.
    pub hash: StateHash,
}

/// A record of a state, with its key.
pub type RecordRef<'a> = (Cow<'a, Key>, Cow<'a, Arc<Versioned<Record>>>);

/// The error for records and events that do not match the checkpoint's summary.
#[derive(Debug, thiserror::Error)]
#[error("checkpoint does not match its summary: {0}")]
pub struct Mismatch(pub String);

/// Reassembles a state from its records and events, which may be interleaved.
#[derive(Debug)]
pub struct Builder {
    summary: Summary,
    state: State,
    /// The key of the last internal record. Internal kinds sort after all others.
    last: Option<Key>,
    /// The events so far, each with its hash.
    events: Vec<(Arc<Event>, u64)>,
    equal: EqualRecords,
}

impl Builder {
    /// Starts building the state that `summary` describes.
    #[must_use]
    pub fn new(summary: Summary) -> Self {
        let mut state = State::new(summary.identity);
        state.revision = summary.revision;
        state.time_ms = summary.time_ms;
        // Earlier deletions of roles and accounts are unknown, so assume the latest revision.
        state.access_changed = summary.revision;
        Self { summary, state, last: None, events: Vec::new(), equal: EqualRecords::default() }
    }

    /// Sets the state's feature level. The default is `Level::OLDEST`.
    #[must_use]
    pub fn at_level(mut self, level: Level) -> Self {
        self.state.level = level;
        self.state.reload_settings();
        self
    }

    /// Adds a record. Records come in key order.
    ///
    /// # Errors
    /// Fails with [`Mismatch`] if the record is out of order or exceeds the summary's count.
    pub fn record(&mut self, key: Key, record: Arc<Versioned<Record>>) -> Result<(), Mismatch> {
        // No key is cloned: the first clone of `Bytes` allocates.
        let last = self.last.as_ref().or_else(|| self.state.records.last_key());
        if let Some(last) = last.filter(|last| **last >= key) {
            return Err(Mismatch(format!("record {key} comes after {last}")));
        }
        if self.state.count() >= self.summary.records {
            return Err(Mismatch(format!("more than {} records", self.summary.records)));
        }
        if key.kind.is_internal() {
            let restored = match key.kind {
                Kind::ProvisionalId => self.state.restore_provisional_id(&key, &record),
                Kind::LastSwitch => self.state.restore_last_switch(&key, &record.value),
                Kind::LastWrite => self.state.restore_last_write(&key, &record.value),
                Kind::Expiry => self.state.restore_deadline(&key, &record),
                Kind::Deletions => self.state.restore_deletions(&key, &record),
                Kind::Quota => self.state.restore_quota(&key, &record),
                Kind::Policy => self.state.restore_policy(&key, &record),
                _ => self.state.requests.restore(&key, &record),
            };
            restored.map_err(|why| Mismatch(format!("record {key}: {why}")))?;
            self.last = Some(key);
            return Ok(());
        }
        self.state.sum = self.state.sum.wrapping_add(hash::record(&key, &record));
        self.state.index(&key, None, Some(&*record));
        if key.kind == Kind::Setting {
            let level = self.state.level;
            Arc::make_mut(&mut self.state.settings).set(level, &key.bytes, Some(&record.value));
        }
        self.state.records.insert(Cow::Owned(key), self.equal.share(record));
        Ok(())
    }

    /// Adds an event of the history. Events come in order, as `history().from(summary.oldest)` yields them.
    ///
    /// # Errors
    /// Fails with [`Mismatch`] if the event is out of order or exceeds the summary's count.
    pub fn event(&mut self, event: Arc<Event>) -> Result<(), Mismatch> {
        let events = self.events.len() as u64;
        if events >= self.summary.events {
            return Err(Mismatch(format!("more than {} events", self.summary.events)));
        }

        let revision = event.revision;
        let oldest = self.summary.oldest;
        let is_in_order = match self.events.last() {
            // The archive skips revisions.
            Some((last, _)) if self.state.level >= WITH_ARCHIVE => last.revision < revision,
            _ => oldest.0.checked_add(events) == Some(revision.0),
        };
        if !is_in_order {
            let place = format!("event {revision} comes as number {events} from {oldest}");
            return Err(Mismatch(place));
        }

        let hash = history::event_hash(&event);
        self.events.push((event, hash));
        Ok(())
    }

    /// Verifies and returns the state.
    ///
    /// # Errors
    /// Fails with [`Mismatch`] if the state does not match the summary or violates an invariant.
    pub fn finish(mut self) -> Result<State, Mismatch> {
        self.restore_history();
        let found = self.state.summary();
        if found != self.summary {
            return Err(Mismatch(format!("found {found:?} instead of {:?}", self.summary)));
        }
        // The totals were just computed from the pieces, so they need no check.
        match self.state.check_rules() {
            Ok(()) => Ok(self.state),
            Err(violations) => {
                let rules: Vec<_> = violations.iter().take(3).map(ToString::to_string).collect();
                Err(Mismatch(format!("broken rules: {}", rules.join("; "))))
            }
        }
    }

    fn restore_history(&mut self) {
        let first = self.end_of_archive().unwrap_or(self.summary.oldest);
        self.state.history = History::starting_at(first);
        for (event, hash) in self.events.drain(..) {
            match event.revision < first {
                true => self.state.history.push_archived(event),
                false => self.state.history.push(event, hash),
            }
        }
    }

    /// Returns the revision of the first event after the archive. The released summary has no field for it, but its hash
    /// covers it.
    fn end_of_archive(&self) -> Option<Revision> {
        if self.state.level < WITH_ARCHIVE || self.summary.oldest == Revision(0) {
            return None;
        }
        let sum = self.events.iter().map(|(_, hash)| *hash).fold(0, u64::wrapping_add);
        let mut revisions = self.events.iter().map(|(event, _)| event.revision);
        revisions.find(|first| self.state.hash_with_history(*first, sum) == self.summary.hash)
    }
}

impl State {
    /// Returns the checkpoint summary of this state.
    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary {
            identity: self.identity,
            revision: self.revision,
            time_ms: self.time_ms,
            records: self.count(),
            events: self.history.event_count(),
            oldest: self.history.archive_start(),
            hash: self.hash(),
        }
    }

    /// Returns the records from `from` (inclusive) to `to` (exclusive) in key order, including
    /// internal kinds. Internal records are built on demand; the others are borrowed.
    pub fn records_between<'a>(
        &'a self,
        from: &'a Key,
        to: Option<&'a Key>,
    ) -> impl Iterator<Item = RecordRef<'a>> {
        let is_within = move |key: &Key| to.is_none_or(|to| key < to);
        let records = self.records.iter_from(from).take_while(move |(key, _)| is_within(key));
        let internal = self.internal_from(from).take_while(move |(key, _)| is_within(key));
        let internal = internal.map(|(key, record)| (Cow::Owned(key), Cow::Owned(record)));
        records.map(|(key, record)| (Cow::Borrowed(key), Cow::Borrowed(record))).chain(internal)
    }

    /// Returns all records in key order, including internal kinds. Each is released as it is
    /// yielded, so a copy that is read slowly keeps fewer overwritten records in memory.
    #[doc(hidden)]
    pub fn into_records(mut self) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        self.history = History::starting_at(self.revision);
        let records = mem::take(&mut self.records);
        let lowest = Key { kind: Kind::ALL[0], bytes: Bytes::new() };
        let ids: Vec<_> = mem::take(&mut self.provisional_ids).records_from(&lowest).collect();
        let single =
            ids.into_iter().chain(self.last_switch_record()).chain(self.last_write_record());
        self.last_switch = None;
        self.last_write = None;
        let deadlines = mem::take(&mut self.deadlines).into_records();
        let internal =
            iter::once(self).flat_map(move |rest| rest.records_from(&lowest).collect::<Vec<_>>());
        records.into_entries().chain(single).chain(deadlines).chain(internal)
    }

    /// Returns the keys whose records differ between `older` and this state, in key order. If one
    /// state derives from the other, the cost is proportional to the difference, not to the size of
    /// the state.
    #[must_use]
    pub fn changed_since(&self, older: &State) -> Vec<Key> {
        let mut keys = self.records.differences(&older.records);
        keys.append(&mut self.provisional_ids.changed_since(&older.provisional_ids));
        keys.extend((self.last_switch != older.last_switch).then(|| switch::KEY.clone()));
        keys.extend((self.last_write != older.last_write).then(|| writes::KEY.clone()));
        keys.append(&mut self.deadlines.changed_since(&older.deadlines));
        keys.append(&mut self.deletions.changed_since(&older.deletions));
        keys.append(&mut self.requests.changed_since(&older.requests));
        keys.append(&mut self.quotas.records.changed_since(&older.quotas.records));
        keys.append(&mut self.policies.changed_since(&older.policies));
        keys
    }
}
