//! Shards with state in memory, which the library loads and saves through the host's functions.
//!
//! Invariant: every state that a request could reach is either saved after its last request, or
//! reported as lost.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use futures::{FutureExt as _, TryFutureExt as _};

use super::{
    Router, Shard, ShardGuard, ShardSet, Shards, Standby,
    callbacks::{Callbacks, StateKeeper},
    periodic::Schedule,
    state::AnyState,
};
use crate::{
    Error, JobError,
    host::{Host, Probe},
};

/// A shard set whose shards each have a state `S`. See [`ShardSet::with_state`].
#[must_use = "call serve_at"]
pub struct StatefulShardSet<S> {
    set: ShardSet,
    callbacks: Callbacks,
    /// Measures how busy the callbacks keep the host. `None` uses its event loop.
    pacer: Option<Host>,
    /// Whether `preload` takes a number.
    needs_numbers: bool,
    state: PhantomData<fn() -> S>,
}

/// This copy's share of a [`StatefulShardSet`]. Cheap to clone. Dropping the last clone saves and hands off the shards in the
/// background, where failures are only logged.
#[must_use = "dropping it gives the shards up"]
pub struct StatefulShards<S> {
    shards: Shards,
    keeper: Arc<StateKeeper>,
    state: PhantomData<fn() -> S>,
}

impl ShardSet {
    /// Gives each shard a state in memory. Both functions run on the runtime that calls `serve_at`,
    /// concurrently across shards. They are retried after an error or a panic and can be cancelled, so
    /// they must be idempotent. After three failures, `load` gives the shard back, and `save` cancels or postpones the
    /// move. The state also survives an outage of the coordinators. It is dropped on a thread for blocking work.
    ///
    /// `load` runs after the grant, and requests wait for it. Its second argument is the result of
    /// [`StatefulShardSet::warm_up`] or [`StatefulShardSet::standbys`], if any. `save` runs after the shard's last request and before
    /// its release.
    ///
    /// `save` also runs while a shard is served, if a request or its task may have changed it, so it must leave the state usable.
    /// That happens every 10 s, or after 100 times the duration of the last save if that is longer, up to 5 minutes. The shard's
    /// requests and its task pause meanwhile. See [`StatefulShardSet::save_every`] and
    /// [`StatefulShardSet::without_periodic_saves`].
    pub fn with_state<S, Load, Save>(
        self,
        load: impl Fn(Shard, Option<S>) -> Load + Send + Sync + 'static,
        save: impl Fn(Shard, Arc<S>) -> Save + Send + Sync + 'static,
    ) -> StatefulShardSet<S>
    where
        S: Send + Sync + 'static,
        Load: Future<Output = Result<S, JobError>> + Send + 'static,
        Save: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let callbacks = Callbacks {
            load: Arc::new(move |(shard, preloaded)| {
                load(shard, preloaded.and_then(AnyState::into_inner)).map_ok(AnyState::new).boxed()
            }),
            save: Arc::new(move |(shard, state)| save(shard, state.shared()).boxed()),
            preload: None,
            follow: None,
            clone: None,
        };
        StatefulShardSet {
            set: self,
            callbacks,
            pacer: None,
            needs_numbers: false,
            state: PhantomData,
        }
    }
}

/// Limits the concurrency of a set's callbacks by how promptly `probe` completes.
pub fn paced_by<S>(set: StatefulShardSet<S>, probe: Probe) -> StatefulShardSet<S> {
    StatefulShardSet { pacer: Some(Host(probe)), ..set }
}

