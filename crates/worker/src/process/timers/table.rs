//! The timers of a process, and the firings that are in flight. Pure: the caller supplies the time.
//!
//! ```text
//!   set --> armed --due--> queued --fire--> in flight --finish--> retire
//!             ^--- reset ----'
//! ```
//!
//! Each timer has a *slot*, which names its entry in the store. A reset keeps the slot, so it costs one write. A firing or a
//! cancellation ends it, and it is never used again, so its entry can be deleted at any later time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::message::MessageId;

pub(super) type Slot = MessageId;

/// A timer of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Timer {
    pub(super) key: Bytes,
    pub(super) name: Bytes,
    /// The due time, in milliseconds since the Unix epoch.
    pub(super) at_ms: u64,
}

/// The timers of a process, indexed by slot, by key and name, and by due time.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// Each timer, with the number of its queued firing.
    timers: BTreeMap<Slot, (Timer, Option<u64>)>,
    /// The slots, by key and name.
    slots: BTreeMap<(Bytes, Bytes), Slot>,
    /// The timers that are not queued, by due time.
    armed: BTreeSet<(u64, Slot)>,
}

impl Table {
    pub(super) fn find(&self, key: &Bytes, name: &Bytes) -> Option<(Slot, &Timer)> {
        let slot = *self.slots.get(&(key.clone(), name.clone()))?;
        Some((slot, &self.timers[&slot].0))
    }

    pub(super) fn count_of(&self, key: &Bytes) -> usize {
        self.slots.range((key.clone(), Bytes::new())..).take_while(|(it, _)| it.0 == key).count()
    }

    /// Arms or removes the timer of a slot, and returns the previous one. A queued firing becomes
    /// stale.
    pub(super) fn replace(&mut self, slot: Slot, timer: Option<Timer>) -> Option<Timer> {
        let previous = self.timers.remove(&slot).map(|(timer, _)| timer);
        if let Some(Timer { key, name, at_ms }) = previous.clone() {
            self.armed.remove(&(at_ms, slot));
            self.slots.remove(&(key, name));
        }
        if let Some(timer) = timer {
            self.armed.insert((timer.at_ms, slot));
            self.slots.insert((timer.key.clone(), timer.name.clone()), slot);
            self.timers.insert(slot, (timer, None));
        }
        previous
    }

    /// Returns how many timers are armed or queued.
    pub(super) fn len(&self) -> usize {
        self.timers.len()
    }

    /// Returns when the next armed timer is due.
    pub(super) fn next_ms(&self) -> Option<u64> {
        self.armed.first().map(|(at_ms, _)| *at_ms)
    }

    /// Queues the earliest timer as the firing `number`, if it is due.
    pub(super) fn queue_due(&mut self, now_ms: u64, number: u64) -> Option<(Slot, Timer)> {
        let (_, slot) = *self.armed.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        self.queue(slot, number).map(|timer| (slot, timer))
    }

    pub(super) fn queue(&mut self, slot: Slot, number: u64) -> Option<Timer> {
        let (timer, queued) = self.timers.get_mut(&slot)?;
        self.armed.remove(&(timer.at_ms, slot));
        *queued = Some(number);
        Some(timer.clone())
    }

    /// Whether this firing is neither stale nor done.
    pub(super) fn is_queued(&self, slot: Slot, number: u64) -> bool {
        self.timers.get(&slot).is_some_and(|(_, queued)| *queued == Some(number))
    }
}
