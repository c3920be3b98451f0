//! Searches the keys of one node without reading them.
//!
//! The keys of a node usually share a prefix. A key's *head* is what follows it, as an integer that sorts like the key
//! (Graefe and Larson, "B-tree indexes and CPU caches", 2001: poor man's normalized keys).
//!
//! ```text
//!  keys     orders/17   orders/170   orders/2
//!  prefix   orders/
//!  heads    "17", 2     "170", 3     "2", 1        seven bytes padded with zeros, and the length up to 8
//! ```
//!
//! Invariant: every key starts with the prefix. After a removal, they may share more than that.

use std::iter;

use super::node::KEYS_MAX;
use crate::base::key::Key;

/// With its length, the prefix fills a cache line. Keys that share more have equal heads, and are compared in full.
const PREFIX_BYTES_MAX: usize = 63;
/// The length in a head whose key continues beyond it.
const TRUNCATED: u8 = 8;

/// The search index of a sorted list of keys.
#[derive(Clone)]
pub(super) struct Heads {
    prefix: [u8; PREFIX_BYTES_MAX],
    prefix_len: u8,
    /// A node holds one key too many until it is split. Unused places have `u64::MAX`, which is no head.
    heads: [u64; KEYS_MAX + 1],
}

impl Heads {
    /// Indexes sorted keys.
    pub(super) fn of(keys: &[Key]) -> Self {
        let mut index =
            Self { prefix: [0; PREFIX_BYTES_MAX], prefix_len: 0, heads: [u64::MAX; KEYS_MAX + 1] };
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return index };

        let shared = iter::zip(&first.bytes, &last.bytes).take_while(|(a, b)| a == b);
        for (place, (byte, _)) in iter::zip(&mut index.prefix, shared) {
            *place = *byte;
            index.prefix_len += 1;
        }
        for (place, key) in iter::zip(&mut index.heads, keys) {
            *place = head(&key.bytes[index.prefix_len.into()..]);
        }
        index
    }

    /// Like `binary_search` on the indexed `keys`, which are read only if their heads do not decide.
    pub(super) fn search(&self, keys: &[Key], bytes: &[u8]) -> Result<usize, usize> {
        let Some(rest) = bytes.strip_prefix(self.prefix()) else {
            return Err(if bytes < self.prefix() { 0 } else { keys.len() });
        };

        let wanted = head(rest);
        let start = self.heads.partition_point(|it| *it < wanted);
        let equal = self.heads[start..].iter().take_while(|it| **it == wanted).count();
        if equal == 0 {
            return Err(start);
        }
        if rest.len() < TRUNCATED.into() {
            return Ok(start);
        }

        let found = keys[start..start + equal].binary_search_by(|key| key.bytes[..].cmp(bytes));
        found.map(|at| start + at).map_err(|at| start + at)
    }

    /// Follows the insertion of `keys[at]`.
    pub(super) fn insert(&mut self, keys: &[Key], at: usize) {
        match keys[at].bytes.strip_prefix(self.prefix()) {
            Some(rest) if keys.len() > 1 => {
                self.heads.copy_within(at..KEYS_MAX, at + 1);
                self.heads[at] = head(rest);
            }
            _ => *self = Self::of(keys),
        }
    }

    /// Follows the removal of the key at this position.
    pub(super) fn remove(&mut self, at: usize) {
        self.heads.copy_within(at + 1.., at);
        self.heads[KEYS_MAX] = u64::MAX;
    }

    fn prefix(&self) -> &[u8] {
        &self.prefix[..self.prefix_len.into()]
    }
}

fn head(rest: &[u8]) -> u64 {
    if let Some(first) = rest.first_chunk() {
        return u64::from_be_bytes(*first) & !0xff | u64::from(TRUNCATED);
    }
    let bytes = rest.iter().fold(0, |bytes, byte| bytes << 8 | u64::from(*byte));
    (bytes << 8) << (8 * (7 - rest.len())) | rest.len() as u64
}
