//! Per-key timers, and the expiry of values. No IO here: [`scheduler`] and the commits of the state do it.
//!
//! A due timer or expiry becomes a message in the process's own queue, and so is ordered with the
//! messages of its key. Whether it is still valid is decided when its turn comes.
//!
//! A process is the source of its firings, and gives the same guarantees as any source:
//!
//! - The commit of a firing removes its timer, so its change of the state happens once.
//! - The same commit stores its outputs in the timer's entry. A later run resends them, under the same ids and origin.
//! - The entry is deleted when the outputs are finished. Only then is the firing *retired*, and
//!   later firings report it to downstream state as settled.

mod expiry;
mod id;
mod scheduler;
mod stored;
mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use tokio::sync::Notify;

use self::{
    expiry::Expiry,
    stored::{Entry, Leftovers, slot_key, step_key},
    table::{Slot, Table, Timer},
};
pub(super) use self::{scheduler::start, stored::Listed};
use super::{Failure, Sent};
use crate::{
    message::{Message, Origin},
    store::{ProcessStore, encode},
};

const NAME_BYTES_MAX: usize = 256;
/// The longest key that a cluster allows by default.
const KEY_BYTES_MAX: usize = 4 << 10;
const PER_KEY_MAX: usize = 1_000;
/// A message's timer changes must fit into one transaction.
const PER_MESSAGE_MAX: usize = 100;
/// Maximum number of firings and expiries in flight. The others wait, however many are due.
const FLIGHTS_MAX: usize = 1_024;

/// A handler's timer changes, by name: the due time in milliseconds since the Unix epoch, or `None`
/// to cancel.
pub(crate) type TimerChanges = BTreeMap<String, Option<u64>>;

/// The timers and value expiry of a process, with the firings in flight.
#[derive(Debug, Default)]
pub(super) struct Timers {
    table: Table,
    /// `None` if values do not expire.
    expiry: Option<Expiry>,
    /// [`Origin::source`] of the self-addressed messages, and the number of the last one.
    source: u64,
    last: u64,
    /// The messages that are not retired, by number.
    flights: BTreeMap<u64, Flight>,
    leftovers: Leftovers,
    /// When the scheduler wakes, unless it is notified of something earlier.
    wakeup_ms: u64,
    earlier: Arc<Notify>,
}

#[derive(Debug)]
struct Flight {
    /// `None` for an expiry.
    slot: Option<Slot>,
    /// Whether the slot's entry holds its outputs.
    has_outputs: bool,
}

/// What one message has changed, to be committed or rolled back.
#[derive(Debug, Default)]
pub(super) struct Effects {
    slots: Vec<SlotChange>,
    /// The new and the previous step in which the key's value was saved. `None` if unchanged, or
    /// there is no time to live.
    steps: Option<(Option<u64>, Option<u64>)>,
}

#[derive(Debug)]
struct SlotChange {
    slot: Slot,
    entry: Option<Bytes>,
    previous: Option<Timer>,
    /// The number of the firing that has ended the timer.
    firing: Option<u64>,
}

impl Timers {
    /// Whether the handler must not see a message: an expiry, or the firing of a timer that was reset or cancelled since.
    pub(super) fn is_hidden(&self, message: &Message) -> bool {
        message.is_expiry()
            || message.hops == 0 && message.timer().is_some() && !self.fires(message)
    }

    /// Whether a message ends a timer.
    pub(super) fn fires(&self, message: &Message) -> bool {
        self.firing(message).is_some()
    }

    /// Returns how many timers are set, and the due time of the earliest that is not queued yet.
    pub(super) fn pending(&self) -> (usize, Option<u64>) {
        (self.table.len(), self.table.next_ms())
    }

    pub(super) fn is_expired(&self, key: &Bytes, now_ms: impl FnOnce() -> u64) -> bool {
        self.expiry.as_ref().is_some_and(|it| it.is_expired(key, now_ms()))
    }

