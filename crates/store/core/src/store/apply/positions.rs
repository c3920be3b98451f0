//! Finds a key among the changes of a command.
//!
//! Keys of the registry share long prefixes, and one command writes thousands of them, so they are found by hash. Entries
//! are kept in key order, since each operation of a transaction may read a range of them.

use std::collections::BTreeMap;

use hashbrown::HashTable;

use crate::{
    base::key::{Key, KeyRange, Kind},
    store::hash,
    streams::event::Change,
};

/// The position of each key in a list of changes.
#[derive(Default)]
pub(crate) struct Positions {
    entries: BTreeMap<Key, usize>,
    /// Hash and position, by kind.
    others: BTreeMap<Kind, HashTable<(u64, usize)>>,
}

impl Positions {
    pub(crate) fn get(&self, changes: &[Change], key: &Key) -> Option<usize> {
        if key.kind == Kind::Entry {
            return self.entries.get(key).copied();
        }
        let of_kind = self.others.get(&key.kind)?;
        let hash = hash::key(key);
        of_kind.find(hash, |it| it.0 == hash && changes[it.1].key == *key).map(|it| it.1)
    }

    /// Adds a key that has no position yet.
    pub(crate) fn insert(&mut self, key: &Key, at: usize) {
        if key.kind == Kind::Entry {
            self.entries.insert(key.clone(), at);
            return;
        }
        let hash = hash::key(key);
        self.others.entry(key.kind).or_default().insert_unique(hash, (hash, at), |it| it.0);
    }

    /// Returns the changes in a range, in key order. Except for entries, this reads all changes of the kind.
    pub(crate) fn range<'a>(
        &'a self,
        changes: &'a [Change],
        range: &'a KeyRange,
    ) -> impl Iterator<Item = &'a Change> {
        let entries = self.entries.range(range.first()..).map(|(_, at)| &changes[*at]);
        let others = self.others.get(&range.kind()).into_iter().flatten().map(|it| &changes[it.1]);
        let mut others: Vec<_> = others.filter(|it| range.contains(&it.key)).collect();
        others.sort_unstable_by_key(|it| &it.key);
        entries.take_while(|it| range.contains(&it.key)).chain(others)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Key> {
        let kind = prop::sample::select(vec![Kind::Entry, Kind::Partition, Kind::Link]);
        (kind, "[ab]{0,3}").prop_map(|(kind, text)| Key { kind, bytes: text.into() })
    }

    proptest! {
        #[test]
        fn positions_agree_with_a_sorted_map(keys in prop::collection::vec(key(), 0..40)) {
            let mut positions = Positions::default();
            let mut changes = Vec::new();
            let mut model = BTreeMap::new();
            for key in keys {
                prop_assert_eq!(positions.get(&changes, &key), model.get(&key).copied());
                let range = KeyRange::Prefix(key.kind, key.bytes.clone());
                let found = positions.range(&changes, &range).map(|it| &it.key);
                prop_assert!(found.eq(model.keys().filter(|it| range.contains(it))));

                model.entry(key.clone()).or_insert_with(|| {
                    positions.insert(&key, changes.len());
                    changes.push(Change::new(key, None, None));
                    changes.len() - 1
                });
            }
        }
    }
}
