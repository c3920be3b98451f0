//! Which shard a handle stands for, and which keys are in it.

use std::{borrow::Cow, sync::Arc};

pub(super) use crc32fast::hash;
use quorate_core::PartitionId;

use super::definition::Definition;

/// A shard within its set, as an argument of [`Router::guard`](crate::Router::guard). A `u32` or a text converts into it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardId<'a> {
    /// The number of a shard in a hashed set. It matches no shard of a named set.
    Number(u32),
    /// The [name](crate::Shard::name) of a shard.
    Name(Cow<'a, str>),
}

/// The keys of one shard. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Keys {
    name: Arc<str>,
    /// `None` in a named set, where the name is the only key.
    hashes: Option<Hashes>,
    lineage: Arc<[String]>,
}

/// The hashes that are `number` modulo `count`.
#[derive(Debug, Clone, Copy)]
struct Hashes {
    number: u32,
    count: u32,
}

impl ShardId<'_> {
    /// Returns the id of a partition of a named or a hashed set.
    pub(super) fn of(partition: &PartitionId, is_named: bool) -> ShardId<'_> {
        if is_named { ShardId::Name(partition.name()) } else { ShardId::Number(partition.index()) }
    }

    pub(super) fn to_static(&self) -> ShardId<'static> {
        match self {
            Self::Number(number) => ShardId::Number(*number),
            Self::Name(name) => ShardId::Name(name.to_string().into()),
        }
    }
}

impl From<u32> for ShardId<'_> {
    fn from(number: u32) -> Self {
        Self::Number(number)
    }
}

impl<'a> From<&'a str> for ShardId<'a> {
    fn from(name: &'a str) -> Self {
        Self::Name(name.into())
    }
}

impl<'a> From<&'a String> for ShardId<'a> {
    fn from(name: &'a String) -> Self {
        Self::Name(name.into())
    }
}

impl From<String> for ShardId<'_> {
    fn from(name: String) -> Self {
        Self::Name(name.into())
    }
}

impl Keys {
    /// `counts` are those that the set has had, and empty unless it was resized.
    pub(super) fn new(set: &Definition, partition: &PartitionId, counts: &[u32]) -> Self {
        let count = counts.last().copied().unwrap_or(set.initial_count);
        Self {
            name: partition.name().into(),
            hashes: (!set.is_named).then(|| Hashes { number: partition.index(), count }),
            lineage: set.lineage(partition, counts).into(),
        }
    }

    pub(super) fn id(&self) -> ShardId<'_> {
        self.hashes.map_or(self.name().into(), |hashes| hashes.number.into())
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn is_named(&self) -> bool {
        self.hashes.is_none()
    }

    /// Panics in a named set. Any number that it returned could make two shards store their state under one key.
    #[track_caller]
    pub(super) fn number(&self) -> u32 {
        match self.hashes {
            Some(hashes) => hashes.number,
            None => panic!(
                "shard {:?} is in a named set, and has no number; use `name` or `lineage`",
                self.name
            ),
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        if self.is_named() { key == self.name.as_bytes() } else { self.contains_hash(hash(key)) }
    }

    pub(super) fn contains_hash(&self, hash: u32) -> bool {
        self.hashes.is_some_and(|hashes| hash % hashes.count == hashes.number)
    }

    pub(super) fn lineage(&self) -> Vec<String> {
        self.lineage.to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of docs/guides/shards.md, from Python's `zlib.crc32`.
    #[test]
    fn the_key_hash_is_the_documented_one() {
        let vectors = [("", 0), ("cart/17", 61), ("123456789", 38), ("größe", 9)];
        for (key, shard) in vectors {
            assert_eq!(hash(key.as_bytes()) % 64, shard, "{key:?}");
        }
    }
}
