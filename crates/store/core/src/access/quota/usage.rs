//! Quota accounting: an estimate of the memory that records use, by class.
//!
//! Invariant: usage is computed from lengths alone. It is a rule of apply, so changing it needs a
//! feature level.

use std::{
    array, mem,
    ops::{Add, AddAssign},
    sync::Arc,
};

use crate::{
    base::key::Key,
    keys::reserved::NETWORKS,
    store::{
        record::{Record, Versioned},
        size,
    },
};

/// A record's slot in the tree, its revisions, and the allocations of its key and value.
const RECORD_OVERHEAD: u64 = 256;
/// A record's slot in the index of its session.
const BINDING_OVERHEAD: u64 = 128;
/// An entry's slots in the two indexes of deadlines.
const DEADLINE_OVERHEAD: i64 = 192;
/// A session's index, window and deadline.
const SESSION_OVERHEAD: u64 = 2_048;
/// Structured records consist of many small allocations, which [`Record::size`] underestimates.
const STRUCTURE_FACTOR: u64 = 4;
/// The largest key and value that count as a lock or a journal.
const LOCK_BYTES_MAX: u64 = 4 << 10;
const SPILLED: &[u8] = b"/spilled/";

/// An accounting class. Every class except `Data` has its own reserve, so that it keeps working in
/// a full store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// Entries, networks, pools, and everything else.
    Data,
    /// Sessions, workers, roles and accounts.
    Control,
    /// Small session-bound entries, and allocations.
    Locks,
    /// The replies that sessions cache for retries.
    Replies,
    /// The only copy of messages that a source saved when it stopped.
    Spilled,
    /// The entries that suspend a network, for example for a command that frees its state.
    Journal,
    /// Definitions that wait for a drain. They count only against their reserve, so that they cannot block the drain.
    Pending,
}

impl Class {
    pub(super) const ALL: [Self; 7] = [
        Self::Data,
        Self::Control,
        Self::Locks,
        Self::Replies,
        Self::Spilled,
        Self::Journal,
        Self::Pending,
    ];

    /// The name that clients see.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Control => "control",
            Self::Locks => "locks",
            Self::Replies => "responses",
            Self::Spilled => "spilled",
            Self::Journal => "suspensions",
            Self::Pending => "pending",
        }
    }
}

/// Bytes by class, as a total or as a delta.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage([i64; Class::ALL.len()]);

impl Usage {
    pub(super) fn of_replies(bytes: u64) -> Self {
        Self::of(Class::Replies, bytes)
    }

    pub(super) fn of_data(bytes: u64) -> Self {
        Self::of(Class::Data, bytes)
    }

    /// Returns the usage of a network's record of this size.
    pub(super) fn of_spec(bytes: u64) -> Self {
        Self::of(Class::Data, STRUCTURE_FACTOR * bytes)
    }

    /// Returns the usage of this many deadlines. A negative count frees bytes.
    pub(super) fn of_deadlines(count: i64) -> Self {
        Self::of(Class::Data, (count * DEADLINE_OVERHEAD).cast_unsigned())
    }

    pub(super) fn of_records<'a>(
        records: impl Iterator<Item = (&'a Key, &'a Arc<Versioned<Record>>)>,
    ) -> Self {
        records.fold(Self::default(), |sum, (key, it)| sum + Self::of_record(key, &it.value))
    }

    /// Returns the usage delta of changing a record. Negative where it frees bytes.
    pub(super) fn growth(key: &Key, before: Option<&Record>, after: Option<&Record>) -> Self {
        let [before, after] = [before, after]
            .map(|record| record.map(|record| Self::of_record(key, record)).unwrap_or_default());
        Self(array::from_fn(|class| after.0[class] - before.0[class]))
    }

    /// The bytes of one class; 0 if they are negative.
    pub(super) fn bytes(self, class: Class) -> u64 {
        u64::try_from(self.0[class as usize]).unwrap_or(0)
    }

    /// The bytes of all classes; 0 if they are negative.
    pub(super) fn total(self) -> u64 {
        u64::try_from(self.0.iter().sum::<i64>()).unwrap_or(0)
    }

    /// Returns a copy with the bytes of `class` moved to `as_class`.
    pub(super) fn counting(mut self, class: Class, as_class: Class) -> Self {
        self.0[as_class as usize] += mem::take(&mut self.0[class as usize]);
        self
    }

    /// The same, without the bytes of one class.
    pub(super) fn without(mut self, class: Class) -> Self {
        self.0[class as usize] = 0;
        self
    }

    fn of(class: Class, bytes: u64) -> Self {
        let mut usage = Self::default();
        usage.0[class as usize] = bytes.cast_signed();
        usage
    }

    fn of_record(key: &Key, record: &Record) -> Self {
        // No quota rejects it, so it must not take the store above one. `action` bounds these records.
        if matches!(record, Record::Action(_)) {
            return Self::default();
        }
        let (below_network, key, value) =
            (below_network(key), size::len(&key.bytes), record.size());
        let data = match below_network {
            b"/suspend/journal" | b"/suspend/lock" | b"/suspend/pause"
                if key + value <= LOCK_BYTES_MAX =>
            {
                Class::Journal
            }
            b"/deploy/pending" => Class::Pending,
            // `/suspend/` matters only for level 8. From level 9 on, `enforce` gives it no reserve.
            it if it.starts_with(SPILLED) || it.starts_with(b"/suspend/") => Class::Spilled,
            _ => Class::Data,
        };
        let structure = STRUCTURE_FACTOR * value;
        let (class, bytes) = match record {
            // Settings are few, and must remain changeable in a full store.
            Record::Setting(_) => return Self::default(),
            Record::Entry(entry) if entry.session.is_none() => (data, value),
            Record::Entry(_) if key + value <= LOCK_BYTES_MAX => {
                (Class::Locks, BINDING_OVERHEAD + value)
            }
            Record::Entry(_) => (Class::Data, BINDING_OVERHEAD + value),
            Record::Allocation(_) => (Class::Locks, BINDING_OVERHEAD + value),
            Record::AllocationStatus(_) => (Class::Locks, value),
            Record::Session(_) => (Class::Control, SESSION_OVERHEAD + value),
            Record::Worker(_) | Record::Role(_) | Record::Account(_) => (Class::Control, structure),
            _ => (Class::Data, structure),
        };
        Self::of(class, RECORD_OVERHEAD + key + bytes)
    }
}

/// Returns the bytes that a record counts against quotas, without those of a time to live.
#[must_use]
pub fn record_bytes(key: &Key, record: &Record) -> u64 {
    Usage::of_record(key, record).total()
}

/// Whether a key is below `networks/NAME/spilled/`.
pub(super) fn is_spilled(key: &Key) -> bool {
    below_network(key).starts_with(SPILLED)
}

/// Returns the part of a key after `networks/NAME`. Empty for other keys.
pub(super) fn below_network(key: &Key) -> &[u8] {
    let rest = key.bytes.strip_prefix(NETWORKS.as_bytes()).unwrap_or_default();
    let name_bytes = rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len());
    &rest[name_bytes..]
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(array::from_fn(|class| self.0[class] + other.0[class]))
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}
