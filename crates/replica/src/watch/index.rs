//! The index of a coordinator's subscribers, of both APIs, by key, range, partition and worker.
//!
//! [`Index::dispatch`] looks up each new change once, notes its revision in the topics that it
//! touches, and wakes their subscribers. These read only the noted revisions from the history.
//!
//! Invariant: a topic's spans cover every revision up to `through` that concerns it. Their number is
//! bounded by merging the oldest, so a slow subscriber scans more, and needs no more memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_core::{
    Key, KeyRange, Kind, Revision, State,
    internal::watch::{Candidates, Topic, for_each_subject_hash, subject_hash},
};
use tokio::sync::Notify;

const SPANS_MAX: usize = 16;

type Id = u64;

/// All subscribers of a coordinator. A clone is a handle.
#[derive(Debug, Clone)]
pub struct Index(Arc<Mutex<Topics>>);

/// Wakes one stream, and says which of its watches have new changes.
#[derive(Debug, Default)]
pub struct Listener {
    notify: Notify,
    touched: Mutex<BTreeSet<i64>>,
}

/// One watch's entry in the index. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Interest {
    index: Index,
    topic: Id,
    id: Id,
}

#[derive(Debug, Default)]
struct Topics {
    /// The last revision that was dispatched.
    through: Revision,
    last_id: Id,
    entries: BTreeMap<Id, Entry>,
    by_slot: Slots,
}

#[derive(Debug)]
struct Entry {
    topic: Topic,
    spans: Vec<(Revision, Revision)>,
    listeners: BTreeMap<Id, (Arc<Listener>, i64)>,
}

/// A kind with a prefix of its keys, or no kind with a subject.
type Slot = (Option<Kind>, Bytes);

/// Topics by slot. Prefixes are grouped by length, so a key costs one lookup for each length in use.
#[derive(Debug, Default)]
struct Slots(BTreeMap<(Option<Kind>, usize), BTreeMap<Bytes, BTreeSet<Id>>>);

impl Index {
    /// Creates an index that dispatches the revisions after `through`.
    #[must_use]
    pub fn new(through: Revision) -> Self {
        Self(Arc::new(Mutex::new(Topics { through, ..Topics::default() })))
    }

    /// Returns the last revision that was dispatched.
    #[must_use]
    pub fn through(&self) -> Revision {
        self.0.lock().through
    }

    /// Subscribes `listener` to a topic. It is woken with the id `watch`.
    #[must_use]
    pub fn subscribe(&self, topic: Topic, listener: &Arc<Listener>, watch: i64) -> Interest {
        let mut topics = self.0.lock();
        let Topics { through, last_id, entries, by_slot } = &mut *topics;
        *last_id += 1;
        let id = *last_id;
        let slots = slots(&topic);

        // Watches of equal topics share one entry.
        let equal = slots.first().and_then(|(kind, bytes)| {
            by_slot.get(*kind, bytes).find(|known| entries[known].topic == topic)
        });
        let entry = entries.entry(equal.unwrap_or(id)).or_insert_with(|| {
            slots.into_iter().for_each(|slot| by_slot.insert(slot, id));
            Entry { topic, spans: vec![(Revision(0), *through)], listeners: BTreeMap::new() }
        });
        entry.listeners.insert(id, (Arc::clone(listener), watch));
        Interest { index: self.clone(), topic: equal.unwrap_or(id), id }
    }

    /// Dispatches the revisions that are new in `state`. Returns the number of watches woken.
    pub fn dispatch(&self, state: &State) -> usize {
        let mut topics = self.0.lock();
        let touched = topics.note(state);
        let mut woken = 0;
        topics.through = topics.through.max(state.revision());

        for (listener, watch) in touched.iter().flat_map(|id| topics.entries[id].listeners.values())
        {
            // A stream that has not taken its last wakeup is stalled, and costs nothing.
            woken += usize::from(listener.touched.lock().insert(*watch));
            listener.notify.notify_one();
        }
        woken
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let topics = self.0.lock();
        topics.entries.is_empty() && topics.by_slot.0.is_empty()
    }
}

impl Listener {
    /// Waits for a wakeup. One that came since the last call counts.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }

