//! One shard in one epoch of its ownership.

use std::{
    any::Any,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{
    Call, Client, Error, FoundRecord, IntoKey, IntoRange, OwnedPartition, TransactionBuilder,
    internal::{fenced_transaction, get_direct, owner_read_revision},
    transaction::Commit,
};
use quorate_core::Epoch;
use tokio::sync::Notify;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

/// The host's state of a shard.
pub(super) type AnyState = Arc<dyn Any + Send + Sync>;

/// A shard that this process owns, or owned, in one epoch. Cheap to clone. Holding one does not delay
/// a handoff; a [`ShardGuard`] does.
#[derive(Clone)]
pub struct Shard(Arc<State>);

struct State {
    number: u32,
    partition: OwnedPartition,
    client: Client,
    guards: TaskTracker,
    was_routed: AtomicBool,
    load: Mutex<Option<f64>>,
    /// Notified of the first reported load.
    has_load: Arc<Notify>,
}

/// Keeps a shard from being handed off until it is dropped, for at most the handoff timeout.
#[derive(Debug)]
pub struct ShardGuard {
    shard: Shard,
    pub(super) state: Option<AnyState>,
    _token: TaskTrackerToken,
}

impl Shard {
    pub(super) fn new(
        number: u32,
        partition: OwnedPartition,
        client: Client,
        has_load: Arc<Notify>,
    ) -> Self {
        let guards = TaskTracker::new();
        // Closing a tracker only lets its wait end; it still hands out tokens.
        guards.close();
        Self(Arc::new(State {
            number,
            partition,
            client,
            guards,
            was_routed: false.into(),
            load: Mutex::default(),
            has_load,
        }))
    }

    /// Returns the shard's number, from 0 to the count minus 1.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.0.number
    }

    /// Returns the fencing token of this ownership: every later owner of the shard has a higher
    /// one. Pass it to an external system that rejects lower ones.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.0.partition.epoch()
    }

    /// Returns whether this process still owns the shard. It turns false before another process is
    /// granted the shard, even if this one is paused or cut off. Once false, it stays false.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        self.0.partition.may_act()
    }

    /// Waits until [`Shard::is_owned`] is false.
    pub async fn ended(&self) {
        self.0.partition.ended().await;
    }

    /// Reads an entry, without a quorum if possible. The read is linearizable, provided that the key is
    /// only ever written through this shard, on any copy.
    ///
    /// It needs a quorum once the ownership has ended, while a write through this shard is in flight,
    /// and from a write with an unknown outcome until a later one succeeds.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or rejects the read.
    pub async fn get(&self, key: impl IntoKey) -> Result<Option<FoundRecord>, Error> {
        let (State { client, partition, .. }, key) = (&*self.0, key.into_key());
        let Some(revision) = owner_read_revision(partition) else {
            return Ok(client.get(key).await?.value);
        };
        match get_direct(client, &key, revision) {
            Some(found) => Ok(found),
            None => Ok(client.get(key).at_least(revision).await?.value),
        }
    }

    /// Starts a fenced transaction: once this epoch has ended, it fails with `STALE_EPOCH` and changes
    /// nothing.
    pub fn transaction(&self) -> TransactionBuilder {
        fenced_transaction(&self.0.client, &self.0.partition)
    }

    /// Writes an entry, fenced by this epoch. See [`Shard::transaction`].
    pub fn put(&self, key: impl IntoKey, value: impl Into<Bytes>) -> Call<Commit> {
        self.transaction().put(key, value).commit()
    }

    /// Deletes entries, fenced by this epoch. See [`Shard::transaction`].
    pub fn delete(&self, keys: impl IntoRange) -> Call<Commit> {
        self.transaction().delete(keys).commit()
    }

    /// Reports the shard's load to the balancer, from 0 (idle) to 1 (fully busy); other values are
    /// clamped. The latest value is sent once a second. Without reports, all shards count as equal.
    pub fn report_load(&self, load: f64) {
        if !load.is_nan() && self.0.load.lock().replace(load.clamp(0.0, 1.0)).is_none() {
            self.0.has_load.notify_one();
        }
    }

    /// Returns the reported load, in parts per million.
    #[expect(clippy::cast_possible_truncation, reason = "the load is between 0 and 1")]
    pub(super) fn load_ppm(&self) -> Option<u64> {
        self.0.load.lock().map(|load| (load * 1e6) as u64)
    }

    pub(super) fn partition(&self) -> &OwnedPartition {
        &self.0.partition
    }

    pub(super) fn guard(&self, state: Option<AnyState>) -> ShardGuard {
        ShardGuard { shard: self.clone(), state, _token: self.0.guards.token() }
    }

    /// Returns the guard of a routed request.
    pub(super) fn admit(&self, state: Option<AnyState>) -> ShardGuard {
        self.0.was_routed.store(true, Ordering::Relaxed);
        self.guard(state)
    }

    /// Returns whether a request has reached the shard, so that the host may have state for it.
    pub(super) fn was_routed(&self) -> bool {
        self.0.was_routed.load(Ordering::Relaxed)
    }

    /// Waits until all guards of the shard are dropped.
    pub(super) async fn unguarded(&self) {
        self.0.guards.wait().await;
    }
}

impl std::fmt::Debug for Shard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shard = f.debug_struct("Shard");
        shard.field("number", &self.number()).field("epoch", &self.epoch()).finish_non_exhaustive()
    }
}

impl Deref for ShardGuard {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}
