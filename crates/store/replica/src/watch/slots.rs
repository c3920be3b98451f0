//! Finds the topics that a key or a subject may concern. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{
    Key, KeyRange, Kind,
    internal::watch::{Facet, Subject, Topic},
};

/// Identifies a topic or a watch in the index.
pub(super) type Id = u64;

/// The topics by their ranges and subjects.
#[derive(Debug, Default)]
pub(super) struct Slots {
    /// Prefixes are grouped by kind and length, so a key costs one lookup for each length in use.
    prefixes: BTreeMap<(Kind, usize), Ids<Bytes>>,
    subjects: BTreeMap<Facet, Ids<u64>>,
}

type Ids<K> = BTreeMap<K, BTreeSet<Id>>;

impl Slots {
    /// Returns topics that include all which equal `topic`.
    pub(super) fn similar(&self, topic: &Topic) -> impl Iterator<Item = Id> {
        let ids = match (topic.subjects().first(), topic.ranges().first()) {
            (Some(subject), _) => {
                self.subjects.get(&subject.facet).and_then(|it| it.get(&subject.hash))
            }
            (None, Some(range)) => {
                let prefix = shared_prefix(range);
                self.prefixes.get(&(range.kind(), prefix.len())).and_then(|it| it.get(&prefix))
            }
            (None, None) => None,
        };
        ids.into_iter().flatten().copied()
    }

    pub(super) fn of_key(&self, key: &Key) -> impl Iterator<Item = Id> {
        let groups = self.prefixes.range((key.kind, 0)..=(key.kind, key.bytes.len()));
        groups.filter_map(|((_, len), group)| group.get(&key.bytes[..*len])).flatten().copied()
    }

    pub(super) fn of_subject(&self, Subject { facet, hash }: Subject) -> impl Iterator<Item = Id> {
        self.subjects
            .get(&facet)
            .and_then(|by_hash| by_hash.get(&hash))
            .into_iter()
            .flatten()
            .copied()
    }

    /// Returns the facets that anybody follows.
    pub(super) fn facets(&self) -> impl Iterator<Item = Facet> {
        self.subjects.keys().copied()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.prefixes.is_empty() && self.subjects.is_empty()
    }

    pub(super) fn insert(&mut self, topic: &Topic, id: Id) {
        for range in topic.ranges() {
            let prefix = shared_prefix(range);
            let group = self.prefixes.entry((range.kind(), prefix.len())).or_default();
            group.entry(prefix).or_default().insert(id);
        }
        for Subject { facet, hash } in topic.subjects() {
            self.subjects.entry(*facet).or_default().entry(*hash).or_default().insert(id);
        }
    }

    pub(super) fn remove(&mut self, topic: &Topic, id: Id) {
        for range in topic.ranges() {
            let prefix = shared_prefix(range);
            remove(&mut self.prefixes, &(range.kind(), prefix.len()), &prefix, id);
        }
        for Subject { facet, hash } in topic.subjects() {
            remove(&mut self.subjects, facet, hash, id);
        }
    }
}

/// Removes an id, and with it the sets and groups that become empty.
fn remove<G: Ord, K: Ord>(groups: &mut BTreeMap<G, Ids<K>>, group: &G, key: &K, id: Id) {
    let Some(by_key) = groups.get_mut(group) else { return };
    if by_key.get_mut(key).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
        by_key.remove(key);
    }
    if by_key.is_empty() {
        groups.remove(group);
    }
}

/// Returns a prefix of all keys in a range.
fn shared_prefix(range: &KeyRange) -> Bytes {
    match range {
        KeyRange::Single(Key { bytes, .. }) | KeyRange::Prefix(_, bytes) => bytes.clone(),
        KeyRange::Bounds { start, end, .. } => {
            let equal = start.iter().zip(end).take_while(|(a, b)| a == b).count();
            // etcd's clients give a prefix as the range up to its last byte plus one.
            let successor = start.get(equal).and_then(|byte| byte.checked_add(1));
            start.slice(..equal + usize::from(successor.is_some_and(|it| end[equal..] == [it])))
        }
    }
}
