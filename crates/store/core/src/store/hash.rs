//! The components of the state hash, which is the sum of one hash per record and per event.
//!
//! A sum does not depend on order, so a change costs one subtraction and one addition regardless of
//! the size of the state. The hashes are 64-bit XXH3 (<https://xxhash.com>), chained through the
//! seed, and are the same on every platform. They detect divergence, and are no defense against an
//! adversary.

use std::ptr;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    base::{
        codec,
        id::{Revision, SessionId},
        key::{Key, Kind},
    },
    store::record::{Entry, Record, Versioned, Window},
};

/// Hashes one record after another. Neighboring shards [share their records](super::equal_records), which are then encoded once.
#[derive(Default)]
pub(crate) struct RecordHasher<'a> {
    partition: Option<(&'a Versioned<Record>, Vec<u8>)>,
    status: Option<(&'a Versioned<Record>, Vec<u8>)>,
}

impl<'a> RecordHasher<'a> {
    /// Equals [`optional`].
    pub(crate) fn hash(&mut self, key: &Key, record: Option<&'a Versioned<Record>>) -> u64 {
        let Some(record) = record else { return 0 };
        let last = match record.value {
            Record::Partition(_) => &mut self.partition,
            Record::PartitionStatus(_) => &mut self.status,
            _ => return self::record(key, record),
        };

        last.take_if(|(known, _)| !ptr::eq(*known, record));
        let (_, bytes) = last.get_or_insert_with(|| (record, codec::encode(&record.value)));
        let value = xxh3_64_with_seed(bytes, self::key(key));
        versioned(value, [record.created.0, record.modified.0, record.version])
    }
}

/// Folds numbers into a hash, in order.
pub(crate) fn fold<const N: usize>(seed: u64, numbers: [u64; N]) -> u64 {
    numbers.into_iter().fold(seed, |seed, number| xxh3_64_with_seed(&number.to_le_bytes(), seed))
}

/// Hashes a key with its kind.
pub(crate) fn key(key: &Key) -> u64 {
    xxh3_64_with_seed(&key.bytes, key.kind as u64)
}

/// Hashes a record with its key. Never returns 0, which stands for an absent record in event
/// hashes.
pub(crate) fn record(key: &Key, record: &Versioned<Record>) -> u64 {
    let seed = self::key(key);
    let value = match &record.value {
        Record::Entry(Entry { value, session: None }) => xxh3_64_with_seed(value, seed),
        Record::Setting(text) => xxh3_64_with_seed(text.as_bytes(), seed),
        other => xxh3_64_with_seed(&codec::encode_within(&mut [0; 256], other), seed),
    };
    versioned(value, [record.created.0, record.modified.0, record.version])
}

/// Hashes a request window under its session's key. Equals [`record`] of the same data, but is much
/// cheaper.
pub(crate) fn window(session: SessionId, at: Revision, window: Window) -> u64 {
    let seed = xxh3_64_with_seed(&session.to_bytes(), Kind::Window as u64);
    let value = Record::Window(window);
    let value = xxh3_64_with_seed(&codec::encode_within(&mut [0; 64], &value), seed);
    versioned(value, [at.0, at.0, 1])
}

/// Combines the hash of a value with its record's revisions and version.
fn versioned(value: u64, [created, modified, version]: [u64; 3]) -> u64 {
    let mut numbers = [0; 24];
    numbers[..8].copy_from_slice(&created.to_le_bytes());
    numbers[8..16].copy_from_slice(&modified.to_le_bytes());
    numbers[16..].copy_from_slice(&version.to_le_bytes());
    xxh3_64_with_seed(&numbers, value).max(1)
}

/// Folds a string into a hash.
pub(crate) fn text(seed: u64, text: &str) -> u64 {
    xxh3_64_with_seed(text.as_bytes(), seed)
}

/// Hashes a record, or returns 0 if it is absent.
pub(crate) fn optional(key: &Key, versioned: Option<&Versioned<Record>>) -> u64 {
    versioned.map_or(0, |versioned| record(key, versioned))
}

/// Returns a seed for hashing something other than a record (domain separation).
pub(crate) fn domain(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RestoreEpoch, Serial};

    #[test]
    fn a_window_has_the_hash_of_its_record() {
        for number in [0, 1, 250, 251, 70_000, 1 << 40, u64::MAX] {
            let at = Revision(number);
            let session = SessionId { restore: RestoreEpoch(number), revision: at };
            let value = Window { acknowledged: Serial(number), bytes: number };
            let seen =
                Versioned { created: at, modified: at, version: 1, value: Record::Window(value) };
            assert_eq!(window(session, at, value), record(&Key::window(session), &seen));
        }
    }
}
