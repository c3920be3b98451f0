//! The ownership changes that the host has yet to read.
//!
//! Invariants: the host receives the end of an epoch if and only if it has read the epoch's
//! `Gained`, and before the `Gained` of the same shard's next epoch. So at most two events per
//! shard are unread, however slow the host is.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use quorate_core::Epoch;
use tokio::sync::Notify;

use super::{Shard, ShardGuard};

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

/// One ownership period of a shard: its number and epoch.
type OwnershipId = (u32, Epoch);

fn ownership_id(shard: &Shard) -> OwnershipId {
    (shard.number(), shard.epoch())
}

/// The queue of unread shard events, coalesced per ownership period.
#[derive(Debug, Default)]
pub(super) struct Events {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    unread: BTreeMap<OwnershipId, ShardEvent>,
    /// The current ownership periods whose `Gained` the host has read.
    announced: BTreeSet<OwnershipId>,
    is_finished: bool,
}

impl Events {
    pub(super) async fn next(&self) -> Option<ShardEvent> {
        loop {
            {
                let mut queue = self.queue.lock();
                if let Some((ownership_id, event)) = queue.unread.pop_first() {
                    if matches!(event, ShardEvent::Gained(_)) {
                        queue.announced.insert(ownership_id);
                    }
                    return Some(event);
                }
                if queue.is_finished {
                    return None;
                }
            }
            self.changed.notified().await;
        }
    }

    pub(super) fn gained(&self, shard: &Shard) {
        self.change(|queue| {
            drop(queue.unread.insert(ownership_id(shard), ShardEvent::Gained(shard.clone())))
        });
    }

    pub(super) fn leaving(&self, shard: &Shard) {
        self.change(|queue| queue.replace(shard, Some(ShardEvent::Leaving(shard.guard()))));
    }

    /// Ends an ownership period. `last` is its final event, or `None` if the handoff completed.
    pub(super) fn ended(&self, shard: &Shard, last: Option<ShardEvent>) {
        self.change(|queue| {
            queue.replace(shard, last);
            queue.announced.remove(&ownership_id(shard));
        });
    }

    /// Marks the end of the events.
    pub(super) fn finish(&self) {
        self.change(|queue| queue.is_finished = true);
    }

    /// Discards all events, because the host no longer reads them.
    pub(super) fn unsubscribe(&self) {
        *self.queue.lock() = Queue::default();
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut self.queue.lock());
        self.changed.notify_one();
    }
}

impl Queue {
    /// Replaces the unread event of an ownership period. If the host never read its `Gained`, it
    /// gets nothing.
    fn replace(&mut self, shard: &Shard, event: Option<ShardEvent>) {
        let ownership_id = ownership_id(shard);
        self.unread.remove(&ownership_id);
        self.unread.extend(
            event.filter(|_| self.announced.contains(&ownership_id)).map(|it| (ownership_id, it)),
        );
    }
}
