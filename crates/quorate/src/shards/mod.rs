//! Shards: groups of keys, each owned by one copy of a service at a time.
//!
//! Each shard is a partition of the registry, and each copy is a worker. A hashed set divides keys by their hash, and in a named
//! set each key is a shard. Only `keys` and `table` distinguish the two.
//!
//! ```text
//! cluster --owner: this copy's grants--> table <--map: remote owners----- cluster
//!              |                           |
//!   events, or load and save             router
//! ```

mod admission;
mod callbacks;
mod definition;
mod events;
pub(crate) mod external;
mod handoff;
mod held_guards;
mod job;
mod keys;
pub(crate) mod map;
pub(crate) mod metrics;
mod needs;
mod owner;
mod pace;
mod peer;
mod periodic;
pub(crate) mod refusal;
pub(crate) mod router;
pub(crate) mod served;
mod serving;
pub(crate) mod shard;
mod standby;
mod state;
pub(crate) mod stateful;
mod table;
mod task_gate;
mod traffic;
mod warm_up;

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use quorate_client::internal::resize;
use quorate_core::ShardSetOptions;
use quorate_platform::task::inherit;
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{
    callbacks::StateKeeper,
    definition::{CopyOptions, Definition, define},
    events::Events,
    owner::Owner,
    periodic::{PeriodicSaves, Schedule},
    served::ServedSet,
    shard::Inbox,
};
pub use self::{
    events::ShardEvent,
    keys::ShardId,
    peer::Peer,
    router::{Route, Router},
    shard::{Shard, ShardGuard},
    standby::Standby,
    stateful::{StatefulShardSet, StatefulShards},
    warm_up::{WarmUp, WarmUps},
};
use crate::{
    Client, Error, JobError,
    background::{LogLimit, RETRY_AFTER},
    pause,
    user_value::UserValue,
};

const HANDOFF_TIMEOUT: Duration = Duration::from_secs(10);
const SAVE_INTERVALS: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(24 * 3_600);

impl Client {
    /// Returns a handle for a set of `count` shards, 1 to 100,000. The first copy creates it, and it can later
    /// [grow](ShardSet::resize). Only a [resizable](ShardSet::resizable) copy or router may ask for a multiple of the
    /// present count; it uses the shards that the set has.
    /// Choose at least ten times the largest number of copies.
    pub fn shards(&self, name: &str, count: u32) -> ShardSet {
        self.set_handle(name, Some(count))
    }

    /// Returns a handle for a named set, whose shards are added and removed by name, with
    /// [`add_shards`](crate::store::RawClient::add_shards) and its like. The first copy creates it, without shards.
    ///
    /// Routers take a shard's name as the key. The owner of a removed shard saves and releases it, as in a handoff.
    pub fn named_shards(&self, name: &str) -> ShardSet {
        self.set_handle(name, None)
    }

    fn set_handle(&self, name: &str, count: Option<u32>) -> ShardSet {
        let (client, name) = (self.clone(), name.to_owned());
        ShardSet {
            client,
            name,
            count,
            handoff_timeout: HANDOFF_TIMEOUT,
            force_stop_after: None,
            load_timeout: None,
            saves: Some(Schedule::AfterChanges),
            copy: CopyOptions::default(),
            ownership: ShardSetOptions::default(),
            task: None,
            standbys: None,
            invalid_name: None,
        }
    }
}

/// A shard set that this process may serve or route to. See [`Client::shards`] and [`Client::named_shards`].
#[derive(Clone)]
#[must_use = "call serve_at or router"]
pub struct ShardSet {
    client: Client,
    name: String,
    /// `None` for a named set.
    count: Option<u32>,
    handoff_timeout: Duration,
    force_stop_after: Option<Duration>,
    load_timeout: Option<Duration>,
    saves: Option<Schedule>,
    copy: CopyOptions,
    ownership: ShardSetOptions,
    task: Option<job::Task>,
    standbys: Option<u32>,
    /// Why the first invalid name in an option was refused.
    invalid_name: Option<String>,
}

impl std::fmt::Debug for ShardSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut set = f.debug_struct("ShardSet");
        set.field("name", &self.name).field("count", &self.count).finish_non_exhaustive()
    }
}

