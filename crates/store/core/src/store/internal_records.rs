//! Records of one internal kind, as a part of the state, of its hash and of its checkpoints.

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};

use crate::{
    base::key::Key,
    store::{
        hash,
        record::{Record, Versioned},
    },
};

/// A map of records with the sum of their hashes. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct InternalRecords {
    records: OrdMap<Key, Arc<Versioned<Record>>>,
    sum: u64,
    /// The record that was stored last. The next one shares it if they are equal, as for all partitions of a lost worker.
    last: Option<Arc<Versioned<Record>>>,
}

impl InternalRecords {
    pub(crate) fn count(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Record> {
        self.records.get(key).map(|record| &record.value)
    }

    /// Returns the records whose keys have the kind of `prefix` and start with its bytes.
    pub(crate) fn with_prefix(&self, prefix: Key) -> impl Iterator<Item = (&Key, &Record)> {
        let records = self.records.range(prefix.clone()..);
        let records = records.take_while(move |(key, _)| key.bytes.starts_with(&prefix.bytes));
        records.map(|(key, record)| (key, &record.value))
    }

    /// Returns the records up to a key, and those after it, each nearest first.
    pub(crate) fn around<'a>(
        &'a self,
        key: &'a Key,
    ) -> (impl Iterator<Item = (&'a Key, &'a Record)>, impl Iterator<Item = (&'a Key, &'a Record)>)
    {
        let before = self.records.range::<_, Key>(..=key).rev();
        let after = self.records.range::<_, Key>((Bound::Excluded(key), Bound::Unbounded));
        (before.map(|(key, it)| (key, &it.value)), after.map(|(key, it)| (key, &it.value)))
    }

    /// Returns the records at or after a key, in key order.
    pub(crate) fn records_from(
        &self,
        start: &Key,
    ) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        let records = self.records.range::<_, Key>(start.clone()..);
        records.map(|(key, record)| (key.clone(), Arc::clone(record)))
    }

    /// Returns the keys of the records that differ from those of an older state, in key order.
    pub(crate) fn changed_since(&self, older: &Self) -> Vec<Key> {
        let key = |item| match item {
            DiffItem::Add(key, _) | DiffItem::Update { new: (key, _), .. } => Key::clone(key),
            DiffItem::Remove(key, _) => Key::clone(key),
        };
        older.records.diff(&self.records).map(key).collect()
    }

    /// Stores or deletes a record, and returns the one that it replaces.
    pub(crate) fn write(
        &mut self,
        key: Key,
        record: Option<Arc<Versioned<Record>>>,
    ) -> Option<Arc<Versioned<Record>>> {
        self.sum = self.sum.wrapping_add(hash::optional(&key, record.as_deref()));
        let before = match record {
            Some(record) => {
                let equal = self.last.take().filter(|last| *last == record);
                let shared = self.last.insert(equal.unwrap_or(record));
                self.records.insert(key.clone(), Arc::clone(shared))
            }
            None => self.records.remove(&key),
        };
        self.sum = self.sum.wrapping_sub(hash::optional(&key, before.as_deref()));
        before
    }
}
