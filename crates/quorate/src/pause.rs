//! Pauses a whole set before its cluster loses the quorum, so that every copy can still save.
//!
//! ```text
//! the node whose stop ends the quorum:  writes the key -> waits until no copy is registered -> stops
//! every other copy:                     sees the key -> hands off -> leaves -> waits until the key is gone
//! ```
//!
//! The key is `networks/SET/stopping`. The next embedded copy that starts deletes it. It is also bound
//! to an abandoned session, so a set whose cluster keeps its quorum after all resumes after one TTL.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use quorate_client::{Client, Error, FoundWorker, Session, SessionOptions};
use quorate_core::{Filter, Key, Kind, Name, internal::network_key};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{definition::Definition, events::Events, table::Table};
use crate::{background::Background, mirror::LiveMirror};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Announces the node's stop, and returns whether the cluster has no quorum without it.
type EndsQuorum<'a> = &'a (dyn Fn() -> BoxFuture<'a, bool> + Sync);

/// A set that this process serves or has served.
#[derive(Debug)]
pub(crate) struct ServedSet {
    pub(super) definition: Definition,
    pub(super) worker: Name,
    /// `None` for a set with `load` and `save`. Others have state only if the host reads their events.
    pub(super) events: Option<Arc<Events>>,
    pub(super) table: Arc<Table>,
    /// How long the other copies may take to release another shard.
    pub(super) timeout: Duration,
}

fn key(set: &Name) -> String {
    network_key(&set, "stopping")
}

/// Ends a pause, if there is one.
pub(super) async fn resume(client: &Client, set: &Name) -> Result<(), Error> {
    if client.get(key(set)).await?.value.is_some() {
        client.delete(key(set)).await?;
    }
    Ok(())
}

/// Follows whether a set is paused, until the result is dropped.
pub(super) async fn follow(
    client: &crate::Client,
    set: &Name,
) -> Result<watch::Receiver<bool>, Error> {
    let filter =
        Filter { kinds: vec![Kind::Entry], key_prefix: key(set).into(), ..Filter::default() };
    let (mut mirror, key) = (LiveMirror::open(client, filter).await?, Key::entry(key(set)));
    let (sender, is_paused) = watch::channel(mirror.get(&key).is_some());
    client.background.follow(async move {
        loop {
            tokio::select! {
                () = sender.closed() => return,
                // The mirror retries after an error, and the shard map logs the outage.
                _ = mirror.next() => sender.send_replace(mirror.get(&key).is_some()),
            };
        }
    });
    Ok(is_paused)
}

/// If this node's stop ends the quorum, waits until the other copies of its sets have saved.
#[cfg_attr(not(feature = "coordinator-core"), expect(dead_code, reason = "only a node has a vote"))]
pub(crate) async fn save_other_copies<'a>(background: &Background, ends_quorum: EndsQuorum<'a>) {
    let mut sets = std::mem::take(&mut *background.served.lock());
    sets.retain(|_, set| set.events.as_ref().is_none_or(|events| events.has_reader()));
    if sets.is_empty() || !ends_quorum().await {
        return;
    }
    join_all(sets.values().map(|set| set.pause(&background.control, ends_quorum))).await;
}

impl ServedSet {
    pub(crate) fn is_ready(&self) -> bool {
        self.table.is_ready()
    }

    async fn pause(&self, client: &Client, ends_quorum: EndsQuorum<'_>) {
        let mut session = None;
        let waited = self.wait_for_others(client, &mut session, ends_quorum).await;
        session.iter().for_each(Session::abandon);
        let cause = match waited {
            Ok(true) => return,
            Ok(false) => format!("no shard was released for {:?}", self.timeout),
            Err(error) => error.to_string(),
        };
        tracing::error!(set = %self.definition.name, cause, "the quorum ends before the other copies have saved their shards");
    }

    /// Returns false after the timeout.
    async fn wait_for_others(
        &self,
        client: &Client,
        session: &mut Option<Session>,
        ends_quorum: EndsQuorum<'_>,
    ) -> Result<bool, Error> {
        let set = &self.definition.name;
        let (mut since, mut owned) = (Instant::now(), self.owned(client).await?);
        while self.has_others(client).await? {
            if client.get(key(set)).local().await?.value.is_none() {
                // A copy that starts deletes the key, and may have restored the quorum.
                if session.is_some() && !ends_quorum().await {
                    break;
                }
                if let Err(error) = self.write_key(client, session).await {
                    // A leader change fails a write early. A lost quorum fails this read too.
                    tracing::debug!(%set, %error, "cannot pause the set; retrying");
                    client.get(key(set)).await?;
                }
            }
            if since.elapsed() >= self.timeout {
                let before = std::mem::replace(&mut owned, self.owned(client).await?);
                if owned >= before {
                    return Ok(false);
                }
                since = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    async fn write_key(&self, client: &Client, session: &mut Option<Session>) -> Result<(), Error> {
        let session = match session.take().filter(Session::is_valid) {
            Some(valid) => session.insert(valid),
            None => session.insert(client.open_session(SessionOptions::default()).await?),
        };
        client.put(key(&self.definition.name), "").bound_to(&*session).await.map(drop)
    }

    async fn has_others(&self, client: &Client) -> Result<bool, Error> {
        Ok(client.list_workers().local().await?.value.iter().any(
            |FoundWorker { name, worker: it, .. }| {
                *name != self.worker
                    && it.value.session.is_some()
                    && self.definition.is_served_by(&it.value)
            },
        ))
    }

    async fn owned(&self, client: &Client) -> Result<usize, Error> {
        let partitions = client.list_partitions(Some(&self.definition.name)).local().await?.value;
        Ok(partitions.iter().filter(|(_, it)| it.value.owner.is_some()).count())
    }
}