    /// Ends the timer that `message` fires, if any, and makes the changes.
    ///
    /// # Errors
    /// Fails, without changing anything, if the changes exceed a limit.
    pub(super) fn apply(
        &mut self,
        message: &Message,
        changes: TimerChanges,
        sent: &[Sent],
    ) -> Result<Effects, Failure> {
        let (mut effects, key) = (Effects::default(), &message.key);
        check(key, &changes)?;
        effects.slots.extend(self.firing(message).map(|slot| self.fire(slot, message, sent)));
        let mut adds = false;
        for (name, at_ms) in changes {
            let name = Bytes::from(name);
            let found = self.table.find(key, &name);
            // Setting the same time again keeps a queued firing, which a busy key would otherwise put off forever.
            if found.map(|(_, timer)| timer.at_ms) == at_ms {
                continue;
            }
            adds |= found.is_none();
            let slot = found.map_or_else(|| id::new_slot(message.id), |(slot, _)| slot);
            // Copy the key: it is a slice that would keep its whole frame alive.
            let timer = at_ms.map(|at_ms| Timer { key: Bytes::copy_from_slice(key), name, at_ms });
            let entry = timer
                .clone()
                .map(|Timer { key, name, at_ms }| encode(&Entry::Set { key, name, at_ms }));
            let previous = self.table.replace(slot, timer);
            effects.slots.push(SlotChange { slot, entry, previous, firing: None });
            self.wake_by(at_ms);
        }
        if adds && self.table.count_of(key) > PER_KEY_MAX {
            self.roll_back(key, effects);
            return Err(Failure::refuse(format!("a key can have at most {PER_KEY_MAX} timers")));
        }
        Ok(effects)
    }

    /// Restarts the time to live of a key whose value was saved, or ends it.
    pub(super) fn renew(
        &mut self,
        key: &Bytes,
        has_value: bool,
        now_ms: impl FnOnce() -> u64,
        effects: &mut Effects,
    ) {
        let Some(expiry) = &mut self.expiry else { return };
        let step = has_value.then(|| expiry.step_at(now_ms()));
        effects.steps = Some((step, expiry.replace(key, step)));
    }

    /// Undoes the newest effects of a key.
    pub(super) fn roll_back(&mut self, key: &Bytes, effects: Effects) {
        for SlotChange { slot, previous, firing, .. } in effects.slots.into_iter().rev() {
            self.table.replace(slot, previous);
            if let Some(number) = firing {
                self.table.queue(slot, number);
                self.flights.insert(number, Flight { slot: Some(slot), has_outputs: false });
            }
        }
        if let Some((expiry, (_, previous))) = self.expiry.as_mut().zip(effects.steps) {
            expiry.replace(key, previous);
        }
    }

    /// Returns the slot of the timer that a message fires, unless the firing is stale.
    fn firing(&self, message: &Message) -> Option<Slot> {
        let Origin { source, number, .. } = message.origin;
        let is_own = message.hops == 0 && source == self.source;
        let slot = self.flights.get(is_own.then_some(&number)?)?.slot?;
        self.table.is_queued(slot, number).then_some(slot)
    }

    fn fire(&mut self, slot: Slot, message: &Message, sent: &[Sent]) -> SlotChange {
        let (Origin { source, number, .. }, has_outputs) = (message.origin, !sent.is_empty());
        self.flights.insert(number, Flight { slot: Some(slot), has_outputs });
        let entry = has_outputs.then(|| {
            let (key, sent) = (message.key.clone(), sent.iter().map(Into::into).collect());
            encode(&Entry::Fired { key, id: message.id.0, source, number, sent })
        });
        SlotChange { slot, entry, previous: self.table.replace(slot, None), firing: Some(number) }
    }

    fn wake_by(&mut self, at_ms: Option<u64>) {
        if let Some(at_ms) = at_ms.filter(|it| *it < self.wakeup_ms) {
            self.wakeup_ms = at_ms;
            self.earlier.notify_one();
        }
    }

    /// Returns the messages to queue now. Firings and expiries alternate, so that neither starves
    /// the other.
    fn take_due(&mut self, now_ms: u64) -> Vec<Message> {
        let mut due = Vec::new();
        while self.flights.len() < FLIGHTS_MAX {
            let number = self.last + 1;
            let next = if number.is_multiple_of(2) {
                self.next_firing(now_ms, number).or_else(|| self.next_expiry(now_ms, number))
            } else {
                self.next_expiry(now_ms, number).or_else(|| self.next_firing(now_ms, number))
            };
            let Some((slot, message)) = next else { break };
            self.flights.insert(number, Flight { slot, has_outputs: false });
            self.last = number;
            due.push(message);
        }
        due
    }

    fn next_firing(&mut self, now_ms: u64, number: u64) -> Option<(Option<Slot>, Message)> {
        let (slot, Timer { key, name, at_ms }) = self.table.queue_due(now_ms, number)?;
        let (id, origin) = (id::of_firing(slot, at_ms), self.origin(number));
        Some((Some(slot), Message { id, key, data: name, origin, hops: 0 }))
    }

