//! One shard in one epoch of its ownership.
//!
//! An epoch survives a suspension, but a handle that has reported its end keeps doing so. So `load`, each `save` and each
//! period of serving have their own.

use std::{
    fmt::Display,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use quorate_client::{
    Call, Client, Error, FoundRecord, IntoKey, IntoRange, IntoValue, OwnedPartition,
    TransactionBuilder,
    internal::{Loads, Peers, fenced_transaction, get_direct, has_ended, owner_read_revision},
    keys::transaction::Commit,
};
use quorate_core::{ConnectionObservation, Epoch, TransactionReply, internal::lease::Units};
use tokio::{
    sync::{mpsc, watch},
    task,
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{
    Peer,
    held_guards::{HeldGuards, Holder},
    keys::Keys,
    state::AnyState,
    task_gate::TaskGate,
    traffic::{Entrant, Traffic},
};

/// A shard that this process owns, or owned, in one epoch. Cheap to clone. Holding one does not delay
/// a handoff; a [`ShardGuard`] does.
#[derive(Clone)]
pub struct Shard(Arc<Handle>);

struct Handle {
    state: Arc<State>,
    has_ended: watch::Sender<bool>,
    user: User,
}

/// Who got a handle.
#[derive(Clone, Copy, PartialEq, Eq)]
enum User {
    /// The shard's state may depend on it.
    Load,
    /// A save may ask it to rest.
    Task,
    Other,
}

struct State {
    keys: Keys,
    partition: OwnedPartition,
    client: Client,
    guards: TaskTracker,
    traffic: Arc<Traffic>,
    task_gate: TaskGate,
    save_lock: Arc<tokio::sync::Mutex<()>>,
    /// The epoch in which the shard's state was loaded. It is earlier if the state has outlived a session.
    loaded_in: Epoch,
    was_routed: AtomicBool,
    is_leaving: watch::Sender<bool>,
    is_given_back: AtomicBool,
    inbox: Inbox,
}

/// Where shards send what the host says about them.
#[derive(Debug, Clone)]
pub(super) struct Inbox {
    pub(super) loads: Loads,
    pub(super) peers: Peers,
    pub(super) held_guards: Arc<HeldGuards>,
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
    /// Its task keeps failing with this error.
    TaskFailed(String),
    /// Its periodic saves keep failing with this error.
    PeriodicSaveFailed(String),
    /// Its save has failed in a way that no retry can change.
    SaveRefused,
    /// Its save has succeeded after the handoff gave it up.
    SavedLate,
    /// Its state has taken a suspension for the end of the ownership.
    Closed,
}

/// Keeps a shard from being handed off until it is dropped. See [`ShardSet::handoff_timeout`](crate::ShardSet::handoff_timeout).
#[derive(Debug)]
pub struct ShardGuard {
    shard: Shard,
    pub(super) state: Option<AnyState>,
    holder: Option<Holder>,
    /// Set for a request.
    request: Option<TaskTrackerToken>,
    _token: TaskTrackerToken,
}

impl Shard {
    pub(super) fn new(keys: Keys, partition: OwnedPartition, client: Client, inbox: Inbox) -> Self {
        let guards = TaskTracker::new();
        // Closing a tracker only lets its wait end; it still hands out tokens.
        guards.close();
        let loaded_in = partition.epoch();
        Self::of(State {
            keys,
            partition,
            client,
            guards,
            traffic: Arc::default(),
            task_gate: TaskGate::default(),
            save_lock: Arc::default(),
            loaded_in,
            was_routed: false.into(),
            is_leaving: watch::Sender::new(false),
            is_given_back: false.into(),
            inbox,
        })
    }

    /// Returns the first handle of a later epoch, in which the shard's state continues. The requests and the save of this epoch
    /// still delay its handoff.
    pub(super) fn continued(&self, partition: OwnedPartition) -> Self {
        let old = &*self.0.state;
        Self::of(State {
            keys: old.keys.clone(),
            partition,
            client: old.client.clone(),
            guards: old.guards.clone(),
            traffic: old.traffic.clone(),
            task_gate: old.task_gate.clone(),
            save_lock: old.save_lock.clone(),
            loaded_in: old.loaded_in,
            was_routed: self.was_routed().into(),
            is_leaving: watch::Sender::new(*old.is_leaving.borrow()),
            is_given_back: false.into(),
            inbox: old.inbox.clone(),
        })
    }

    fn of(state: State) -> Self {
        Self(Arc::new(Handle {
            state: Arc::new(state),
            has_ended: watch::Sender::new(false),
            user: User::Load,
        }))
    }

    /// Returns whether somebody else has a clone of this handle.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Returns another handle of the same epoch.
    pub(super) fn new_handle(&self) -> Self {
        let state = self.0.state.clone();
        Self(Arc::new(Handle { state, has_ended: watch::Sender::new(false), user: User::Other }))
    }

    /// Returns a handle for the shard's task, which ends together with this one.
    pub(super) fn handle_for_task(&self) -> Self {
        let state = self.0.state.clone();
        Self(Arc::new(Handle { state, has_ended: self.0.has_ended.clone(), user: User::Task }))
    }

    /// Makes this handle report that the shard is not owned, for good.
    pub(super) fn end_handle(&self) {
        let is_news = !self.0.has_ended.send_replace(true);
        if is_news && self.0.user == User::Load && !has_ended(self.partition()) {
            self.say(Remark::Closed);
        }
    }

    pub(super) fn has_reported_end(&self) -> bool {
        *self.0.has_ended.borrow()
    }

    /// Returns the shard's name within its set, such as `acme`. In a hashed set, that is its number.
    #[must_use]
    pub fn name(&self) -> &str {
        self.keys().name()
    }

    /// Returns whether the shard is in a [named set](crate::Client::named_shards).
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.keys().is_named()
    }

    /// Returns the shard's number, from 0 to the count minus 1.
    ///
    /// # Panics
    /// Panics in a named set, whose shards have no numbers. [`Shard::lineage`] works in both kinds of set.
    #[must_use]
    #[track_caller]
    pub fn number(&self) -> u32 {
        self.keys().number()
    }

    /// Returns whether a key is in this shard. That does not change within an epoch. A named shard contains only its name.
    #[must_use]
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.0.state.keys.contains(key.as_ref())
    }

    /// Returns the names of this shard and of those that it was [split](crate::ShardSet::resize) from, newest first, such
    /// as `["5-of-8", "1"]`. Before any resize, that is its number alone. In a named set, it is the shard's name, with `%`
    /// and `/` escaped, so that it is one segment of a key or a path.
    ///
    /// Save state under the first name. Load it from the first that has any, and keep the keys that the shard
    /// [contains](Shard::contains).
    #[must_use]
    pub fn lineage(&self) -> Vec<String> {
        self.0.state.keys.lineage()
    }

    /// Reports that the ready standby at this address has fallen behind. It starts again, and is not preferred in a
    /// failover until it is ready. The report is sent in the background.
    pub fn report_lagging(&self, standby: impl ToString) {
        self.say(Remark::Lagging(standby.to_string()));
    }

    pub(super) fn say(&self, remark: Remark) {
        // A copy that has left owns nothing.
        drop(self.0.state.inbox.remarks.send((self.0.state.partition.clone(), remark)));
    }

    pub(super) fn keys(&self) -> &Keys {
        &self.0.state.keys
    }

    /// Returns the epoch of this ownership: every later owner of the shard has a higher
    /// one. Pass its [`token`](Epoch::token) to an external system that rejects lower ones.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.0.state.partition.epoch()
    }

    /// Returns the names of the shard's units of a resource, such as `["0"]` for `gpu`. They come from the set's
    /// [pool](crate::ShardSet::pool) or from [this copy](crate::ShardSet::units), and do not change within an epoch. Use them only
    /// while the shard [is owned](Shard::is_owned).
    ///
    /// It is empty if the shard does not need the resource, or the resource is only an amount.
    #[must_use]
    pub fn units(&self, resource: &str) -> &[String] {
        self.partition().units(resource)
    }

    /// Returns the shard's [units](Shard::units) of all resources.
    #[must_use]
    pub fn all_units(&self) -> &Units {
        self.partition().all_units()
    }

    /// Returns whether this process still owns the shard. It turns false before another process is
    /// granted the shard, even if this one is paused or cut off. Once false, it stays false.
    ///
    /// After a suspension, requests and tasks get new handles. If the handle that `load` got has reported the end, or the state
    /// holds it and the epoch has changed, the state is saved and loaded again.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        if !self.partition().may_act() {
            self.end_handle();
        }
        !self.has_reported_end()
    }

    /// Waits until [`Shard::is_owned`] is false.
    pub async fn ended(&self) {
        let mut has_ended = self.0.has_ended.subscribe();
        tokio::select! {
            biased;
            _ = has_ended.wait_for(|it| *it) => {}
            () = self.partition().ended() => self.end_handle(),
        }
    }

    /// Returns whether the shard's handoff has begun, or its ownership has ended. It turns false again if the move is
    /// cancelled.
    ///
    /// For the shard's task, it is also true while a default periodic save waits for the task. The task then starts again after
    /// the save.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_handing_off() || (self.0.user == User::Task && self.task_gate().tells_to_return())
    }

    pub(super) fn is_handing_off(&self) -> bool {
        *self.0.state.is_leaving.borrow() || !self.is_owned()
    }

    /// Waits until the shard's handoff has begun, or its ownership has ended. Work that holds a [`ShardGuard`] should then
    /// finish: fenced writes succeed until it has. Cancel-safe.
    ///
    /// Default periodic saves run while the shard's task waits here, and hold it until they end. If one holds it up for more than
    /// a second, this completes, and the task starts again after the save.
    pub async fn leaving(&self) {
        let mut is_leaving = self.0.state.is_leaving.subscribe();
        tokio::select! {
            biased;
            _ = is_leaving.wait_for(|it| *it) => {}
            () = self.ended() => {}
            () = self.task_gate().rest(), if self.0.user == User::Task => {}
        }
    }

    /// Gives up a shard that this copy cannot serve. It is handed off as usual, and tried on another copy. The registry
    /// shows it as failed, with this error. State that cannot be saved within the handoff timeout is lost.
    pub fn give_back(&self, error: impl Display) {
        if !self.0.state.is_given_back.swap(true, Ordering::Relaxed) {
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
        let (State { client, partition, .. }, key) = (&*self.0.state, key.into_key());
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
        fenced_transaction(&self.0.state.client, &self.0.state.partition)
    }

    /// Writes an entry, fenced by this epoch. See [`Shard::transaction`].
    pub fn put(&self, key: impl IntoKey, value: impl IntoValue) -> Call<Commit, TransactionReply> {
        self.transaction().put(key, value).commit()
    }

    /// Deletes entries, fenced by this epoch. See [`Shard::transaction`].
    pub fn delete(&self, keys: impl IntoRange) -> Call<Commit, TransactionReply> {
        self.transaction().delete(keys).commit()
    }

    /// Reports the shard's load to the balancer, in any unit that the whole set uses, such as requests per second. It is
    /// clamped to the range from 0 to 10¹³, and NaN is ignored. The latest value is sent once a second. Without reports, all
    /// shards count as equal.
    pub fn report_load(&self, load: f64) {
        self.0.state.inbox.loads.set(&self.0.state.partition, load);
    }

    /// Reports that this copy has reached a peer. The cluster skips the report unless the two shards or their sets are
    /// [connected](crate::store::RawClient::connect_shards).
    ///
    /// Call this or [`Shard::report_broken`] after every attempt. They do not wait: the latest outcome for each peer is sent
    /// within a second, and the cluster writes only changes. See [`Router::peer`](crate::Router::peer) for an example.
    pub fn report_up(&self, peer: &Peer) {
        self.report_peer(peer, ConnectionObservation::Up);
    }

    /// Reports that this copy cannot reach a peer, which breaks the link between the two workers for all their shards. So do not
    /// report an error with which the peer has responded.
    pub fn report_broken(&self, peer: &Peer, error: impl Display) {
        self.report_peer(peer, ConnectionObservation::Broken(error.to_string()));
    }

    fn report_peer(&self, peer: &Peer, seen: ConnectionObservation) {
        if self.partition().may_act() {
            self.0.state.inbox.peers.set(peer.partition(), peer.epoch().token(), seen);
        }
    }

    /// Returns whether both handles are of the same shard and epoch.
    pub(crate) fn is_same_ownership(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0.state, &other.0.state)
    }

    pub(super) fn set_leaving(&self, is_leaving: bool) {
        self.0.state.is_leaving.send_replace(is_leaving);
    }

    pub(super) fn partition(&self) -> &OwnedPartition {
        &self.0.state.partition
    }

    pub(super) fn guard(&self, state: Option<AnyState>) -> ShardGuard {
        let _token = self.0.state.guards.token();
        ShardGuard { shard: self.clone(), state, holder: None, request: None, _token }
    }

    /// Returns the guard of a routed request, or `None` if that must wait for a save.
    pub(super) fn admit(&self, state: Option<AnyState>, entrant: Entrant) -> Option<ShardGuard> {
        let request = self.traffic().enter(entrant)?;
        self.0.state.was_routed.store(true, Ordering::Relaxed);
        let mut guard = self.guard(state);
        guard.request = Some(request);
        Some(guard)
    }

    pub(super) fn traffic(&self) -> &Traffic {
        &self.0.state.traffic
    }

    pub(super) fn task_gate(&self) -> &TaskGate {
        &self.0.state.task_gate
    }

    /// Returns a number that all handles of this shard and epoch share, and no other shard has while one of them lives.
    pub(super) fn ownership_key(&self) -> usize {
        Arc::as_ptr(&self.0.state).addr()
    }

    pub(super) fn is_guarded(&self) -> bool {
        !self.0.state.guards.is_empty()
    }

    /// Held while the host's `save` runs.
    pub(super) fn save_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.0.state.save_lock
    }

    /// Returns whether a request has reached the shard, so that the host may have state for it.
    pub(super) fn was_routed(&self) -> bool {
        self.0.state.was_routed.load(Ordering::Relaxed)
    }

    /// Waits until all guards of the shard are dropped.
    pub(super) async fn unguarded(&self) {
        self.0.state.guards.wait().await;
    }
}

