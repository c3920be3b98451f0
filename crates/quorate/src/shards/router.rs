//! Finds the owner of a key's shard in a local copy of the shard map.

use std::{sync::Arc, time::Duration};

use quorate_client::{ErrorKind, Reason, internal::Successor};
use quorate_core::{Name, PartitionId};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Peer, Shard, ShardGuard, ShardId, definition::Definition, map::Map, table::Table};
use crate::{Client, Error, background::RETRY_AFTER};

const NO_SET: &str = "the set was deleted, or has not been created";

/// How long a copy that has left waits for a successor to appear, since its map can lag.
const SUCCESSOR_LAG_MAX: Duration = Duration::from_millis(500);

/// Where a key is served.
#[derive(Debug)]
pub enum Route {
    /// Served by this process. Keep the guard while you handle the request: a handoff waits for it.
    Local(ShardGuard),
    /// Served at the address that the owner passed to [`serve_at`](crate::ShardSet::serve_at). The
    /// map can lag, and names a dead owner until its session expires. So the receiver must route
    /// again, and the sender must be ready to retry.
    Remote(Arc<str>),
}

/// Maps keys to the owners of their shards, without a call to the cluster. Cheap to clone.
///
/// In a named set, a key is the name of a shard. If the set is deleted and created again, the router follows the new one, whatever
/// its count or kind.
#[derive(Debug, Clone)]
pub struct Router(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    set: Name,
    /// Confirms that a name is not in the set.
    client: quorate_client::Client,
    table: Arc<Table>,
    timeout: Duration,
    _map: AbortOnDropHandle<()>,
}

impl Router {
    /// Opens a router. `own` is this process's worker, if it serves the set.
    pub(super) async fn open(
        client: &Client,
        definition: &Definition,
        own: Option<Name>,
    ) -> Result<Self, Error> {
        let table = Arc::new(Table::new(definition));
        let map = Map::open(&client.raw, definition.clone(), own, table.clone()).await?;
        let _map = AbortOnDropHandle::new(client.background.follow(map.run()));
        let timeout = client.session_ttl + client.config().timeout;
        let set = definition.name.clone();
        Ok(Self(Arc::new(Shared { set, client: client.raw.clone(), table, timeout, _map })))
    }

    pub(super) fn table(&self) -> &Arc<Table> {
        &self.0.table
    }

    pub(super) fn set(&self) -> &Name {
        &self.0.set
    }