    fn next_expiry(&mut self, now_ms: u64, number: u64) -> Option<(Option<Slot>, Message)> {
        let key = self.expiry.as_mut()?.take_expired(now_ms)?;
        let (id, origin) = (id::of_expiry(&key), self.origin(number));
        Some((None, Message { id, key, data: Bytes::new(), origin, hops: 0 }))
    }

    /// Returns the origin of the next self-addressed message, which carries the `settled`
    /// watermark.
    pub(super) fn next_origin(&self) -> Origin {
        self.origin(self.last + 1)
    }

    fn origin(&self, number: u64) -> Origin {
        let oldest = self.flights.first_key_value().map_or(number, |(oldest, _)| *oldest);
        Origin { source: self.source, number, settled: oldest - 1 }
    }

    /// Records and returns when the next message can be queued.
    fn plan_wakeup(&mut self) -> u64 {
        let next = [self.table.next_ms(), self.expiry.as_ref().and_then(Expiry::next_ms)];
        let next = next.into_iter().flatten().min().filter(|_| self.flights.len() < FLIGHTS_MAX);
        self.wakeup_ms = next.unwrap_or(u64::MAX);
        self.wakeup_ms
    }

    /// Records that a message and its outputs are finished. Returns the slot whose entry must be
    /// deleted before it is retired.
    fn finish(&mut self, number: u64) -> Option<Slot> {
        let Flight { slot, has_outputs } = self.flights.get(&number)?;
        let slot = (*slot)?;
        // A firing that is still queued has failed, and lives on as a dead letter.
        let has_failed = self.table.is_queued(slot, number);
        if has_failed {
            self.table.replace(slot, None);
        }
        (has_failed || *has_outputs).then_some(slot)
    }

    fn retire(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.flights.remove(number);
        }
    }

    fn take_old_steps(&mut self, now_ms: u64) -> BTreeSet<u64> {
        self.expiry.as_mut().map(|it| it.take_old_steps(now_ms)).unwrap_or_default()
    }
}

impl Effects {
    /// Returns the slots whose entries are written or deleted. Equal ones in one commit are written
    /// once.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter().map(|it| it.slot)
    }

    /// Returns the number of timers set, minus those ended.
    pub(super) fn added(&self) -> isize {
        let is_set = |it: &SlotChange| it.entry.is_some() && it.firing.is_none();
        self.slots
            .iter()
            .map(|it| isize::from(is_set(it)) - isize::from(it.previous.is_some()))
            .sum()
    }

    /// Returns the effects' share of a transaction, in bytes.
    pub(super) fn size(&self) -> usize {
        self.slots
            .iter()
            .map(|it| size_of::<Slot>() + it.entry.as_ref().map_or(0, Bytes::len))
            .sum()
    }

    /// Returns the writes of one commit for these effects, given oldest first: keys, each with its
    /// value or `None` to delete it.
    pub(super) fn changes<'a>(
        all: impl Iterator<Item = &'a Self>,
        store: &ProcessStore,
    ) -> Vec<(Bytes, Option<Bytes>)> {
        let (mut entries, mut step) = (BTreeMap::new(), None);
        for effects in all {
            entries.extend(effects.slots.iter().map(|it| (it.slot, &it.entry)));
            step = step.max(effects.steps.and_then(|(step, _)| step));
        }
        let step = step.map(|end_ms| Bytes::from(step_key(store, end_ms)));
        let entries =
            entries.into_iter().map(|(slot, it)| (slot_key(store, slot).into(), it.clone()));
        entries.chain(step.map(|key| (key.clone(), Some(key)))).collect()
    }
}

fn check(key: &[u8], changes: &TimerChanges) -> Result<(), Failure> {
    let why = if changes.len() > PER_MESSAGE_MAX {
        format!("it changes {} timers; the limit is {PER_MESSAGE_MAX}", changes.len())
    } else if let Some(name) = changes.keys().find(|it| !(1..=NAME_BYTES_MAX).contains(&it.len())) {
        format!("the name of a timer has {} bytes; it needs 1 to {NAME_BYTES_MAX}", name.len())
    } else if key.len() > KEY_BYTES_MAX && !changes.is_empty() {
        format!("its key has {} bytes; with timers it is at most {KEY_BYTES_MAX}", key.len())
    } else {
        return Ok(());
    };
    Err(Failure::refuse(why))
}
