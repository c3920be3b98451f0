//! The warm-ups that the host has yet to read, and their outcomes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::PartitionId;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};

use super::keys::Keys;

/// A shard that is about to move to this copy. Its owner keeps serving it until this is dropped, for at most the set's
/// warm-up time. This copy has no epoch yet: read what the shard needs, and catch up after its `Gained`.
#[derive(Debug)]
pub struct WarmUp {
    pub(super) keys: Keys,
    pub(super) token: TaskTrackerToken,
    /// Turns true at the grant. Closed if the move is cancelled.
    pub(super) granted: watch::Receiver<bool>,
    /// How long a move can take once this copy is ready.
    pub(super) patience: Duration,
}

impl WarmUp {
    /// Returns the same as [`Shard::name`](crate::Shard::name).
    #[must_use]
    pub fn name(&self) -> &str {
        self.keys.name()
    }

    /// Returns whether the shard is in a named set.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.keys.is_named()
    }

    /// Returns the shard's number.
    ///
    /// # Panics
    /// Panics in a named set, whose shards have no numbers.
    #[must_use]
    #[track_caller]
    pub fn number(&self) -> u32 {
        self.keys.number()
    }

    /// Lets the move go ahead, and waits for its outcome. False means that it was cancelled or is stuck: discard what was
    /// loaded.
    pub async fn ready(self) -> bool {
        let Self { token, mut granted, patience, .. } = self;
        drop(token);
        matches!(timeout(patience, granted.wait_for(|granted| *granted)).await, Ok(Ok(_)))
    }
}

/// The shards that are about to move to this copy. See [`Shards::warm_ups`](crate::Shards::warm_ups). Clones share the queue.
#[derive(Debug, Clone)]
pub struct WarmUps(Arc<Queue>);

#[derive(Debug)]
struct Queue {
    unread: Mutex<BTreeMap<PartitionId, WarmUp>>,
    changed: Notify,
    stop: CancellationToken,
}

impl WarmUps {
    pub(super) fn new(stop: CancellationToken) -> Self {
        Self(Arc::new(Queue { unread: Mutex::default(), changed: Notify::new(), stop }))
    }

    /// Waits for the next shard to prepare. Returns `None` once this copy is leaving the set. Cancel-safe.
    pub async fn next(&self) -> Option<WarmUp> {
        let next = async {
            loop {
                let changed = self.0.changed.notified();
                let first = self.0.unread.lock().pop_first();
                match first {
                    Some((_, warm_up)) if warm_up.is_pending() => return warm_up,
                    Some(_) => {}
                    None => changed.await,
                }
            }
        };
        self.0.stop.run_until_cancelled(next).await
    }

    pub(super) fn push(&self, id: &PartitionId, warm_up: WarmUp) {
        self.0.unread.lock().insert(id.clone(), warm_up);
        self.0.changed.notify_waiters();
    }

    /// Forgets a warm-up that has ended. Otherwise a host that reads none would keep one for every name that it ever had.
    pub(super) fn remove(&self, id: &PartitionId) {
        self.0.unread.lock().remove(id);
    }
}

impl WarmUp {
    fn is_pending(&self) -> bool {
        self.granted.has_changed().is_ok() && !*self.granted.borrow()
    }
}
