//! Finds the owner of a key's shard in a local copy of the shard map.

use std::{sync::Arc, time::Duration};

use quorate_core::Name;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Shard, ShardGuard,
    definition::{Definition, hash},
    map::Map,
    table::Table,
};
use crate::{Client, Error};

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
#[derive(Debug, Clone)]
pub struct Router(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    definition: Definition,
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
        let (definition, table) =
            (definition.clone(), Arc::new(Table::new(definition.initial_count)));
        let map = Map::open(&client.raw, definition.clone(), own, table.clone()).await?;
        let _map = AbortOnDropHandle::new(client.background.follow(map.run()));
        let timeout = client.session_ttl + client.config().timeout;
        Ok(Self(Arc::new(Shared { definition, table, timeout, _map })))
    }

    pub(super) fn table(&self) -> &Arc<Table> {
        &self.0.table
    }

    /// Returns the shard of a key: its CRC-32, as in zlib, modulo the count. The hash never
    /// changes, but the count grows with a [resize](crate::ShardSet::resize).
    #[must_use]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        self.0.table.number(hash(key.as_ref()))
    }

    /// Returns where a key is served, or `None` if its shard has no owner, is moving, or pauses for a periodic save.
    #[must_use]
    pub fn try_route(&self, key: impl AsRef<[u8]>) -> Option<Route> {
        self.0.table.route(hash(key.as_ref()), &[])
    }

    /// Returns the guard of a shard by its number, if this process serves it. Keep it while you work on the shard: a
    /// handoff waits for it.
    ///
    /// It also returns `None` while a shard with state pauses for a periodic save. [`Router::wait_for_guard`] waits for that.
    #[must_use]
    pub fn guard(&self, number: u32) -> Option<ShardGuard> {
        self.0.table.guard(number, &[])
    }

    /// Like [`Router::guard`], but waits while the shard pauses for a periodic save.
    pub async fn wait_for_guard(&self, number: u32) -> Option<ShardGuard> {
        match self.guard(number) {
            Some(guard) => Some(guard),
            None => guard_holding(self, number, &self.0.table.held_by_current_task()).await,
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
    pub async fn route(&self, key: impl AsRef<[u8]>) -> Result<Route, Error> {
        let hash = hash(key.as_ref());
        match self.0.table.route(hash, &[]) {
            Some(route) => Ok(route),
            None => self.wait_for_route(hash, &self.0.table.held_by_current_task()).await,
        }
    }

    /// Waits until the map no longer routes `key` to `owner`, for at most `limit`. Returns whether it has
    /// changed. Call it when forwarding has failed, then route again in either case: an owner can
    /// recover without a change of the map.
    pub async fn wait_for_move(&self, key: impl AsRef<[u8]>, owner: &str, limit: Duration) -> bool {
        let (table, hash) = (&self.0.table, hash(key.as_ref()));
        let moved = async {
            loop {
                let changed = table.changed();
                if !matches!(table.route(hash, &[]), Some(Route::Remote(at)) if &*at == owner) {
                    return;
                }
                changed.await;
            }
        };
        timeout(limit, moved).await.is_ok()
    }

    async fn wait_for_route(&self, hash: u32, held: &[Shard]) -> Result<Route, Error> {
        let began = Instant::now();
        tokio::select! {
            biased;
            found = timeout(self.0.timeout, self.wait_for_owner(hash, held)) => {
                found.unwrap_or_else(|_| Err(self.no_owner(hash, self.0.timeout)))
            }
            () = self.0.table.interrupted.notified() => Err(Error::NoOwner {
                set: self.0.definition.name.to_string(),
                shard: self.0.table.number(hash),
                waited: began.elapsed(),
                cause: "a handoff on this worker is overdue, and may be waiting for this request".to_owned(),
            }),
        }
    }

    async fn wait_for_owner(&self, hash: u32, held: &[Shard]) -> Result<Route, Error> {
        let (table, began) = (&self.0.table, Instant::now());
        loop {
            let changed = table.changed();
            if let Some(route) = table.route(hash, held) {
                return Ok(route);
            }
            if table.is_stopped() {
                return Err(Error::Stopped);
            }
            if !table.is_abandoned() {
                changed.await;
            } else if timeout(SUCCESSOR_LAG_MAX, changed).await.is_err() {
                return Err(self.no_owner(hash, began.elapsed()));
            }
        }
    }

    fn no_owner(&self, hash: u32, waited: Duration) -> Error {
        let shard = self.0.table.number(hash);
        let set = self.0.definition.name.to_string();
        let own = self.0.table.denial().or_else(|| self.0.table.load_problem(shard));
        let cause = match (own, self.0.table.problem()) {
            (Some(cause), _) => cause,
            _ if self.0.table.is_abandoned() => "the last worker has left the set".to_owned(),
            (_, Some(problem)) => format!("the shard map is outdated: {problem}"),
            _ => {
                format!(
                    "its handoff is slow, no worker serves the set, or a policy such as the restart grace holds the shard; \
                     see `quorate partition explain {set}/{shard}`"
                )
            }
        };
        Error::NoOwner { set, shard, waited, cause }
    }
}

/// Like [`Router::route`], for a request that is no tokio task and has guards of the `held` shards.
///
/// # Errors
/// Fails like [`Router::route`].
pub async fn route_holding(router: &Router, key: &[u8], held: &[Shard]) -> Result<Route, Error> {
    router.wait_for_route(hash(key), held).await
}

/// Like [`Router::wait_for_guard`], for a request that is no tokio task and has guards of the `held` shards.
pub async fn guard_holding(router: &Router, number: u32, held: &[Shard]) -> Option<ShardGuard> {
    let table = &router.0.table;
    loop {
        let changed = table.changed();
        let guard = table.guard(number, held);
        if guard.is_some() || !table.serves(number) {
            return guard;
        }
        changed.await;
    }
}
