//! Shards of a process: their names, and the keys that each owns.
//!
//! ```text
//! key --CRC-32--> one of 4,096 key groups --modulo the count--> process `count--shard-2-of-4`
//! ```
//!
//! In a stored spec each shard is a process of its own; its *logical* process is the one that the author wrote. A shard's name
//! determines its keys, so a reshard replaces every shard by processes with other names. That gives their partitions new
//! epochs, which fences the old assignment. A process with one shard keeps its name.
//!
//! Names and hash are a stored format.

mod spec;
#[cfg(test)]
mod tests;

pub use self::spec::{logical_spec, shard_counts, sharded_spec};
use crate::base::name::Name;

/// Maximum number of shards of a process. A connection between two processes becomes one edge per
/// pair of their shards.
pub const SHARDS_MAX: u32 = 64;
/// The label of workers that understand shards and stable message ids, and its value.
pub const PROTOCOL_LABEL: (&str, &str) = ("quorate:protocol", "2");

const KEY_GROUPS: u32 = 4_096;
const INFIX: &str = "--shard-";
/// Maximum length of a sharded process's id, in bytes.
pub(crate) const ID_BYTES_MAX: usize = Name::LEN_MAX - INFIX.len() - "63-of-64".len();

/// The hash of embedded shard sets and of key groups: CRC-32, as in zlib, modulo the count.
#[must_use]
pub fn shard_of(key: &[u8], count: u32) -> u32 {
    crc32fast::hash(key) % count
}

/// One of the shards of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Shard {
    /// The zero-based index of the shard.
    pub index: u32,
    /// The number of shards of the process.
    pub count: u32,
}

impl Shard {
    /// The single shard of an unsharded process, which owns all keys.
    pub const WHOLE: Self = Self { index: 0, count: 1 };

    /// Returns the shard that a process name in a stored spec denotes.
    #[must_use]
    pub fn of(process: &Name) -> Self {
        parse(process).map_or(Self::WHOLE, |(_, shard)| shard)
    }

    /// The first of `count` shards.
    #[must_use]
    pub fn first(count: u32) -> Self {
        Self { index: 0, count }
    }

    /// Returns the shard that owns a key.
    #[must_use]
    pub fn of_key(key: &[u8], count: u32) -> Self {
        let index = if count > 1 { shard_of(key, KEY_GROUPS) % count } else { 0 };
        Self { index, count }
    }

    /// Returns all shards of a process with `count` shards.
    pub fn all(count: u32) -> impl Iterator<Item = Self> + Clone {
        (0..count).map(move |index| Self { index, count })
    }

    /// Returns whether this shard owns a key.
    #[must_use]
    pub fn owns(self, key: &[u8]) -> bool {
        Self::of_key(key, self.count) == self
    }

    /// Returns this shard's process name. `process` is the logical process or any of its shards.
    ///
    /// # Panics
    /// If the id is too long, which validation of the options rules out.
    #[must_use]
    pub fn name(self, process: &Name) -> Name {
        let (id, Self { index, count }) = (logical_id(process), self);
        let name = if count > 1 { &format!("{id}{INFIX}{index}-of-{count}") } else { id };
        Name::new(name).expect("the id of a sharded process leaves room for the suffix")
    }
}

/// The id that the author gave a process of a stored spec.
#[must_use]
pub fn logical_id(process: &Name) -> &str {
    parse(process).map_or(process.as_str(), |(id, _)| id)
}

/// Returns a predicate that matches the same logical process as `process` with a different number
/// of shards.
pub fn replaced_by(process: &Name) -> impl Fn(&Name) -> bool {
    let (id, count) = (logical_id(process), Shard::of(process).count);
    move |it| it.as_str().starts_with(id) && logical_id(it) == id && Shard::of(it).count != count
}

/// [`logical_id`] as a name.
#[must_use]
pub fn logical_name(process: &Name) -> Name {
    parse(process).map_or_else(|| process.clone(), |_| Shard::WHOLE.name(process))
}

fn parse(process: &Name) -> Option<(&str, Shard)> {
    let number = |text: &str| text.parse().ok().filter(|_| text == "0" || !text.starts_with('0'));
    if !process.as_str().ends_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let (id, suffix) = process.as_str().rsplit_once(INFIX)?;
    let (index, count) = suffix.split_once("-of-")?;
    let (index, count) = (number(index)?, number(count)?);
    let is_valid = (2..=SHARDS_MAX).contains(&count) && index < count && id.len() <= ID_BYTES_MAX;
    is_valid.then_some((id, Shard { index, count }))
}
