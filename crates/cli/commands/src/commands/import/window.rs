//! Chooses the key range of each page. Pure.
//!
//! etcd visits every key of a range to count it, whatever the limit, so pages that reach to the end of
//! the store cost quadratic time. A window therefore holds only the keys that share some leading bits
//! with its start. It narrows when etcd counts many keys in it, and widens when it has few.
//!
//! Invariant: a window starts where the last page ended, so its width affects only the cost.

use std::iter;

use bytes::Bytes;

/// A window with more keys than this narrows.
const KEYS_MAX: u64 = 8_000;
/// A window with fewer keys than this widens.
const KEYS_MIN: u64 = 1_000;
/// The most bits by which a window widens at once. Larger steps could take in the rest of the store.
const STEP_MAX: usize = 8;

/// The range of keys to read next.
pub(super) struct Window {
    start: Bytes,
    /// The number of leading bits that its keys share.
    bits: usize,
    /// The number of keys read since the last window was completed.
    keys: u64,
    /// The number of consecutive empty windows.
    empty: usize,
}

impl Window {
    /// Returns the window of all keys.
    pub(super) fn all() -> Self {
        Self { start: Bytes::from_static(&[0]), bits: 0, keys: 0, empty: 0 }
    }

    pub(super) fn start(&self) -> Bytes {
        self.start.clone()
    }

    /// Returns the exclusive end. `None` means unbounded.
    pub(super) fn end(&self) -> Option<Bytes> {
        let mut end = self.start.to_vec();
        end.resize(self.bits.div_ceil(8), 0);
        let unused_bits = end.len() * 8 - self.bits;
        *end.last_mut()? |= (1 << unused_bits) - 1;
        end.truncate(end.iter().rposition(|byte| *byte < u8::MAX)? + 1);
        *end.last_mut()? += 1;
        Some(end.into())
    }

    /// Moves past a page of this window, in which etcd counted `count` keys. Returns `None` at the
    /// end of the store.
    pub(super) fn after(mut self, page: &[Bytes], count: u64, has_more: bool) -> Option<Self> {
        self.keys += page.len() as u64;
        if let (Some(first), Some(last), true) = (page.first(), page.last(), has_more) {
            self.start = [&last[..], &[0]].concat().into();
            if count > KEYS_MAX {
                self.bits = self.bits.max(shared_bits(first, last)) + 1;
            }
            return Some(self);
        }
        let empty = if self.keys == 0 { self.empty + 1 } else { 0 };
        let step = if self.keys < KEYS_MIN { empty.clamp(1, STEP_MAX) } else { 0 };
        Some(Self { start: self.end()?, bits: self.bits.saturating_sub(step), keys: 0, empty })
    }
}

fn shared_bits(a: &[u8], b: &[u8]) -> usize {
    let bytes = iter::zip(a, b).take_while(|(a, b)| a == b).count();
    let bits = a.get(bytes).zip(b.get(bytes)).map_or(0, |(a, b)| (a ^ b).leading_zeros());
    bytes * 8 + bits as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that a scan reads every key once. Returns the keys that etcd visits, and the requests.
    fn scan(mut keys: Vec<Bytes>, limit: usize) -> (usize, usize) {
        keys.sort();
        keys.dedup();
        let (mut next, mut read, mut visited, mut requests) = (Some(Window::all()), 0, 0, 0);
        while let Some(window) = next {
            let position = |bound: Bytes| keys.partition_point(|key| *key < bound);
            assert_eq!(position(window.start()), read);
            assert!(window.end().is_none_or(|end| end > window.start()));
            let within = &keys[read..window.end().map_or(keys.len(), position)];
            let page = &within[..within.len().min(limit)];
            (read, visited, requests) = (read + page.len(), visited + within.len(), requests + 1);
            next = window.after(page, within.len() as u64, page.len() < within.len());
        }
        assert_eq!(read, keys.len());
        (visited, requests)
    }

    #[test]
    fn etcd_visits_each_key_a_few_times_whatever_the_keys_look_like() {
        const KEYS: usize = 200_000;
        fn mixed(number: usize) -> u64 {
            (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        }
        let shapes: [fn(usize) -> Vec<u8>; 6] = [
            |n| format!("key/{n:08}").into(),
            |n| format!("{n}").into(),
            |n| mixed(n).to_be_bytes().into(),
            |n| [[0xff; 8], (!n as u64).to_be_bytes()].concat(),
            |n| format!("/registry/{}/team-{}/web-{:x}", n % 7, n % 90, mixed(n)).into(),
            |n| format!("{}/{}/{n}", n / 1_500, "long".repeat(15)).into(),
        ];
        for (number, shape) in shapes.into_iter().enumerate() {
            let (visited, requests) = scan((0..KEYS).map(|n| shape(n).into()).collect(), 1_000);
            // Unbounded pages would visit each key 100 times.
            assert!(visited < 15 * KEYS, "shape {number}: {visited} visits");
            assert!(requests < KEYS / 25, "shape {number}: {requests} requests");
        }
    }

    #[test]
    fn keys_at_the_bounds_of_windows_are_read_once() {
        let key =
            |n: usize| (0..=n % 9).map(|at| [0, 1, 0x80, 0xff][(n >> (2 * at)) % 4]).collect();
        for limit in [1, 7, 1_000] {
            scan((0..50_000).map(key).collect(), limit);
        }
        assert_eq!(scan(vec![], 8), (0, 1));
    }
}
