//! Entries with a time to live (TTL).
//!
//! A deadline is a point in time: the leader's timestamp of the put, plus the TTL. It is replicated,
//! so neither a leader change nor a restart moves it. [`ExpiryCommand::Expire`] names no keys: it
//! deletes what is due at its own timestamp, so a late or repeated one cannot hit a refreshed key.
//!
//! [`Entry`](crate::Entry) is frozen, so deadlines are kept beside the entries, and appear in
//! checkpoints as records of the internal [`Kind::Expiry`].
//!
//! Invariants: a deadline belongs to one version of an entry, so a write that keeps it sets it
//! again. An entry never expires before its deadline.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::Revision,
        key::{Key, Kind},
        level::WITH_KEPT_DEADLINES,
    },
    store::{
        command::{Command, Operation, Transaction},
        hash,
        record::{Record, Versioned},
        rejection::Rejection,
        state::State,
    },
};

/// The longest TTL: 100 years.
pub const TTL_MS_MAX: u64 = 36_525 * 86_400_000;
/// Maximum number of entries that one [`ExpiryCommand::Expire`] deletes.
pub const EXPIRED_KEYS_MAX: usize = 512;

/// The payload of [`Command::Expiry`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpiryCommand {
    /// A transaction in which some puts have a TTL.
    Write(Transaction, Ttls),
    /// Deletes a batch of the entries that are due, the longest overdue first.
    Expire,
    /// Like `Write`, but a put keeps the deadline and the session that its entry had before the transaction, unless it
    /// names others.
    Update(Transaction, Ttls),
}

/// The TTLs of a transaction's operations by position, in milliseconds. 0 or absent means none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Ttls {
    /// Those of the success branch.
    pub success: Vec<u64>,
    /// Those of the failure branch.
    pub failure: Vec<u64>,
}

/// When an entry expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadline {
    at_ms: u64,
    ttl_ms: u64,
}

/// The deadlines of all entries. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deadlines {
    /// Each with the revision at which it was set, by which checkpoints detect changes.
    by_key: OrdMap<Bytes, (Deadline, Revision)>,
    by_time: OrdSet<(u64, Bytes)>,
    /// The sum of the records' hashes.
    sum: u64,
}

/// Returns when an entry expires, in milliseconds since 1970. `None` if it is absent or has no TTL.
#[must_use]
pub fn expires_at_ms(state: &State, key: &Key) -> Option<u64> {
    state.deadlines.of(key).map(|deadline| deadline.at_ms)
}

/// Returns the earliest deadline, in milliseconds since 1970.
#[must_use]
pub fn next_expiry_ms(state: &State) -> Option<u64> {
    state.deadlines.by_time.get_min().map(|(at_ms, _)| *at_ms)
}

/// Returns the transaction of a command, with or without TTLs.
#[must_use]
pub fn transaction_of(command: &Command) -> Option<&Transaction> {
    match command {
        Command::Transaction(it)
        | Command::Expiry(ExpiryCommand::Write(it, _) | ExpiryCommand::Update(it, _)) => Some(it),
        _ => None,
    }
}

/// Checks the TTL of a put.
///
/// # Errors
/// Fails if it is out of bounds, or `operation` is not the put of an entry.
pub fn validate_ttl(ttl_ms: u64, operation: Option<&Operation>) -> Result<(), String> {
    if !matches!(operation, Some(Operation::Put { key, .. }) if key.kind == Kind::Entry) {
        return Err("only the put of an entry can have a TTL".into());
    }
    if !(1..=TTL_MS_MAX).contains(&ttl_ms) {
        return Err(format!("from 1 to {TTL_MS_MAX}, not {ttl_ms}"));
    }
    Ok(())
}

impl Ttls {
    /// Returns whether there is no TTL.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.success.is_empty() && self.failure.is_empty()
    }

    /// Returns the command that runs `transaction` with these TTLs.
    #[must_use]
    pub fn command(self, transaction: Transaction) -> Command {
        match self.is_empty() {
            true => Command::Transaction(transaction),
            false => Command::Expiry(ExpiryCommand::Write(transaction, self)),
        }
    }

    /// Returns the command that runs `transaction` as an [update](ExpiryCommand::Update), if `state` has the feature level
    /// for that.
    #[must_use]
    pub fn update(self, transaction: Transaction, state: &State) -> Command {
        match state.level() >= WITH_KEPT_DEADLINES {
            true => Command::Expiry(ExpiryCommand::Update(transaction, self)),
            false => self.command(transaction),
        }
    }

    /// Checks both branches, without looking at records.
    ///
    /// # Errors
    /// Fails with the first invalid TTL.
    pub fn validate(&self, transaction: &Transaction) -> Result<(), Rejection> {
        for (list, ttls, operations) in [
            ("success_ttl_ms", &self.success, &transaction.success),
            ("failure_ttl_ms", &self.failure, &transaction.failure),
        ] {
            if ttls.len() > operations.len() {
                return Err(Rejection::invalid(list, "must not be longer than its branch"));
            }
            for (index, ttl_ms) in ttls.iter().enumerate().filter(|(_, it)| **it > 0) {
                validate_ttl(*ttl_ms, operations.get(index))
                    .map_err(|rule| Rejection::invalid(format!("{list}[{index}]"), rule))?;
            }
        }
        Ok(())
    }
}

