//! Pauses a whole shard set or singleton before its cluster loses the quorum, so that every copy can still save.
//!
//! ```text
//! the node whose stop ends the quorum:  writes the key -> waits until no copy is registered -> stops
//! every other copy:                     sees the key -> hands off -> leaves -> waits until the key is gone
//! ```
//!
//! The key is `networks/SET/stopping` or `elections/NAME/stopping`. The next embedded copy that starts deletes it. It is
//! also bound to an abandoned session, so a set whose cluster keeps its quorum after all resumes after one TTL.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use quorate_client::{Client, Error, Session, SessionOptions, internal::LiveMirror};
use quorate_core::{Filter, Key, Kind};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{background::Background, session::election_prefix, shards::served::ServedSet};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Announces the node's stop, and returns whether the cluster has no quorum without it.
type EndsQuorum<'a> = &'a (dyn Fn() -> BoxFuture<'a, bool> + Sync);

/// What the other copies must end while there is a quorum.
enum Work {
    Set(ServedSet),
    /// With its name and TTL.
    Singleton(String, Duration),
}

pub(crate) fn singleton_key(name: &str) -> String {
    format!("{}/stopping", election_prefix(name))
}

/// Ends a pause, if there is one.
pub(crate) async fn resume(client: &Client, key: &str) -> Result<(), Error> {
    if client.get(key).await?.value.is_some() {
        client.delete(key).await?;
    }
    Ok(())
}

/// Follows whether a pause is on, until the result is dropped.
pub(crate) async fn follow(
    client: &crate::Client,
    key: &str,
) -> Result<watch::Receiver<bool>, Error> {
    let filter =
        Filter { kinds: vec![Kind::Entry], key_prefix: key.to_owned().into(), ..Filter::default() };
    let (mut mirror, key) = (LiveMirror::open(client, filter).await?, Key::entry(key.to_owned()));
    let (sender, is_paused) = watch::channel(mirror.get(&key).is_some());
    client.background.follow(async move {
        loop {
            tokio::select! {
                () = sender.closed() => return,
                _ = mirror.next() => sender.send_replace(mirror.get(&key).is_some()),
            };
        }
    });
    Ok(is_paused)
}

/// If this node's stop ends the quorum, waits until the other workers have saved their shards and ended their jobs.
#[cfg_attr(not(feature = "coordinator-core"), expect(dead_code, reason = "only a node has a vote"))]
pub(crate) async fn save_other_copies<'a>(background: &Background, ends_quorum: EndsQuorum<'a>) {
    let sets = std::mem::take(&mut *background.served.lock());
    let singletons = std::mem::take(&mut *background.singletons.lock());
    let sets = sets.into_values().filter(ServedSet::has_state).map(Work::Set);
    let all: Vec<_> =
        sets.chain(singletons.into_iter().map(|(name, ttl)| Work::Singleton(name, ttl))).collect();
    if !all.is_empty() && ends_quorum().await {
        join_all(all.iter().map(|it| it.pause(&background.control, ends_quorum))).await;
    }
}

impl Work {
    fn key(&self) -> String {
        match self {
            Self::Set(set) => set.pause_key(),
            Self::Singleton(name, _) => singleton_key(name),
        }
    }

    fn timeout(&self) -> Duration {
        match self {
            Self::Set(set) => set.timeout,
            Self::Singleton(_, ttl) => *ttl,
        }
    }

    async fn pause(&self, client: &Client, ends_quorum: EndsQuorum<'_>) {
        let mut session = None;
        let waited = self.wait_for_others(client, &mut session, ends_quorum).await;
        session.iter().for_each(Session::abandon);
        let cause = match waited {
            Ok(true) => return,
            Ok(false) => format!("nothing was released for {:?}", self.timeout()),
            Err(error) => error.to_string(),
        };
        tracing::error!(
            key = self.key(),
            cause,
            "the quorum ends before the other workers have saved their shards or ended their jobs"
        );
    }

    /// Returns false after the timeout.
    async fn wait_for_others(
        &self,
        client: &Client,
        session: &mut Option<Session>,
        ends_quorum: EndsQuorum<'_>,
    ) -> Result<bool, Error> {
        let key = &self.key();
        let (mut since, mut owned) = (Instant::now(), self.owned(client).await?);
        while self.has_others(client).await? {
            if client.get(key).local().await?.value.is_none() {
                // A copy that starts deletes the key, and may have restored the quorum.
                if session.is_some() && !ends_quorum().await {
                    break;
                }
                if let Err(error) = self.write_key(client, session).await {
                    // A leader change fails a write early. A lost quorum fails this read too.
                    tracing::debug!(key, %error, "cannot pause the other workers; retrying");
                    client.get(key).await?;
                }
            }
            if since.elapsed() >= self.timeout() {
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
        client.put(self.key(), "").bound_to(&*session).await.map(drop)
    }

    async fn has_others(&self, client: &Client) -> Result<bool, Error> {
        match self {
            Self::Set(set) => set.has_others(client).await,
            Self::Singleton(name, _) => {
                Ok(client.leader_at(&election_prefix(name)).await?.is_some())
            }
        }
    }

    /// Returns how much is left to hand off.
    async fn owned(&self, client: &Client) -> Result<usize, Error> {
        match self {
            Self::Set(set) => set.owned(client).await,
            Self::Singleton(..) => Ok(1),
        }
    }
}
