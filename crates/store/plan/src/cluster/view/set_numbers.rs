//! Finds the number of a set's partition in a view.
//!
//! It stores only the numbers, and reads the ids from the view's partitions. A sorted map with copies of the ids would take eight
//! times the memory. It has no iteration, so no plan depends on the order of hashes.

use std::{
    fmt,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use hashbrown::HashTable;
use quorate_core::PartitionId;

use super::{PartitionSpec, number};

/// Invariant: each number is the position of a partition in the `partitions` that the methods are given.
#[derive(Clone, Default)]
pub(crate) struct SetNumbers(HashTable<u32>);

impl SetNumbers {
    /// Indexes the partitions from the number `first` on.
    pub(super) fn of(partitions: &[PartitionSpec], first: u32) -> Self {
        let numbers = first..number(partitions.len());
        let mut index = Self(HashTable::with_capacity(numbers.len()));
        numbers.for_each(|partition| index.insert(partitions, partition));
        index
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, partitions: &[PartitionSpec], id: &PartitionId) -> Option<u32> {
        self.0.find(hash(id), |at| partitions[*at as usize].id == *id).copied()
    }

    pub(super) fn insert(&mut self, partitions: &[PartitionSpec], partition: u32) {
        let hash_of = |at: &u32| hash(&partitions[*at as usize].id);
        self.0.insert_unique(hash_of(&partition), partition, hash_of);
    }

    pub(super) fn remove(&mut self, partitions: &[PartitionSpec], partition: u32) {
        let hash = hash(&partitions[partition as usize].id);
        if let Ok(entry) = self.0.find_entry(hash, |at| *at == partition) {
            entry.remove();
        }
    }
}

/// Equal views print alike, whatever the order of their changes.
impl fmt::Debug for SetNumbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SetNumbers").field(&self.len()).finish()
    }
}

fn hash(id: &PartitionId) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(id)
}