impl ShardSet {
    /// Sets how long a moving shard waits for its requests, and then for its `save`, or for the host to read its `Leaving`. The
    /// second wait restarts whenever the host reads an event or finishes another shard. The default is 10 s.
    ///
    /// If a request or `save` takes longer, the shard is served again and moves later. A stop waits for them instead. Each
    /// `save` that succeeds too late doubles the time for that shard's next one, so a shard with slow saves still moves.
    pub fn handoff_timeout(self, timeout: Duration) -> Self {
        Self { handoff_timeout: timeout, ..self }
    }

    /// Limits how long a stop waits for requests, saves and the cluster. After this time, each remaining step gets one more
    /// [handoff timeout](ShardSet::handoff_timeout). Then the shard is released even if a request still runs, and state that is not
    /// saved is lost. By default, a stop waits for as long as a save can still succeed.
    pub fn force_stop_after(self, limit: Duration) -> Self {
        Self { force_stop_after: Some(limit), ..self }
    }

    /// Names this copy, so that it gets its shards back after a restart at another address. The default is the address.
    pub fn identity(mut self, identity: impl Into<String>) -> Self {
        self.copy.identity = Some(identity.into());
        self
    }

    /// Sets the most shards that this copy can own. Shards are balanced in proportion to it. The default is unlimited.
    pub fn capacity(mut self, shards: u32) -> Self {
        self.copy.capacity = Some(shards);
        self
    }