impl<S: Send + Sync + 'static> StatefulShardSet<S> {
    /// Makes a planned move wait up to `timeout` for `preload`, which gets the shard's number. The
    /// previous owner still serves the shard meanwhile, so `load` must bring the result up to date. An error cancels
    /// a move that was optional. A named set needs [`StatefulShardSet::warm_up_by_name`] instead.
    pub fn warm_up<Preload>(
        mut self,
        timeout: Duration,
        preload: impl Fn(u32) -> Preload + Send + Sync + 'static,
    ) -> Self
    where
        Preload: Future<Output = Result<S, JobError>> + Send + 'static,
    {
        self.callbacks.preload =
            Some(Arc::new(move |keys| preload(keys.number()).map_ok(AnyState::new).boxed()));
        Self { set: self.set.warm_up(timeout), needs_numbers: true, ..self }
    }

    /// Like [`StatefulShardSet::warm_up`], for a `preload` that gets the shard's [name](Shard::name).
    pub fn warm_up_by_name<Preload>(
        mut self,
        timeout: Duration,
        preload: impl Fn(String) -> Preload + Send + Sync + 'static,
    ) -> Self
    where
        Preload: Future<Output = Result<S, JobError>> + Send + 'static,
    {
        self.callbacks.preload = Some(Arc::new(move |keys| {
            preload(keys.name().to_owned()).map_ok(AnyState::new).boxed()
        }));
        Self { set: self.set.warm_up(timeout), needs_numbers: false, ..self }
    }

    /// Gives each shard `count` standbys, 0 to 4, and lets this copy be one. The count is an option of the whole set, and is
    /// applied like the [restart grace](ShardSet::restart_grace).
    ///
    /// `follow` runs for each shard that this copy stands by for. It builds the state, keeps it current, calls
    /// [`Standby::set_ready`], and returns the state after [`Standby::ended`]. One that returns earlier counts as ready. On a
    /// promotion `load` gets that state, and must apply what it still lacks. After an error, the standby is replaced.
    pub fn standbys<Follow>(
        mut self,
        count: u32,
        follow: impl Fn(Standby) -> Follow + Send + Sync + 'static,
    ) -> Self
    where
        Follow: Future<Output = Result<S, JobError>> + Send + 'static,
    {
        self.callbacks.follow =
            Some(Arc::new(move |standby| follow(standby).map_ok(AnyState::new).boxed()));
        self.set.standbys = Some(count);
        self
    }

    /// Gives each attempt of `load` a clone of what the standby or the warm-up has built. Otherwise the first attempt gets
    /// the value itself, and takes it along if it fails. Put a large state into an `Arc`.
    pub fn clone_preloaded(mut self) -> Self
    where
        S: Clone,
    {
        self.callbacks.clone = Some(|state| AnyState::new(S::clone(&state.shared())));
        self
    }

    /// Cancels a `load` that takes longer than this, and gives its shard back. The time restarts whenever a load that began
    /// at about the same time finishes, so loads may wait for each other. By default there is no limit.
    pub fn load_timeout(mut self, timeout: Duration) -> Self {
        self.set.load_timeout = Some(timeout);
        self
    }

    /// Calls `save` at this interval while a shard is served, whether or not it has changed, instead of the default periodic saves.
    ///
    /// Requests and the task continue during such a save, so `save` must take a consistent snapshot, and leave the state usable. A save
    /// that fails is retried and raises an alert, and the shard stays served. Two saves of one shard never run concurrently.
    pub fn save_every(mut self, interval: Duration) -> Self {
        self.set.saves = Some(Schedule::Every(interval));
        self
    }

    /// Calls `save` only when a shard moves or its copy stops. A crash then loses every change since `load`, so this is for a
    /// cache, or for state whose changes are stored in another way.
    pub fn without_periodic_saves(mut self) -> Self {
        self.set.saves = None;
        self
    }

    /// Like [`ShardSet::with_task`], with the shard's state. The task starts after `load`, and ends before the handoff's
    /// `save`. Default periodic saves run while it waits in [`Shard::leaving`].
    pub fn with_task<Task>(
        mut self,
        task: impl Fn(Shard, Arc<S>) -> Task + Send + Sync + 'static,
    ) -> Self
    where
        Task: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        self.set.task = Some(Arc::new(move |(shard, state)| {
            task(shard, state.expect("a shard of this set has a state").shared()).boxed()
        }));
        self
    }

    /// Takes this copy's share of the set, like [`ShardSet::serve_at`].
    ///
    /// # Errors
    /// Fails like [`ShardSet::serve_at`].
    pub async fn serve_at(self, address: impl ToString) -> Result<StatefulShards<S>, Error> {
        let Self { set, callbacks, pacer, needs_numbers, state } = self;
        if needs_numbers && set.count.is_none() {
            let message = format!(
                "the shards of the named set {} have no numbers; use `warm_up_by_name`",
                set.name
            );
            return Err(Error::Invalid(message));
        }
        let pacer = pacer.unwrap_or_else(|| set.client.host());
        let keeper = Arc::new(StateKeeper::new(&set, callbacks, pacer));
        let shards = set.start(address.to_string(), Some(keeper.clone())).await?;
        Ok(StatefulShards { shards, keeper, state })
    }
}

