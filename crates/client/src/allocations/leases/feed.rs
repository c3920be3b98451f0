//! Follows the allocations that a client waits for or holds.
//!
//! A watch of one allocation is cheapest for the cluster, but a connection carries a limited number of streams. So a client's
//! first requests get a watch each, and all further ones share one of their whole pool.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_core::{AllocationId, Revision};
use quorate_platform::task::inherit;
use quorate_proto::convert::{Start, WatchEvent};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::view::{GrantView, Observed};
use crate::{client::Client, error::Error, streams::live_watch::LiveWatch};

/// How many watches a client opens before its requests share them.
const SEPARATE_MAX: usize = 16;
/// The pause before watching again after the cluster has refused.
const RETRY: Duration = Duration::from_secs(1);

/// An allocation, `None` once it is gone, or why it cannot be followed just now.
type Update = Result<Option<Observed>, Error>;

/// A client's watches, by the prefix of the ids that each covers.
#[derive(Debug, Default)]
pub(crate) struct Feeds(Mutex<BTreeMap<String, Weak<Feed>>>);

/// Follows one allocation from its creation.
#[derive(Debug)]
pub(super) struct Follower {
    pub(super) id: AllocationId,
    feed: Arc<Feed>,
    updates: watch::Receiver<Update>,
}

/// One watch. It ends with its last follower.
#[derive(Debug)]
struct Feed {
    table: Arc<Mutex<Table>>,
    task: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Table {
    view: GrantView,
    /// The revision of the view.
    revision: Revision,
    followers: BTreeMap<AllocationId, watch::Sender<Update>>,
}

impl Follower {
    pub(super) fn new(client: &Client, id: AllocationId) -> Self {
        let feed = client.feeds().covering(client, &id);
        let (sender, updates) = watch::channel(Ok(None));
        let mut table = feed.table.lock();
        table.followers.insert(id.clone(), sender);
        table.publish(&id);
        drop(table);
        Self { id, feed, updates }
    }

    /// Returns the allocation after the next update, or `None` if it is gone. Cancel safe.
    pub(super) async fn next(&mut self) -> Update {
        self.updates.changed().await.expect("the table has the sender until this is dropped");
        self.updates.borrow_and_update().clone()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.feed.table.lock().followers.remove(&self.id);
    }
}

impl Feeds {
    fn covering(&self, client: &Client, id: &AllocationId) -> Arc<Feed> {
        let mut feeds = self.0.lock();
        feeds.retain(|_, it| it.strong_count() > 0);
        let pool = format!("{}/", id.pool);
        if let Some(feed) = feeds.get(&pool).and_then(Weak::upgrade) {
            return feed;
        }

        let (prefix, start) = match feeds.len() < SEPARATE_MAX {
            true => (id.to_string(), Start::From(Revision(id.number))),
            false => (pool, Start::Snapshot),
        };
        let table = Arc::<Mutex<Table>>::default();
        let watch = LiveWatch::starting_at(client, GrantView::filter(prefix.clone()), start);
        let run = follow(watch, table.clone());
        let task = client.link().embedding.runtime().map(|it| it.spawn(inherit(run)));
        let feed = Arc::new(Feed { table, task });
        feeds.insert(prefix, Arc::downgrade(&feed));
        feed
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

impl Table {
    fn apply(&mut self, event: WatchEvent) {
        let is_snapshot = matches!(event, WatchEvent::SnapshotEnd { .. });
        if let WatchEvent::Changes { revision, .. } | WatchEvent::SnapshotEnd { revision } = event {
            self.revision = revision;
        }
        let changed = self.view.apply(event, Instant::now()).unwrap_or_default();
        match is_snapshot {
            true => self.followers.keys().for_each(|id| self.publish(id)),
            false => changed.iter().for_each(|id| self.publish(id)),
        }
    }

    /// Updates a follower, unless the view is older than its allocation, whose number is the revision of its creation.
    fn publish(&self, id: &AllocationId) {
        if let Some(follower) = self.followers.get(id).filter(|_| id.number <= self.revision.get())
        {
            drop(follower.send_replace(Ok(self.view.get(id))));
        }
    }
}

async fn follow(mut watch: LiveWatch, table: Arc<Mutex<Table>>) {
    loop {
        match watch.try_next().await {
            Ok(event) => table.lock().apply(event),
            Err(error) => {
                for follower in table.lock().followers.values() {
                    drop(follower.send_replace(Err(error.clone())));
                }
                sleep(RETRY).await;
            }
        }
    }
}