    /// Sets this copy's label `zone`.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.copy.zone = Some(zone.into());
        self
    }

    /// Declares that this copy follows a [resize](ShardSet::resize): it stores nothing under a shard's number, but by key or
    /// by [`Shard::lineage`], and leaves the hashing of keys to its router.
    pub fn resizable(mut self) -> Self {
        self.copy.is_resizable = true;
        self
    }

    /// Grows the running set to this handle's count, which must be a multiple of the present one, and waits until all
    /// shards are served. Each shard is saved as for a handoff, and its children are loaded. It is idempotent, cannot be
    /// undone, and goes on if this call is cancelled.
    ///
    /// # Errors
    /// Fails with [`Error::Call`] unless all running copies are [resizable](ShardSet::resizable), and with [`Error::Invalid`] for
    /// a named set.
    pub async fn resize(self) -> Result<(), Error> {
        let Definition { name: set, count, is_named, .. } = define(&self.name, self.count)?;
        if is_named {
            return Err(Error::Invalid(format!(
                "the named set {set} has no count; add shards by name"
            )));
        }
        let report = |progress: &str| tracing::info!(%set, progress, "resizing");
        Ok(resize(&self.client.raw, &set, count, report).await?)
    }

    /// Makes the shards of a copy that stops or expires wait this long for its return, unserved. Like the next two, it is
    /// an option of the whole set, of at most an hour. A starting copy applies it only if its value differs from
    /// the one that copies asked for last, so a restart keeps a change by an operator.
    pub fn restart_grace(mut self, grace: Duration) -> Self {
        self.ownership.restart_grace_ms = Some(millis(grace));
        self
    }

    /// Makes a planned move wait up to `timeout` for its target to prepare. See [`Shards::warm_ups`].
    pub fn warm_up(mut self, timeout: Duration) -> Self {
        self.ownership.warm_up_ms = Some(millis(timeout));
        self
    }

    /// Evicts a copy that takes longer than this to release a shard.
    pub fn release_deadline(mut self, deadline: Duration) -> Self {
        self.ownership.release_deadline_ms = Some(millis(deadline));
        self
    }

    /// Runs `task` for each shard while this copy serves it, on the runtime that calls `serve_at`.
    ///
    /// The task should return after [`Shard::leaving`]: the handoff waits for it, up to the handoff timeout. It is
    /// cancelled if the shard is lost. After an error or a panic it starts again a second later, and the shard is served meanwhile.
    /// The third within a minute raises an alert, and the shard moves if tasks work on other copies.
    pub fn with_task<Task>(mut self, task: impl Fn(Shard) -> Task + Send + Sync + 'static) -> Self
    where
        Task: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        self.task = Some(Arc::new(move |(shard, _)| task(shard).boxed()));
        self
    }

    /// Creates the set unless it exists, and takes this copy's share of it. Routers elsewhere get
    /// `address`, which also identifies this copy across restarts unless it has an identity.
    ///
    /// After a crash, it waits until the previous run's session has expired, unless a file lock on this
    /// machine proves that run dead. On an embedded node, it also waits for a quorum.
    ///
    /// # Errors
    /// Fails with [`Error::Invalid`] if the set is of the other kind or has an unrelated count, an option is invalid, or another
    /// live process serves it at this address, or with [`Error::Call`].
    pub async fn serve_at(self, address: impl ToString) -> Result<Shards, Error> {
        self.start(address.to_string(), None).await
    }

    /// Boxed, so that the owner's loop is compiled in this crate and not with every edit of the host's.
    #[inline(never)]
    fn start(
        self,
        address: String,
        state: Option<Arc<StateKeeper>>,
    ) -> BoxFuture<'static, Result<Shards, Error>> {
        Box::pin(async move {
            let mut log = LogLimit::default();
            loop {
                match self.serve(&address, state.clone()).await {
                    Err(error) if self.client.should_retry_startup(&error, &mut log) => {
                        sleep(RETRY_AFTER).await
                    }
                    served => return served,
                }
            }
        })
    }

    async fn serve(&self, address: &str, state: Option<Arc<StateKeeper>>) -> Result<Shards, Error> {
        let background = &self.client.background;
        if background.closing.is_cancelled() {
            return Err(Error::Stopped);
        }
        if matches!(self.saves, Some(Schedule::Every(interval)) if !SAVE_INTERVALS.contains(&interval))
        {
            return Err(Error::Invalid(
                "save_every must be between a millisecond and a day".to_owned(),
            ));
        }
        let wanted = define(&self.name, self.count)?;
        let ((worker, _), definition, options) =
            external::enroll(self, address, self.standbys).await?;
        let pause_key = served::pause_key(&definition.name);
        if background.node.get().is_some() {
            pause::resume(&self.client, &pause_key).await?;
        }
        let is_paused = pause::follow(&self.client, &pause_key).await?;
        let router = Router::open(&self.client, &definition, Some(worker.clone())).await?;
        let (events, stop) = (Arc::<Events>::default(), background.closing.child_token());
        let warm_ups = WarmUps::new(stop.clone());
        if state.is_some() {
            events.unsubscribe();
        }
        let (remarks, remarked) = mpsc::unbounded_channel();
        let served = ServedSet {
            definition: definition.clone(),
            worker: worker.clone(),
            events: state.is_none().then(|| events.clone()),
            table: router.table().clone(),
            timeout: self.handoff_timeout.saturating_mul(2).saturating_add(self.client.session_ttl),
        };
        let periodic_saves =
            state.clone().zip(self.saves).map(|(keeper, schedule)| PeriodicSaves {
                keeper,
                table: router.table().clone(),
                schedule,
                overdue_after: self.handoff_timeout,
            });
        let owner = Owner {
            state,
            periodic_saves,
            job: self.task.clone().map(|task| Arc::new(UserValue::new(task))),
            lock: background.run_lock(&format!("shards-{}", self.name)),
            inbox: Inbox {
                loads: Default::default(),
                peers: Default::default(),
                held_guards: router.table().held_guards.clone(),
                remarks,
            },
            is_paused,
            metrics: background.shard_metrics.of(&self.name),
            options,
            warms_up: self.ownership.warm_up_ms.is_some(),
            warm_ups: warm_ups.clone(),
            client: self.client.clone(),
            host: self.client.host(),
            wanted,
            copy: self.copy.clone(),
            address: address.to_owned(),
            worker,
            handoff_timeout: self.handoff_timeout,
            force_stop_after: self.force_stop_after,
            load_timeout: self.load_timeout,
            table: router.table().clone(),
            events: events.clone(),
            stop: stop.clone(),
            _running: background.shard_owners.token(),
        };
        let (registered, registration) = oneshot::channel();
        let task = background
            .owners
            .spawn_on(inherit(owner.run(definition, registered, remarked)), &background.runtime);
        let (unsubscribe, stop_on_drop) = (Unsubscribe(events), stop.clone().drop_guard());
        registration.await.map_err(|_| Error::Stopped)??;
        background.served.lock().insert(self.name.clone(), served);
        Ok(Shards {
            router,
            events: Arc::new(unsubscribe),
            warm_ups,
            // An error means that the node was shut down, which ends the ownership too.
            task: task.map(drop).boxed().shared(),
            stop,
            _stop_on_drop: Arc::new(stop_on_drop),
        })
    }

    /// Returns a router for a program that owns no shards, such as a gateway. The set need not
    /// exist yet.
    ///
    /// # Errors
    /// Fails with [`Error::Invalid`] if the set is of the other kind or has an unrelated count, or with [`Error::Call`].
    pub async fn router(self) -> Result<Router, Error> {
        let expected = external::find_set(&self).await?;
        let expected = expected.map_or_else(|| define(&self.name, self.count), Ok)?;
        Router::open(&self.client, &expected, None).await
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// This copy's share of a shard set. Cheap to clone. Dropping the last clone hands the shards off in the background.
///
/// ```no_run
/// # async fn example(client: quorate::Client) -> Result<(), quorate::Error> {
/// let shards = client.shards("carts", 64).serve_at("10.0.0.7:8080").await?;
/// let for_handler = shards.clone();
/// tokio::spawn(async move { for_handler.router().route("cart/17").await.map(drop) });
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "dropping it gives the shards up"]
pub struct Shards {
    router: Router,
    events: Arc<Unsubscribe>,
    warm_ups: WarmUps,
    task: Shared<BoxFuture<'static, ()>>,
    stop: CancellationToken,
    _stop_on_drop: Arc<DropGuard>,
}

