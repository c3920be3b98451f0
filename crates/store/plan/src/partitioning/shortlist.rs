//! The partitions that a greedy step compares for one process.
//!
//! Comparing all of them costs processes times partitions. So a large network compares only the emptiest ones, and those
//! that already have one of the process's label values.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::partitioning::tags::Tag;

/// The loads and tags that one pass over all processes may compare.
const COMPARISONS_MAX: usize = 1 << 24;
const WIDTH_MIN: usize = 8;
/// The partitions that one pass may test in addition, for processes that fit on no shortlist.
const PROBES_MAX: usize = 1 << 27;

/// Returns how many partitions each process may be compared with, if all processes have `cells` loads and tags.
pub(crate) fn width(cells: usize) -> usize {
    (COMPARISONS_MAX / cells.max(1)).max(WIDTH_MIN)
}

/// Partitions in the order of a changing key, then by number.
pub(crate) struct Ranking<K> {
    keys: Vec<K>,
    order: BTreeSet<(K, u32)>,
}

impl<K: Ord + Copy> Ranking<K> {
    pub(crate) fn new(partitions: u32, key: impl Fn(u32) -> K) -> Self {
        let keys: Vec<K> = (0..partitions).map(key).collect();
        Self { order: keys.iter().copied().zip(0..).collect(), keys }
    }

    pub(crate) fn update(&mut self, partition: u32, key: K) {
        let before = std::mem::replace(&mut self.keys[partition as usize], key);
        self.order.remove(&(before, partition));
        self.order.insert((key, partition));
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = u32> {
        self.order.iter().map(|(_, partition)| *partition)
    }
}

/// A partition's load relative to its target, and its number of processes.
pub(crate) type Fullness = (i128, u32);

/// The candidates of one pass.
pub(crate) struct Shortlist {
    width: usize,
    emptiest: Ranking<Fullness>,
    /// The partitions that have a tag or are claimed for it. They take turns.
    by_tag: BTreeMap<Tag, VecDeque<u32>>,
    listed: BTreeSet<(u32, Tag)>,
    /// Where the last search beyond the shortlist ended.
    cursor: u32,
    probes_left: usize,
}

impl Shortlist {
    pub(crate) fn new(width: usize, emptiest: Ranking<Fullness>) -> Self {
        Self {
            width,
            emptiest,
            by_tag: BTreeMap::new(),
            listed: BTreeSet::new(),
            cursor: 0,
            probes_left: PROBES_MAX,
        }
    }

    /// Makes a partition a candidate for the processes with this tag.
    pub(crate) fn list(&mut self, partition: u32, tag: Tag) {
        if self.listed.insert((partition, tag)) {
            self.by_tag.entry(tag).or_default().push_back(partition);
        }
    }

    /// Notes that a partition has gained a process with these tags.
    pub(crate) fn put(&mut self, partition: u32, tags: &[Tag], fullness: Fullness) {
        self.emptiest.update(partition, fullness);
        tags.iter().for_each(|tag| self.list(partition, *tag));
    }

    /// Returns some allowed partitions for a process. Empty if there is none, or the pass has searched for too long.
    pub(crate) fn of(&mut self, tags: &[Tag], is_allowed: impl Fn(u32) -> bool) -> Vec<u32> {
        let mut found: Vec<u32> = self.emptiest.iter().take(self.width).collect();
        for tag in tags {
            let Some(listed) = self.by_tag.get_mut(tag) else { continue };
            let count = listed.len().min(self.width.div_ceil(tags.len()));
            found.extend(listed.iter().take(count));
            listed.rotate_left(1);
        }
        found.retain(|partition| is_allowed(*partition));

        let count = self.emptiest.keys.len();
        for _ in 0..count {
            if !found.is_empty() || self.probes_left < tags.len() {
                break;
            }
            self.probes_left -= tags.len();
            self.cursor = if self.cursor as usize + 1 < count { self.cursor + 1 } else { 0 };
            found.extend(Some(self.cursor).filter(|it| is_allowed(*it)));
        }
        found
    }
}
