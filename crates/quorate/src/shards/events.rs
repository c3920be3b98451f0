//! The ownership changes that the host has yet to read.
//!
//! Invariants: a host that reads events gets `Gained`, then `Leaving`, for every shard that is handed
//! off. The end of an epoch comes before the `Gained` of the same shard's next one. Of the epochs that
//! are lost before their `Gained` is read, only a shard's latest with requests is kept. So the queue is
//! bounded, however slow the host is.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorate_core::{Epoch, PartitionId};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{Shard, ShardGuard};

/// How long after `Shards::stop` a host may ask for its first event.
const FIRST_READ_MAX: Duration = Duration::from_secs(1);

/// A change of ownership. See [`Shards::next`](crate::Shards::next).
#[derive(Debug)]
pub enum ShardEvent {
    /// This copy owns the shard.
    Gained(Shard),
    /// The shard is moving. Its routed requests have finished, and fenced writes still succeed: save its
    /// state, then drop the guard to release it.
    Leaving(ShardGuard),
    /// Ownership ended without a handoff, or during one: discard the shard's state.
    Lost(Shard),
}

/// One ownership period of a shard: its id and epoch.
type OwnershipId = (PartitionId, Epoch);

fn ownership_id(shard: &Shard) -> OwnershipId {
    (shard.partition().id().clone(), shard.epoch())
}

/// The queue of unread shard events, coalesced per ownership period.
#[derive(Debug, Default)]
pub(super) struct Events {
    queue: Mutex<Queue>,
    changed: Notify,
    /// Notified when the host reads an event.
    pub(super) read: Notify,
    /// Cancelled once this copy has left the set.
    pub(super) finished: CancellationToken,
    /// Cancelled when the host first asks for an event.
    subscribed: CancellationToken,
    unsubscribed: CancellationToken,
    /// Why this copy cannot serve the set that has replaced its own, until the host has read that.
    pub(super) replacement: watch::Sender<Option<String>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Invariant: no period is empty.
    unread: BTreeMap<OwnershipId, Period>,
    expects_reader: bool,
    /// The shards whose `Leaving` the host has read, and may not have dropped.
    saving: Vec<Shard>,
}

/// The unread events of one ownership period.
#[derive(Debug, Default)]
struct Period {
    gained: Option<Shard>,
    last: Option<ShardEvent>,
}

impl Events {
    pub(super) async fn next(&self) -> Option<ShardEvent> {
        self.subscribed.cancel();
        loop {
            let is_finished = self.finished.is_cancelled();
            let event = self.queue.lock().pop();
            if event.is_some() || is_finished {
                self.read.notify_one();
                // Notifications merge, so a clone may be waiting although more events are queued.
                self.changed.notify_one();
                return event;
            }
            self.finished.run_until_cancelled(self.changed.notified()).await;
        }
    }

    /// Waits until the set was replaced by one that this copy cannot serve, and returns the cause once. Cancel-safe.
    pub(super) async fn replaced(&self) -> String {
        loop {
            // Cannot fail: `self` has the sender.
            drop(self.replacement.subscribe().wait_for(Option::is_some).await);
            if let Some(cause) = self.replacement.send_replace(None) {
                return cause;
            }
        }
    }

    /// Returns whether the host has ever asked for an event.
    pub(super) fn has_reader(&self) -> bool {
        self.subscribed.is_cancelled()
    }

    /// Returns whether the host has read a `Leaving`, and not dropped it.
    pub(super) fn is_saving(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.saving.retain(|shard| shard.is_guarded() && shard.partition().may_act());
        !queue.saving.is_empty()
    }

    /// Makes handoffs wait briefly for a host that has not asked for an event yet.
    pub(super) fn expect_reader(&self) {
        self.queue.lock().expects_reader = true;
    }

    pub(super) fn gained(&self, shard: &Shard) {
        self.change(|queue| queue.period(shard).gained = Some(shard.clone()));
    }

    /// Queues `Leaving`, unless the host does not read events.
    pub(super) async fn leaving(&self, shard: &Shard) {
        if self.queue.lock().expects_reader {
            let reader = timeout(FIRST_READ_MAX, self.subscribed.cancelled());
            self.unsubscribed.run_until_cancelled(reader).await;
        }
        self.change(|queue| {
            if self.has_reader() {
                queue.period(shard).last = Some(ShardEvent::Leaving(shard.guard(None)));
            } else {
                queue.unread.remove(&ownership_id(shard));
            }
        });
    }

    /// Ends an ownership period whose handoff did not complete.
    pub(super) fn lost(&self, shard: &Shard) {
        self.change(|queue| {
            let id = ownership_id(shard);
            let gained = queue.unread.remove(&id).and_then(|it| it.gained);
            if gained.is_some() {
                if !(self.has_reader() && shard.was_routed()) {
                    return;
                }
                let earlier = queue.unread.range(..&id).rev().take_while(|(key, _)| key.0 == id.0);
                let unseen = earlier.filter(|(_, period)| period.gained.is_some());
                for key in unseen.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                    queue.unread.remove(&key);
                }
            }
            queue.unread.insert(id, Period { gained, last: Some(ShardEvent::Lost(shard.clone())) });
        });
    }

    /// Discards all events, now and later, because the host no longer reads them.
    pub(super) fn unsubscribe(&self) {
        self.unsubscribed.cancel();
        self.queue.lock().unread.clear();
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.queue.lock();
        if !self.unsubscribed.is_cancelled() {
            change(&mut queue);
            self.changed.notify_one();
        }
    }
}

impl Queue {
    fn period(&mut self, shard: &Shard) -> &mut Period {
        self.unread.entry(ownership_id(shard)).or_default()
    }

    fn pop(&mut self) -> Option<ShardEvent> {
        let mut first = self.unread.first_entry()?;
        let period = first.get_mut();
        let event = period.gained.take().map(ShardEvent::Gained).or_else(|| period.last.take());
        if period.last.is_none() {
            first.remove();
        }
        if let Some(ShardEvent::Leaving(guard)) = &event {
            self.saving.push(Shard::clone(guard));
        }
        event
    }
}
