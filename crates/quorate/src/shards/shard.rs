//! One shard in one epoch of its ownership.

use std::{
    any::Any,
    fmt::Display,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use quorate_client::{
    Call, Client, Error, FoundRecord, IntoKey, IntoRange, OwnedPartition, TransactionBuilder,
    internal::{Loads, fenced_transaction, get_direct, owner_read_revision},
    transaction::Commit,
};
use quorate_core::Epoch;
use tokio::sync::{mpsc, watch};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::standby::Keys;

/// The host's state of a shard.
pub(super) type AnyState = Arc<dyn Any + Send + Sync>;

/// A shard that this process owns, or owned, in one epoch. Cheap to clone. Holding one does not delay
/// a handoff; a [`ShardGuard`] does.
#[derive(Clone)]
pub struct Shard(Arc<State>);

struct State {
    keys: Keys,
    partition: OwnedPartition,
    client: Client,
    guards: TaskTracker,
    was_routed: AtomicBool,
    is_leaving: watch::Sender<bool>,
    is_given_back: AtomicBool,
    inbox: Inbox,
}

/// Where shards send what the host says about them.
#[derive(Debug, Clone)]
pub(super) struct Inbox {
    pub(super) loads: Loads,
    /// Emptied without waiting for the cluster.
    pub(super) remarks: mpsc::UnboundedSender<(OwnedPartition, Remark)>,
}

/// What the host says about a shard that it owns.
#[derive(Debug)]
pub(super) enum Remark {
    /// It cannot serve it, because of this error.
    GiveBack(String),
    /// The standby at this address has fallen behind.
    Lagging(String),
}

/// Keeps a shard from being handed off until it is dropped, for at most the handoff timeout.
#[derive(Debug)]
pub struct ShardGuard {
    shard: Shard,
    pub(super) state: Option<AnyState>,
    _token: TaskTrackerToken,
}

impl Shard {
    pub(super) fn new(keys: Keys, partition: OwnedPartition, client: Client, inbox: Inbox) -> Self {
        let guards = TaskTracker::new();
        // Closing a tracker only lets its wait end; it still hands out tokens.
        guards.close();
        Self(Arc::new(State {
            keys,
            partition,
            client,
            guards,
            was_routed: false.into(),
            is_leaving: watch::Sender::new(false),
            is_given_back: false.into(),
            inbox,
        }))
    }

    /// Returns the shard's number, from 0 to the count minus 1.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.0.keys.number
    }

    /// Returns whether a key is in this shard. That does not change within an epoch.
    #[must_use]
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.0.keys.contains(key.as_ref())
    }

    /// Returns the names of this shard and of those that it was [split](crate::ShardSet::resize) from, newest first, such
    /// as `["5-of-8", "1"]`. Before any resize, that is its number alone.
    ///
    /// Save state under the first name. Load it from the first that has any, and keep the keys that the shard
    /// [contains](Shard::contains).
    #[must_use]
    pub fn lineage(&self) -> Vec<String> {
        self.0.keys.lineage()
    }

    /// Reports that the ready standby at this address has fallen behind. It starts again, and is not preferred in a
    /// failover until it is ready. The report is sent in the background.
    pub fn report_lagging(&self, standby: impl ToString) {
        self.say(Remark::Lagging(standby.to_string()));
    }

    fn say(&self, remark: Remark) {
        // A copy that has left owns nothing.
        drop(self.0.inbox.remarks.send((self.0.partition.clone(), remark)));
    }

    pub(super) fn count(&self) -> u32 {
        self.0.keys.count()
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

    /// Returns whether the shard's handoff has begun, or its ownership has ended. It turns false again if a failed save
    /// cancels the move.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        *self.0.is_leaving.borrow() || !self.is_owned()
    }

    /// Waits until [`Shard::is_leaving`] is true. Work that holds a [`ShardGuard`] should then finish: fenced writes
    /// succeed until it has. Cancel-safe.
    pub async fn leaving(&self) {
        let mut is_leaving = self.0.is_leaving.subscribe();
        tokio::select! {
            biased;
            _ = is_leaving.wait_for(|it| *it) => {}
            () = self.ended() => {}
        }
    }

    /// Gives up a shard that this copy cannot serve. It is handed off as usual, and tried on another copy. The registry
    /// shows it as failed, with this error.
    pub fn give_back(&self, error: impl Display) {
        if !self.0.is_given_back.swap(true, Ordering::Relaxed) {
            self.say(Remark::GiveBack(error.to_string()));
        }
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
        self.0.inbox.loads.set(&self.0.partition, load);
    }

    pub(super) fn set_leaving(&self, is_leaving: bool) {
        self.0.is_leaving.send_replace(is_leaving);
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