    /// Returns whether keys are the names of shards, and are not hashed.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.0.table.is_named()
    }

    /// Returns the shard of a key: its CRC-32, as in zlib, modulo the count. The hash never
    /// changes, but the count grows with a [resize](crate::ShardSet::resize).
    ///
    /// # Panics
    /// Panics for a router of [`Client::named_shards`], whose shards have no numbers.
    #[must_use]
    #[track_caller]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        number_of_key(self, key.as_ref()).expect("the shards of a named set have no numbers")
    }

    /// Returns where a key is served, or `None` if its shard has no owner, is moving, or pauses for a periodic save. In a named
    /// set, it is also `None` for a name that this router does not know, which may have just been added.
    #[must_use]
    pub fn try_route(&self, key: impl AsRef<[u8]>) -> Option<Route> {
        self.0.table.route(key.as_ref(), &[])
    }

    /// Returns the guard of a shard by its number or name, if this process serves it. Keep it while you work on the shard: a
    /// handoff waits for it.
    ///
    /// It also returns `None` while a shard with state pauses for a periodic save. [`Router::wait_for_guard`] waits for that.
    #[must_use]
    pub fn guard<'a>(&self, shard: impl Into<ShardId<'a>>) -> Option<ShardGuard> {
        self.0.table.guard(&shard.into(), &[])
    }

    /// Like [`Router::guard`], but waits while the shard pauses for a periodic save.
    pub async fn wait_for_guard<'a>(&self, shard: impl Into<ShardId<'a>>) -> Option<ShardGuard> {
        let id = shard.into();
        match self.0.table.guard(&id, &[]) {
            Some(guard) => Some(guard),
            None => guard_holding(self, &id, &self.0.table.held_guards.of_current_task()).await,
        }
    }

    /// Returns where a key is served. Waits while its shard has no owner, is moving, or pauses for a periodic save.
    ///
    /// A request that holds a guard should route further keys in the same task. It then does not wait for a handoff that
    /// waits for it.
    ///
    /// # Errors
    /// Fails with [`Error::NoOwner`] after the session TTL plus the client's timeout (15 s by
    /// default), or within a second if this copy has left and no other remains. Fails with
    /// [`Error::Stopped`] after the node was shut down.
    ///
    /// In a named set, it fails with [`Error::NoSuchShard`] once a linearizable read has confirmed that the name is not in the set.
    pub async fn route(&self, key: impl AsRef<[u8]>) -> Result<Route, Error> {
        let key = key.as_ref();
        match self.0.table.route(key, &[]) {
            Some(route) => Ok(route),
            None => self.wait_for_route(key, &self.0.table.held_guards.of_current_task()).await,
        }
    }

    /// Returns the owner of a key's shard, to send to it and to report whether that works. It may be this process. Waits
    /// while the shard has no owner or is moving.
    ///
    /// ```no_run
    /// # async fn send(address: &str, result: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(client: quorate::Client, shard: quorate::Shard) -> Result<(), quorate::Error> {
    /// let totals = client.shards("totals", 16).router().await?;
    ///
    /// let peer = totals.peer(shard.name()).await?;
    /// match send(peer.address(), "17 events").await {
    ///     Ok(()) => shard.report_up(&peer),
    ///     Err(error) => shard.report_broken(&peer, error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails like [`Router::route`].
    pub async fn peer(&self, key: impl AsRef<[u8]>) -> Result<Peer, Error> {
        let key = key.as_ref();
        match self.try_peer(key) {
            Some(peer) => Ok(peer),
            None => self.wait_for(key, || self.0.table.peer(key)).await,
        }
    }

    /// Like [`Router::peer`], but returns `None` instead of waiting.
    #[must_use]
    pub fn try_peer(&self, key: impl AsRef<[u8]>) -> Option<Peer> {
        self.0.table.peer(key.as_ref())
    }

    /// Waits until the map no longer routes `key` to `owner`, for at most `limit`. Returns whether it has
    /// changed. Call it when forwarding has failed, then route again in either case: an owner can
    /// recover without a change of the map.
    pub async fn wait_for_move(&self, key: impl AsRef<[u8]>, owner: &str, limit: Duration) -> bool {
        let table = &self.0.table;
        let key = key.as_ref();
        let moved = async {
            loop {
                let changed = table.changed();
                if !matches!(table.route(key, &[]), Some(Route::Remote(at)) if &*at == owner) {
                    return;
                }
                changed.await;
            }
        };
        timeout(limit, moved).await.is_ok()
    }

    async fn wait_for_route(&self, key: &[u8], held: &[Shard]) -> Result<Route, Error> {
        self.wait_for(key, || self.0.table.route(key, held)).await
    }

    /// Waits until `find` finds the owner of a key in the table.
    async fn wait_for<T>(&self, key: &[u8], find: impl Fn() -> Option<T>) -> Result<T, Error> {
        let began = Instant::now();
        tokio::select! {
            biased;
            found = timeout(self.0.timeout, self.wait_for_owner(key, find)) => {
                found.unwrap_or_else(|_| Err(self.no_owner(key, self.0.timeout, self.why_no_owner(key))))
            }
            cause = self.until_absent(key) => Err(Error::NoSuchShard {
                set: self.0.set.to_string(),
                name: String::from_utf8_lossy(key).into_owned(),
                cause,
            }),
            () = self.0.table.interrupted.notified() => {
                let cause = "a handoff on this worker is overdue, and may be waiting for this request";
                Err(self.no_owner(key, began.elapsed(), cause.to_owned()))
            }
        }
    }

    async fn wait_for_owner<T>(
        &self,
        key: &[u8],
        find: impl Fn() -> Option<T>,
    ) -> Result<T, Error> {
        let (table, began) = (&self.0.table, Instant::now());
        loop {
            let changed = table.changed();
            if let Some(found) = find() {
                return Ok(found);
            }
            if table.is_stopped() {
                return Err(Error::Stopped);
            }
            if !table.is_abandoned() {
                changed.await;
            } else if timeout(SUCCESSOR_LAG_MAX, changed).await.is_err() {
                return Err(self.no_owner(key, began.elapsed(), self.why_no_owner(key)));
            }
        }
    }

    /// Completes, with the cause, once it is certain that a named set lacks this name. The map alone does not prove that,
    /// since it may lag behind an add that has returned.
    async fn until_absent(&self, name: &[u8]) -> String {
        loop {
            let changed = self.0.table.changed();
            if !self.0.table.lacks(name) {
                changed.await;
            } else if let Some(cause) = Box::pin(self.why_absent(name)).await {
                return cause;
            } else {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Asks the cluster. Returns `None` if the set has the name, or the cluster does not respond.
    async fn why_absent(&self, name: &[u8]) -> Option<String> {
        let Shared { set, client, .. } = &*self.0;
        let Ok(name) = str::from_utf8(name) else { return Some("a name must be UTF-8".to_owned()) };
        let id = match PartitionId::named(set.clone(), name) {
            Ok(id) => id,
            Err(fault) => return Some(format!("a name {fault}")),
        };

        let restored = Successor::seen_by(client).map(|successor| successor.client(client));
        match restored.as_ref().unwrap_or(client).list_routes(Some(set)).of_partition(&id).await {
            Ok(routes) => {
                routes.value.is_empty().then(|| "it was removed, or has not been added".to_owned())
            }
            // Coordinators without named sets take no such id.
            Err(error) if error.reason() == Some(Reason::InvalidField) => Some(NO_SET.to_owned()),
            Err(error) => (error.kind() == ErrorKind::NotFound).then(|| NO_SET.to_owned()),
        }
    }

    fn why_no_owner(&self, key: &[u8]) -> String {
        let table = &self.0.table;
        let id = table.shard_of(key);
        if let Some(cause) = table.denial().or_else(|| table.load_problem(&id)) {
            return cause;
        }
        if table.is_abandoned() {
            return "the last worker has left the set".to_owned();
        }
        if let Some(problem) = table.problem() {
            return format!("the shard map is outdated: {problem}");
        }

        let explain = match id {
            ShardId::Number(_) if table.present().borrow().is_none() => return NO_SET.to_owned(),
            ShardId::Number(number) => format!("{}/{number}", self.0.set),
            ShardId::Name(name) => format!("'{}/{}'", self.0.set, name.replace('\'', r"'\''")),
        };
        format!(
            "its handoff is slow, no worker serves the set, it waits for resources, or a policy such as the restart grace holds it; \
             see `quorate partition explain {explain}`"
        )
    }

    fn no_owner(&self, key: &[u8], waited: Duration, cause: String) -> Error {
        let (shard, name) = match self.0.table.shard_of(key) {
            ShardId::Number(number) => (number, None),
            ShardId::Name(name) => (u32::MAX, Some(name.into_owned())),
        };
        Error::NoOwner { set: self.0.set.to_string(), shard, name, waited, cause }
    }
}

/// Like [`Router::shard_of`], but returns `None` where that panics.
#[must_use]
pub fn number_of_key(router: &Router, key: &[u8]) -> Option<u32> {
    router.0.table.number(key)
}

/// Like [`Router::route`], for a request that is no tokio task and has guards of the `held` shards.
///
/// # Errors
/// Fails like [`Router::route`].
pub async fn route_holding(router: &Router, key: &[u8], held: &[Shard]) -> Result<Route, Error> {
    router.wait_for_route(key, held).await
}

/// Like [`Router::wait_for_guard`], for a request that is no tokio task and has guards of the `held` shards.
pub async fn guard_holding(
    router: &Router,
    id: &ShardId<'_>,
    held: &[Shard],
) -> Option<ShardGuard> {
    let table = &router.0.table;
    loop {
        let changed = table.changed();
        let guard = table.guard(id, held);
        if guard.is_some() || !table.serves(id) {
            return guard;
        }
        changed.await;
    }
}
