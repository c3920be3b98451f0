//! The index of a coordinator's subscribers, of both APIs, by key, range, partition and worker.
//!
//! [`Index::dispatch`] looks up each new change once, notes its revision in the topics that it
//! touches, and wakes their subscribers. These read only the noted revisions from the history.
//! A popular topic is woken less often (`pace`).
//!
//! Invariant: a topic's spans cover every revision up to `through` that concerns it. Their number is
//! bounded by merging the oldest, so a slow subscriber scans more, and needs no more memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use quorate_core::{
    Event, Key, Revision, State,
    internal::watch::{Candidates, Facet, Subject, Topic},
};
use tokio::{sync::Notify, time::Instant};

use super::{
    pace::Pace,
    slots::{Id, Slots},
};

const SPANS_MAX: usize = 16;

/// The subjects of an event with more changes take long to compute.
const QUICK_CHANGES_MAX: usize = 256;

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
    slots: Slots,
    pace: Pace,
}

#[derive(Debug)]
struct Entry {
    topic: Topic,
    spans: Vec<(Revision, Revision)>,
    listeners: BTreeMap<Id, (Arc<Listener>, i64)>,
    /// The last revision that its subscribers were told of, while later ones wait for the end of a pause.
    held_at: Option<Revision>,
}

/// Computes the subjects of large events, so that their dispatch is quick. It holds no lock.
#[derive(Debug)]
pub struct Preparation {
    events: Vec<Arc<Event>>,
    facets: Vec<Facet>,
}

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
        let Topics { through, last_id, entries, slots, .. } = &mut *topics;
        *last_id += 1;
        let id = *last_id;

        // Watches of equal topics share one entry.
        let equal = slots.similar(&topic).find(|known| entries[known].topic == topic);
        let entry = entries.entry(equal.unwrap_or(id)).or_insert_with(|| {
            slots.insert(&topic, id);
            let spans = vec![(Revision(0), *through)];
            Entry { topic, spans, listeners: BTreeMap::new(), held_at: None }
        });
        entry.listeners.insert(id, (Arc::clone(listener), watch));
        Interest { index: self.clone(), topic: equal.unwrap_or(id), id }
    }

    /// Returns the slow part of dispatching `state`, if there is one.
    #[must_use]
    pub fn preparation(&self, state: &State) -> Option<Preparation> {
        let topics = self.0.lock();
        let from = topics.through.next();
        let facets: Vec<Facet> = topics.slots.facets().collect();
        if facets.is_empty() || from < state.history().oldest() {
            return None;
        }

        let large = state.history().from(from).filter(|it| it.changes.len() > QUICK_CHANGES_MAX);
        let events: Vec<_> = large.cloned().collect();
        (!events.is_empty()).then_some(Preparation { events, facets })
    }

    /// Dispatches the revisions that are new in `state`, and those that a pause has held back until `now`.
    /// Returns the number of watches woken.
    pub fn dispatch(&self, state: &State, now: Instant) -> usize {
        let mut topics = self.0.lock();
        let before = topics.through;
        let mut touched = topics.note(state);
        topics.through = before.max(state.revision());

        let Topics { entries, pace, .. } = &mut *topics;
        for id in pace.end_pauses(now) {
            if entries.get_mut(&id).and_then(|entry| entry.held_at.take()).is_some() {
                touched.entry(id).or_default();
            }
        }

        // The smallest topics go first, so that their tasks run before those of a crowd.
        let mut order: Vec<_> = touched.into_iter().collect();
        order.sort_by_key(|(id, _)| entries[id].listeners.len());
        let mut woken = Vec::new();
        for (id, crowd) in order {
            let entry = entries.get_mut(&id).expect("a touched topic exists");
            if pace.is_paused(id) {
                entry.held_at.get_or_insert(before);
            } else {
                woken.push((id, entry.wake(), crowd.max(entry.listeners.len())));
            }
        }

        pace.begin_pauses(&woken, now);
        woken.iter().map(|(_, count, _)| count).sum()
    }

    /// Returns when the next pause ends. [`Self::dispatch`] must be called then.
    #[must_use]
    pub fn next_due(&self) -> Option<Instant> {
        self.0.lock().pace.next_end()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let topics = self.0.lock();
        topics.entries.is_empty() && topics.slots.is_empty()
    }
}

impl Preparation {
    /// Fills the indexes of the events. `state` is the one that it was made for.
    pub fn run(&self, state: &State) {
        for event in &self.events {
            for facet in &self.facets {
                facet.for_each_subject(state, event, &mut |_| {});
            }
        }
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
        let entry = &topics.entries[&self.topic];
        Candidates::new(entry.spans.clone(), entry.held_at.unwrap_or(topics.through))
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        let mut topics = self.index.0.lock();
        let Topics { entries, slots, .. } = &mut *topics;
        let Some(entry) = entries.get_mut(&self.topic) else { return };
        entry.listeners.remove(&self.id);
        if entry.listeners.is_empty() {
            slots.remove(&entry.topic, self.topic);
            entries.remove(&self.topic);
        }
    }
}

impl Topics {
    /// Notes the new revisions in the topics that they touch. Returns those, each with the most watches that one of its keys has.
    fn note(&mut self, state: &State) -> BTreeMap<Id, usize> {
        let from = self.through.next();
        let Self { entries, slots, .. } = self;
        if entries.is_empty() || from < state.history().oldest() {
            // What was compacted, or came in a checkpoint, may concern everybody.
            entries.values_mut().for_each(|entry| entry.note(from, state.revision()));
            return entries.keys().map(|id| (*id, 0)).collect();
        }

        let mut touched = BTreeMap::<Id, usize>::new();
        let mut matching = Vec::new();
        for event in state.history().from(from) {
            let mut touch = |entries: &mut BTreeMap<Id, Entry>, id: Id, crowd: usize| {
                let entry = entries.get_mut(&id).expect("a slot names an entry");
                entry.note(event.revision, event.revision);
                let largest = touched.entry(id).or_default();
                *largest = crowd.max(*largest);
            };

            for change in &event.changes {
                matching
                    .extend(slots.of_key(&change.key).filter(|id| entries[id].covers(&change.key)));
                let crowd = matching.iter().map(|id| entries[id].listeners.len()).sum();
                for id in matching.drain(..) {
                    touch(entries, id, crowd);
                }
            }
            for facet in slots.facets() {
                facet.for_each_subject(state, event, &mut |hash| {
                    for id in slots.of_subject(Subject { facet, hash }) {
                        touch(entries, id, 0);
                    }
                });
            }
        }
        touched
    }
}

impl Entry {
    fn covers(&self, key: &Key) -> bool {
        self.topic.ranges().iter().any(|range| range.contains(key))
    }

    /// Returns the number of watches woken. One that has not taken its last wakeup is stalled, and costs nothing.
    fn wake(&self) -> usize {
        let mut woken = 0;
        for (listener, watch) in self.listeners.values() {
            woken += usize::from(listener.touched.lock().insert(*watch));
            listener.notify.notify_one();
        }
        woken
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