impl std::fmt::Debug for Shard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shard = f.debug_struct("Shard");
        match self.is_named() {
            true => shard.field("name", &self.name()),
            false => shard.field("number", &self.number()),
        };
        shard.field("epoch", &self.epoch()).finish_non_exhaustive()
    }
}

/// Returns another guard of a shard, for work that may outlive the caller's guard.
#[must_use]
pub fn guard_of(shard: &Shard) -> ShardGuard {
    shard.guard(None)
}

/// Returns the epoch in which a shard's state was loaded.
#[must_use]
pub fn loaded_in(shard: &Shard) -> Epoch {
    shard.0.state.loaded_in
}

/// Waits until a shard's lease has run out or its epoch has ended. Unlike [`Shard::ended`], it does not end the handle.
pub async fn lease_ends(shard: &Shard) {
    shard.partition().ended().await;
}

/// Waits until no save holds the shard's task, if this is its handle. For a task that is no future of this crate.
pub async fn task_released(shard: &Shard) {
    if shard.0.user == User::Task {
        shard.task_gate().released().await;
    }
}

impl ShardGuard {
    pub(super) fn held_by_current_task(mut self) -> Self {
        let holder = *self.holder.insert(task::try_id());
        self.shard.0.state.inbox.held_guards.add(holder, &self.shard);
        self
    }
}

impl Drop for ShardGuard {
    fn drop(&mut self) {
        if let Some(holder) = self.holder {
            self.shard.0.state.inbox.held_guards.remove(holder, &self.shard);
        }
    }
}

impl Deref for ShardGuard {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}
