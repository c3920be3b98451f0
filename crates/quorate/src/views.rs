//! Who serves a partition, who holds an allocation, and who is at the ends of a connection.
//!
//! [`Client::follow_routes`], [`Client::follow_grants`] and [`Client::follow_paths`] keep a view current in memory.
//! [`RawClient::list_routes`](crate::store::RawClient::list_routes) and its like read one at the present or a past revision.
//!
//! ```no_run
//! # async fn example(client: quorate::Client) -> Result<(), quorate::Error> {
//! let mut routes = client.follow_routes("carts").await?;
//! loop {
//!     println!("{:?}", routes.of_key("cart/17"));
//!     routes.changed().await?;
//! }
//! # }
//! ```

use std::{collections::BTreeMap, sync::Arc};

use quorate_client::internal::{LiveMirror, view_filter};
pub use quorate_client::streams::views::{
    Endpoint, Grant, ListGrants, ListPaths, ListRoutes, Path, PathId, Route, RouteState,
};
use quorate_core::{Key, Name, RecordValue, Revision, internal::view::shard_of_key};
use tokio::sync::watch;

use crate::{Client, Error};

/// The rows of a view, kept current in memory until the last clone is dropped. The changes of one revision appear
/// together. While the cluster is unreachable, the last rows stay and [`LiveTable::problem`] says so.
#[derive(Debug, Clone)]
pub struct LiveTable<T>(watch::Receiver<Contents<T>>);

#[derive(Debug)]
struct Contents<T> {
    rows: BTreeMap<String, Arc<T>>,
    revision: Revision,
    problem: Option<String>,
}

impl Client {
    /// Follows the routes of a network, which need not exist yet. `None` selects all that the caller may read.
    ///
    /// # Errors
    /// Fails if the name is invalid, or the cluster is unavailable or denies access.
    pub async fn follow_routes<'a>(
        &self,
        network: impl Into<Option<&'a str>>,
    ) -> Result<LiveTable<Route>, Error> {
        open(self, network.into()).await
    }

    /// Follows the allocations of a pool, which need not exist yet. `None` selects all that the caller may read.
    ///
    /// # Errors
    /// Fails like [`Client::follow_routes`].
    pub async fn follow_grants<'a>(
        &self,
        pool: impl Into<Option<&'a str>>,
    ) -> Result<LiveTable<Grant>, Error> {
        open(self, pool.into()).await
    }

    /// Follows the connections that begin or end in a shard set or network, which need not exist yet. `None` selects all that
    /// the caller may read. Two connected sets have one for each pair of their shards.
    ///
    /// # Errors
    /// Fails like [`Client::follow_routes`].
    pub async fn follow_paths<'a>(
        &self,
        network: impl Into<Option<&'a str>>,
    ) -> Result<LiveTable<Path>, Error> {
        open(self, network.into()).await
    }
}

impl<T> LiveTable<T> {
    /// Returns the row with an id such as `carts/0`, `gpus/17` or `net/0->net/1`.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<Arc<T>> {
        self.0.borrow().rows.get(id).cloned()
    }

    /// Returns all rows as of one revision, sorted by their ids as text.
    #[must_use]
    pub fn rows(&self) -> Vec<Arc<T>> {
        self.0.borrow().rows.values().cloned().collect()
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.borrow().rows.len()
    }

    /// Returns whether there are no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the revision at which the table was loaded or last changed.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.0.borrow().revision
    }

    /// Waits until the rows have changed since this method last returned on this handle. Cancel-safe.
    ///
    /// # Errors
    /// Fails with [`Error::Stopped`] after the node was shut down.
    pub async fn changed(&mut self) -> Result<(), Error> {
        self.0.changed().await.map_err(|_| Error::Stopped)
    }

    /// Returns why the rows may be stale. `None` if no problem is known.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        match self.0.has_changed() {
            Ok(_) => self.0.borrow().problem.clone(),
            Err(_) => Some(Error::Stopped.to_string()),
        }
    }
}

impl LiveTable<Route> {
    /// Returns the route of a key. `None` unless the table has exactly one network, and that is a shard set. In a named set,
    /// the key is the name of a shard.
    #[must_use]
    pub fn of_key(&self, key: impl AsRef<[u8]>) -> Option<Arc<Route>> {
        let contents = self.0.borrow();
        let rows = &contents.rows;
        let network = &rows.values().next()?.partition.network;
        let last = rows.values().next_back().filter(|it| it.partition.network == *network)?;
        if last.is_named {
            return rows.get(&format!("{network}/{}", str::from_utf8(key.as_ref()).ok()?)).cloned();
        }
        let shard = shard_of_key(key.as_ref(), last.shard_count)?;
        rows.get(&format!("{network}/{shard}"))
            .filter(|route| route.shards.contains(&shard))
            .cloned()
    }
}

impl<T> Contents<T> {
    fn refresh<'a>(&mut self, mirror: &LiveMirror, keys: impl Iterator<Item = &'a Key>)
    where
        T: RecordValue + Clone,
    {
        self.revision = mirror.revision();
        for key in keys {
            match mirror.get(key).and_then(T::of) {
                Some(row) => self.rows.insert(key.text().into(), Arc::new(row.clone())),
                None => self.rows.remove(&*key.text()),
            };
        }
    }
}

async fn open<T>(client: &Client, parent: Option<&str>) -> Result<LiveTable<T>, Error>
where
    T: RecordValue + Clone + Send + Sync,
{
    let parent = parent.map(Name::new).transpose().map_err(|it| Error::Invalid(it.to_string()))?;
    let mirror = LiveMirror::open(&client.raw, view_filter(T::KIND, parent.as_ref())).await?;
    let mut contents = Contents { rows: BTreeMap::new(), revision: Revision(0), problem: None };
    contents.refresh(&mirror, mirror.keys());

    let (sender, receiver) = watch::channel(contents);
    client.background.follow(update(mirror, sender));
    Ok(LiveTable(receiver))
}

/// Keeps a table current until its last handle is dropped.
async fn update<T: RecordValue + Clone>(mut mirror: LiveMirror, table: watch::Sender<Contents<T>>) {
    loop {
        let changed = tokio::select! {
            biased;
            () = table.closed() => return,
            changed = mirror.next() => changed,
        };
        table.send_if_modified(|contents| {
            contents.problem = mirror.problem();
            contents.refresh(&mirror, changed.iter().map(|(key, _)| key));
            !changed.is_empty()
        });
    }
}