impl Deadline {
    pub(crate) fn after(now_ms: u64, ttl_ms: u64) -> Self {
        Self { at_ms: now_ms.saturating_add(ttl_ms), ttl_ms }
    }
}

impl Deadlines {
    pub(crate) fn count(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn of(&self, key: &Key) -> Option<Deadline> {
        self.by_key.get(&key.bytes).filter(|_| key.kind == Kind::Entry).map(|(it, _)| *it)
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns the keys that are due, earliest first.
    pub(crate) fn due(&self, now_ms: u64) -> impl Iterator<Item = &Bytes> {
        self.by_time.iter().take_while(move |(at_ms, _)| *at_ms <= now_ms).map(|(_, key)| key)
    }

    pub(crate) fn keys_with_prefix(&self, prefix: &Bytes) -> impl Iterator<Item = &Bytes> {
        let keys = self.by_key.range(prefix.clone()..).map(|(key, _)| key);
        keys.take_while(move |key| key.starts_with(prefix))
    }

    /// Returns the records at or after a key, in key order.
    pub(crate) fn records_from(
        &self,
        start: &Key,
    ) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        let first = if start.kind == Kind::Expiry { start.bytes.clone() } else { Bytes::new() };
        let found = (start.kind <= Kind::Expiry).then(|| self.by_key.range(first..));
        found.into_iter().flatten().map(|(key, it)| (key_of(key), Arc::new(record(*it))))
    }

    pub(crate) fn into_records(self) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        self.by_key.into_iter().map(|(key, it)| (key_of(&key), Arc::new(record(it))))
    }

    /// Returns the keys of the records that differ from those of an older state, in key order.
    pub(crate) fn changed_since(&self, older: &Self) -> Vec<Key> {
        let key = |item| match item {
            DiffItem::Add(key, _) | DiffItem::Update { new: (key, _), .. } => key_of(key),
            DiffItem::Remove(key, _) => key_of(key),
        };
        older.by_key.diff(&self.by_key).map(key).collect()
    }
}

impl State {
    /// Gives a deadline to an entry that has none.
    pub(crate) fn set_deadline(&mut self, entry: &Key, deadline: Deadline, at: Revision) {
        let Deadlines { by_key, by_time, sum } = &mut self.deadlines;
        *sum = sum.wrapping_add(hash::record(&key_of(&entry.bytes), &record((deadline, at))));
        by_key.insert(entry.bytes.clone(), (deadline, at));
        by_time.insert((deadline.at_ms, entry.bytes.clone()));
        self.quotas.note_deadlines(entry, 1);
    }

    /// Removes the deadline of a record, if it has one.
    pub(crate) fn clear_deadline(&mut self, entry: &Key) {
        // Look first, because a removal copies shared nodes even if the key is absent.
        let Some(at_ms) = expires_at_ms(self, entry) else { return };
        let Deadlines { by_key, by_time, sum } = &mut self.deadlines;
        let removed = by_key.remove(&entry.bytes).map(record);
        *sum = sum.wrapping_sub(hash::optional(&key_of(&entry.bytes), removed.as_ref()));
        by_time.remove(&(at_ms, entry.bytes.clone()));
        self.quotas.note_deadlines(entry, -1);
    }

    /// Restarts the TTL of the entries that a clock which was ahead stamped after `now_ms`.
    pub(crate) fn correct_deadlines(&mut self, now_ms: u64) {
        for (key, (stamped, _)) in &self.deadlines.by_key.clone() {
            let restarted = Deadline::after(now_ms, stamped.ttl_ms);
            if restarted.at_ms < stamped.at_ms {
                let entry = Key::entry(key.clone());
                self.clear_deadline(&entry);
                self.set_deadline(&entry, restarted, self.revision);
            }
        }
    }

    /// Adds a record from a checkpoint, in which entries come first.
    pub(crate) fn restore_deadline(
        &mut self,
        key: &Key,
        record: &Versioned<Record>,
    ) -> Result<(), String> {
        // The entry's own key is used, so that its bytes are in memory once.
        let entry = self.records.get_key_value(&Key::entry(key.bytes.clone()));
        let (Some((entry, _)), Record::Expiry(deadline)) = (entry, &record.value) else {
            return Err("is not the deadline of an entry".into());
        };
        self.set_deadline(&entry.clone(), *deadline, record.modified);
        Ok(())
    }
}

fn key_of(bytes: &Bytes) -> Key {
    Key { kind: Kind::Expiry, bytes: bytes.clone() }
}

fn record((deadline, at): (Deadline, Revision)) -> Versioned<Record> {
    Versioned { created: at, modified: at, version: 1, value: Record::Expiry(deadline) }
}