/// Keeps unread events from delaying a handoff once nobody can read them.
#[derive(Debug)]
struct Unsubscribe(Arc<Events>);

impl Drop for Unsubscribe {
    fn drop(&mut self) {
        self.0.unsubscribe();
    }
}

impl Shards {
    /// Returns a router that yields [`Route::Local`] for this copy's shards. It may outlive this
    /// handle.
    #[must_use]
    pub fn router(&self) -> Router {
        self.router.clone()
    }

    /// Returns the shards that this copy currently serves, sorted by number or name.
    #[must_use]
    pub fn owned(&self) -> Vec<Shard> {
        self.router.table().local()
    }

    /// Returns whether a deploy may count on this copy. It is false once the copy stops, while it is cut off from the cluster,
    /// while its hashed set is deleted, and while its set was [replaced](Error::SetReplaced). [`Client::is_ready`] includes it.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.router.table().is_ready() && !self.stop.is_cancelled()
    }

    /// Waits for the next change of ownership. Returns `None` once this copy has left the set.
    /// Cancel-safe. Clones share the events, so each goes to one of them.
    ///
    /// Reading events is optional. Once you have called this, every shard's handoff waits for you to
    /// read and drop its `Leaving`. Requests can reach a shard before you read its `Gained`.
    pub async fn next(&mut self) -> Option<ShardEvent> {
        self.events.0.next().await
    }

    /// Like [`Shards::next`], but also reports that this copy can no longer serve its set.
    ///
    /// # Errors
    /// Fails once with [`Error::SetReplaced`] if the set was deleted and created again, with a count or kind that does not fit.
    pub async fn try_next(&mut self) -> Result<Option<ShardEvent>, Error> {
        tokio::select! {
            biased;
            event = self.events.0.next() => Ok(event),
            error = self.replaced() => Err(error),
        }
    }

    async fn replaced(&self) -> Error {
        let cause = self.events.0.replaced().await;
        Error::SetReplaced { set: self.router.set().to_string(), cause }
    }

    /// Returns the queue of shards that are about to move here. It stays empty without [`ShardSet::warm_up`].
    #[must_use]
    pub fn warm_ups(&self) -> WarmUps {
        self.warm_ups.clone()
    }

    /// Starts to leave the set: [`Shards::next`] returns `Leaving` for each shard, then None.
    /// [`Client::close`] and `Node::shutdown` do this too.
    pub fn stop(&self) {
        self.events.0.expect_reader();
        self.stop.cancel();
    }

    /// Leaves the set without further events, also for its clones. Returns when the shards are released, so drop your own
    /// guards first.
    pub async fn leave(self) {
        self.stop.cancel();
        self.events.0.unsubscribe();
        self.task.await;
    }
}
