//! The ownership changes that the host has yet to read.
//!
//! Invariants: the host hears of the end of an epoch exactly if it has read its `Gained`, and before the
//! `Gained` of the same shard's next epoch. So at most two events per shard are unread, however slow the
//! host is.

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

/// One ownership of one shard.
type Tenure = (u32, Epoch);

fn tenure(shard: &Shard) -> Tenure {
    (shard.number(), shard.epoch())
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Events {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    unread: BTreeMap<Tenure, ShardEvent>,
    /// The tenures that have not ended and whose `Gained` the host has read.
    announced: BTreeSet<Tenure>,
    is_finished: bool,
}

impl Events {
    pub(super) async fn next(&self) -> Option<ShardEvent> {
        loop {
            {
                let mut queue = self.queue.lock();
                if let Some((tenure, event)) = queue.unread.pop_first() {
                    if matches!(event, ShardEvent::Gained(_)) {
                        queue.announced.insert(tenure);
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
            drop(queue.unread.insert(tenure(shard), ShardEvent::Gained(shard.clone())))
        });
    }

    pub(super) fn leaving(&self, shard: &Shard) {
        self.change(|queue| queue.replace(shard, Some(ShardEvent::Leaving(shard.guard()))));
    }

    /// The tenure is over, with a last event unless the handoff completed.
    pub(super) fn ended(&self, shard: &Shard, last: Option<ShardEvent>) {
        self.change(|queue| {
            queue.replace(shard, last);
            queue.announced.remove(&tenure(shard));
        });
    }

    /// No more events follow.
    pub(super) fn finish(&self) {
        self.change(|queue| queue.is_finished = true);
    }

    /// Nobody reads events any more.
    pub(super) fn unsubscribe(&self) {
        *self.queue.lock() = Queue::default();
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut self.queue.lock());
        self.changed.notify_one();
    }
}

impl Queue {
    /// Replaces the unread event of a tenure. If the host never read its `Gained`, it gets nothing.
    fn replace(&mut self, shard: &Shard, event: Option<ShardEvent>) {
        let tenure = tenure(shard);
        self.unread.remove(&tenure);
        self.unread
            .extend(event.filter(|_| self.announced.contains(&tenure)).map(|it| (tenure, it)));
    }
}
