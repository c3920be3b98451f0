//! Conflict constraints: which processes must not share a partition, encoded as numeric tags.
//!
//! Each process has tags, which are key-value pairs. Two processes conflict if they have the same
//! key with different values. For a required label, the key and value stand for the label's. For an
//! anti-affinity group, the group is the key and each process has its own value.
//!
//! Invariant: keys on which all processes agree are omitted, so a network without conflicts has no
//! tags.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use quorate_core::{Name, Process};

/// A constraint that a process puts on its partition: all processes there that have the key must
/// have the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag {
    /// The label or anti-affinity group, as an index into `NetworkView::tag_keys`.
    pub key: u32,
    /// The required value of that key.
    pub value: u32,
}

/// What a key stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TagKey {
    /// A label that processes require different values of.
    Label(String),
    /// An anti-affinity group.
    Group(Name),
}

impl fmt::Display for TagKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(name) => write!(f, "label {name:?}"),
            Self::Group(name) => write!(f, "anti-affinity group {:?}", name.as_str()),
        }
    }
}

/// The tags of all processes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tags {
    keys: Vec<TagKey>,
    /// Sorted by process, then by key.
    all: Vec<Tag>,
    /// Each process's offset in `all`, plus the end. Empty if no process has tags.
    starts: Vec<usize>,
}

impl Tags {
    /// Computes the tags of each unit, the union of its processes' tags. Units are numbered
    /// `0..units`.
    pub(crate) fn of(processes: &[Process], unit_of: impl Fn(usize) -> u32, units: u32) -> Self {
        let mut labels: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let mut groups: BTreeMap<&Name, u32> = BTreeMap::new();
        for process in processes {
            for (name, value) in &process.requires {
                labels.entry(name).or_default().insert(value);
            }
            if let Some(group) = &process.anti_affinity {
                *groups.entry(group).or_default() += 1;
            }
        }
        labels.retain(|_, values| values.len() > 1);
        groups.retain(|_, members| *members > 1);
        if labels.is_empty() && groups.is_empty() {
            return Self::default();
        }
        let label_keys = labels.keys().map(|name| TagKey::Label((*name).to_owned()));
        let keys: Vec<TagKey> =
            label_keys.chain(groups.keys().map(|name| TagKey::Group((*name).clone()))).collect();
        let mut numbers = 0..;
        let labels: BTreeMap<&str, (u32, BTreeMap<&str, u32>)> = labels
            .into_iter()
            .zip(&mut numbers)
            .map(|((name, values), key)| (name, (key, values.into_iter().zip(0..).collect())))
            .collect();
        let groups: BTreeMap<&Name, u32> = groups.into_keys().zip(numbers).collect();
        let mut of_units: Vec<(u32, Tag)> = Vec::new();
        for (at, process) in processes.iter().enumerate() {
            let unit = unit_of(at);
            for (name, value) in &process.requires {
                let known = labels.get(name.as_str());
                let tag = known.and_then(|(key, values)| {
                    Some(Tag { key: *key, value: *values.get(value.as_str())? })
                });
                of_units.extend(tag.map(|tag| (unit, tag)));
            }
            let key = process.anti_affinity.as_ref().and_then(|group| groups.get(group));
            of_units.extend(key.map(|key| (unit, Tag { key: *key, value: unit })));
        }
        of_units.sort_unstable();
        of_units.dedup();
        let starts = (0..=units).map(|unit| of_units.partition_point(|(of, _)| *of < unit));
        let starts = starts.collect();
        Self { keys, all: of_units.into_iter().map(|(_, tag)| tag).collect(), starts }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the tags of a process, sorted by key.
    pub(crate) fn of_process(&self, process: u32) -> &[Tag] {
        let at = process as usize;
        match (self.starts.get(at), self.starts.get(at + 1)) {
            (Some(start), Some(end)) => &self.all[*start..*end],
            _ => &[],
        }
    }

    pub(crate) fn keys(&self) -> &[TagKey] {
        &self.keys
    }

    /// Returns the processes that have tags, by descending number of conflicts, then by process
    /// number.
    pub(crate) fn tagged(&self) -> Vec<u32> {
        let mut with_key: BTreeMap<u32, u64> = BTreeMap::new();
        let mut with_tag: BTreeMap<Tag, u64> = BTreeMap::new();
        for tag in &self.all {
            *with_key.entry(tag.key).or_default() += 1;
            *with_tag.entry(*tag).or_default() += 1;
        }
        let against = |tag: &Tag| with_key[&tag.key] - with_tag[tag];
        let units = u32::try_from(self.starts.len().saturating_sub(1)).unwrap_or(u32::MAX);
        let tagged = (0..units).filter(|unit| !self.of_process(*unit).is_empty());
        let mut tagged: Vec<u32> = tagged.collect();
        tagged.sort_by_cached_key(|unit| {
            let conflicts: u64 = self.of_process(*unit).iter().map(against).sum();
            (std::cmp::Reverse(conflicts), *unit)
        });
        tagged
    }
}

/// The tags of the processes that are currently in each partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct PartitionTags {
    /// For each (partition, key): the value, and the number of processes that have it.
    values: BTreeMap<(u32, u32), (u32, u32)>,
}

impl PartitionTags {
    /// Returns the first key that excludes a process with `tags` from a partition.
    pub(crate) fn conflicting_key(&self, tags: &[Tag], partition: u32) -> Option<u32> {
        let differs = |tag: &&Tag| {
            let values = self.values.get(&(partition, tag.key));
            values.is_some_and(|(value, _)| *value != tag.value)
        };
        tags.iter().find(differs).map(|tag| tag.key)
    }

    pub(crate) fn fits(&self, tags: &[Tag], partition: u32) -> bool {
        self.conflicting_key(tags, partition).is_none()
    }

    /// Adds a process's tags to a partition. They must not conflict with it.
    pub(crate) fn put(&mut self, tags: &[Tag], partition: u32) {
        for tag in tags {
            let values = self.values.entry((partition, tag.key)).or_insert((tag.value, 0));
            values.1 += 1;
        }
    }

    /// Removes a process's tags from its partition.
    pub(crate) fn take(&mut self, tags: &[Tag], partition: u32) {
        for tag in tags {
            if let Some((_, count)) = self.values.get_mut(&(partition, tag.key)) {
                *count -= 1;
                if *count == 0 {
                    self.values.remove(&(partition, tag.key));
                }
            }
        }
    }
}