impl<S: 'static> StatefulShards<S> {
    /// Returns a router that yields [`Route::Local`](crate::Route::Local) for this copy's loaded shards.
    #[must_use]
    pub fn router(&self) -> Router {
        self.shards.router()
    }

    /// Returns the state of a routed shard. Requests for one shard can run concurrently.
    ///
    /// # Panics
    /// Panics if the guard is from another set.
    #[must_use]
    pub fn state<'a>(&self, shard: &'a ShardGuard) -> &'a S {
        let is_ours = shard.partition().id().network.as_str() == self.keeper.set;
        state_of(shard).filter(|_| is_ours).expect("the guard must come from this set's router")
    }

    /// Returns the loaded shards that this copy currently serves, sorted by number or name.
    #[must_use]
    pub fn owned(&self) -> Vec<Shard> {
        self.shards.owned()
    }

    /// Returns whether a deploy may count on this copy. It is false until its first shards are loaded, or the cluster says that
    /// it is owed none. It is also false while it is cut off from the cluster, while it cannot load any, and while its tasks fail and those of other copies do not.
    /// So it is while its hashed set is deleted, or its set was [replaced](Error::SetReplaced).
    /// [`Client::is_ready`](crate::Client::is_ready) includes it.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shards.is_ready()
    }

    /// Waits until shards have ended without being saved, and returns [`Error::StateLost`]. It returns
    /// each loss once. It returns [`Error::SetReplaced`] once if this copy cannot serve a set that was created again. Cancel-safe.
    pub async fn lost(&self) -> Error {
        loop {
            let has_losses = self.keeper.has_losses.notified();
            if let Some(error) = self.keeper.take_losses() {
                return error;
            }
            tokio::select! {
                biased;
                () = has_losses => {}
                error = self.shards.replaced() => return error,
            }
        }
    }

    /// Saves and releases all shards, and leaves the set. The router keeps working. After
    /// `Node::shutdown` or [`Client::close`](crate::Client::close), it only returns their result.
    ///
    /// It waits for every request, so drop your own guards first. It also waits out slow saves, failing saves and outages, unless
    /// the cluster refuses a save for good or gives the shard to another copy. See [`ShardSet::force_stop_after`].
    ///
    /// # Errors
    /// Fails with [`Error::StateLost`] if any shard was not saved, now or earlier, unless
    /// [`StatefulShards::lost`] has returned that loss.
    pub async fn stop(&self) -> Result<(), Error> {
        self.shards.stop();
        self.shards.events.0.finished.cancelled().await;
        self.keeper.losses().map_or(Ok(()), Err)
    }
}

/// Returns the state of a routed shard, if it has one of this type.
#[must_use]
pub fn state_of<S: 'static>(shard: &ShardGuard) -> Option<&S> {
    shard.state.as_ref()?.get()
}

impl<S> Clone for StatefulShards<S> {
    fn clone(&self) -> Self {
        Self { shards: self.shards.clone(), keeper: self.keeper.clone(), state: PhantomData }
    }
}

impl<S> fmt::Debug for StatefulShardSet<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StatefulShardSet").field(&self.set).finish()
    }
}

impl<S> fmt::Debug for StatefulShards<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StatefulShards").field(&self.shards).finish()
    }
}