    /// Takes the ids of the watches that were woken.
    pub fn take(&self) -> BTreeSet<i64> {
        std::mem::take(&mut self.touched.lock())
    }
}

impl Interest {
    /// Returns the revisions at which the topic may have changed.
    #[must_use]
    pub fn candidates(&self) -> Candidates {
        let topics = self.index.0.lock();
        Candidates::new(topics.entries[&self.topic].spans.clone(), topics.through)
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        let mut topics = self.index.0.lock();
        let Topics { entries, by_slot, .. } = &mut *topics;
        let Some(entry) = entries.get_mut(&self.topic) else { return };
        entry.listeners.remove(&self.id);
        if entry.listeners.is_empty() {
            slots(&entry.topic).iter().for_each(|slot| by_slot.remove(slot, self.topic));
            entries.remove(&self.topic);
        }
    }
}

impl Topics {
    /// Notes the new revisions in the topics that they touch, and returns those.
    fn note(&mut self, state: &State) -> BTreeSet<Id> {
        let from = self.through.next();
        let mut touched = BTreeSet::new();
        let Self { entries, by_slot, .. } = self;
        if entries.is_empty() || from < state.history().oldest() {
            // What was compacted, or came in a checkpoint, may concern everybody.
            entries.values_mut().for_each(|entry| entry.note(from, state.revision()));
            return entries.keys().copied().collect();
        }

        let has_subjects = by_slot.0.keys().next().is_some_and(|(kind, _)| kind.is_none());
        for event in state.history().from(from) {
            let mut touch = |id, key: Option<&Key>| {
                if let Some(entry) =
                    entries.get_mut(&id).filter(|it| key.is_none_or(|key| it.covers(key)))
                {
                    entry.note(event.revision, event.revision);
                    touched.insert(id);
                }
            };

            for change in &event.changes {
                by_slot.of_key(&change.key).for_each(|id| touch(id, Some(&change.key)));
            }
            if has_subjects {
                for_each_subject_hash(state, event, &mut |hash| {
                    by_slot.get(None, &hash.to_le_bytes()).for_each(|id| touch(id, None));
                });
            }
        }
        touched
    }
}

impl Entry {
    fn covers(&self, key: &Key) -> bool {
        match &self.topic {
            Topic::Ranges(ranges) => ranges.iter().any(|range| range.contains(key)),
            Topic::Subject(_) => true,
        }
    }

    fn note(&mut self, first: Revision, last: Revision) {
        if let Some((_, end)) = self.spans.last_mut().filter(|(_, end)| end.next() >= first) {
            *end = last;
            return;
        }

        // Merge the two oldest spans.
        if self.spans.len() == SPANS_MAX {
            self.spans[0].1 = self.spans.remove(1).1;
        }
        self.spans.push((first, last));
        debug_assert!(self.spans.len() <= SPANS_MAX, "a slow subscriber needs no more memory");
    }
}

impl Slots {
    fn get(&self, kind: Option<Kind>, bytes: &[u8]) -> impl Iterator<Item = Id> {
        self.0.get(&(kind, bytes.len())).and_then(|it| it.get(bytes)).into_iter().flatten().copied()
    }

    fn of_key(&self, key: &Key) -> impl Iterator<Item = Id> {
        let groups = self.0.range((Some(key.kind), 0)..=(Some(key.kind), key.bytes.len()));
        groups.filter_map(|((_, len), group)| group.get(&key.bytes[..*len])).flatten().copied()
    }

    fn insert(&mut self, (kind, bytes): Slot, id: Id) {
        self.0.entry((kind, bytes.len())).or_default().entry(bytes).or_default().insert(id);
    }

    fn remove(&mut self, (kind, bytes): &Slot, id: Id) {
        let Some(group) = self.0.get_mut(&(*kind, bytes.len())) else { return };
        if group.get_mut(bytes).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            group.remove(bytes);
        }
        if group.is_empty() {
            self.0.remove(&(*kind, bytes.len()));
        }
    }
}

fn slots(topic: &Topic) -> Vec<Slot> {
    match topic {
        Topic::Ranges(all) => all.iter().map(|it| (Some(it.kind()), shared_prefix(it))).collect(),
        Topic::Subject(subject) => {
            vec![(None, subject_hash(subject).to_le_bytes().to_vec().into())]
        }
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
