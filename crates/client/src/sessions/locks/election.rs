//! Leader election: one candidate leads at a time, and any client can observe the leader.

use std::{future::Future, sync::Arc};

use bytes::Bytes;
use quorate_core::{Epoch, Filter, Key, Revision};
use quorate_proto::{
    Reason,
    convert::{Start, WatchEvent},
};

use super::{
    KIND, LockError, LockLoss,
    queue::{HeldEntry, QueueEntry, QueueListing, list, value},
};
use crate::{
    call::in_flight::InFlight,
    client::Client,
    error::Error,
    keys::value::IntoValue,
    sessions::session::Session,
    streams::watch::{Watch, WatchOptions},
};

/// A held leadership. Dropping it resigns, as with a [`Lock`](super::Lock).
#[derive(Debug)]
pub struct Leadership(HeldEntry);

/// The current leader of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The fencing token, which increases with every new leader.
    pub epoch: Epoch,
    /// The key of the leader's entry, which exists as long as it leads.
    pub key: Key,
    /// The value that the leader published.
    pub value: Bytes,
}

impl Session {
    /// Campaigns in an election and waits until elected. `election` is a key prefix, such as
    /// `elections/scheduler`.
    ///
    /// The name is used as given. Python and the `quorate` crate use the prefix `elections/NAME`: pass
    /// that to share an election with them.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_client::SessionOptions;
    ///
    /// let session = client.open_session(SessionOptions::default()).await?;
    /// let leadership = session.campaign_at("elections/scheduler", "10.0.0.7:9000").await?;
    /// println!("leading with token {}", leadership.epoch().token());
    /// println!("not any more: {:?}", leadership.lost().await);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the session is lost while waiting, or a call fails.
    pub async fn campaign_at(
        &self,
        election: &str,
        value: impl Into<Bytes>,
    ) -> Result<Leadership, LockError> {
        let entry =
            QueueEntry::take(self, election, value.into(), std::time::Duration::MAX).await?;
        let revision = entry.wait_for_head().await?;
        Ok(Leadership(entry.hold(revision)))
    }
}

impl Leadership {
    /// Returns the epoch, which increases with every new leader. Its [`token`](Epoch::token) is the fencing token.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.0.epoch()
    }

    /// Returns the key of the leader's entry, which exists as long as it leads.
    #[must_use]
    pub fn key(&self) -> &Key {
        self.0.key()
    }

    /// Returns whether the holder may still act as the leader. Once false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Waits until the leadership is lost. Resolves before another candidate can lead, unless the
    /// leader's entry is deleted.
    pub fn lost(&self) -> impl Future<Output = LockLoss> + Send + '_ {
        self.0.lost()
    }

    /// Publishes a new value without giving up the leadership.
    ///
    /// # Errors
    /// Fails if the leadership is lost (`PRECONDITION_FAILED`) or the call fails.
    pub async fn proclaim(&self, value: impl IntoValue) -> Result<(), Error> {
        let (session, key) = (self.0.session(), self.0.key());
        let transaction = session.client().transaction().when_exists(key);
        let done = transaction.put_bound(key, value, session).commit().await?;
        if done.value.succeeded { Ok(()) } else { Err(Error::not_held()) }
    }

    /// Resigns, so that the next candidate becomes the leader.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable. The leadership ends with its session at the latest.
    pub async fn resign(self) -> Result<(), Error> {
        self.0.release().await
    }
}

impl Client {
    /// Returns the leader of an election, or `None` if there is none.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable.
    pub async fn leader_at(&self, election: &str) -> Result<Option<Leader>, Error> {
        Ok(read_leader(self, election).await?.1)
    }

    /// Watches an election for leader changes.
    #[must_use]
    pub fn watch_leader_at(&self, election: &str) -> LeaderWatch {
        LeaderWatch {
            client: self.clone(),
            election: election.into(),
            last_reported: None,
            watch: None,
            must_read: true,
            reading: InFlight::none(),
        }
    }
}

/// Reads the current leader and the revision of the read.
async fn read_leader(client: &Client, election: &str) -> Result<(Revision, Option<Leader>), Error> {
    let QueueListing { revision, restore, places } = list(client, election).await?;
    let leader = places.into_iter().next().map(|(key, record)| Leader {
        epoch: Epoch { restore, revision: record.created },
        key,
        value: value(&record.value),
    });
    Ok((revision, leader))
}

/// A stream of leader changes. See [`Client::watch_leader_at`].
#[derive(Debug)]
pub struct LeaderWatch {
    client: Client,
    election: Arc<str>,
    last_reported: Option<Option<Leader>>,
    watch: Option<Watch>,
    /// Whether the leader may have changed since the last successful read.
    must_read: bool,
    reading: InFlight<Result<(Revision, Option<Leader>), Error>>,
}

impl LeaderWatch {
    /// Returns the current leader on the first call. Later calls wait until the leader or its value
    /// changes. Intermediate changes between calls may be skipped. Cancel safe.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable. The next call retries.
    pub async fn next(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            if let Some(watch) = self.watch.as_mut().filter(|_| !self.must_read) {
                let leader_key = self.last_reported.iter().flatten().next().map(|it| &it.key);
                match watch.next().await {
                    // Candidates that join or leave behind a leader do not change who leads.
                    Ok(WatchEvent::Changes { changes, .. })
                        if leader_key.is_none_or(|key| changes.iter().any(|it| it.key == *key)) => {
                    }
                    Ok(_) => continue,
                    Err(error) if error.reason() == Some(Reason::Compacted) => self.watch = None,
                    Err(error) => return Err(error),
                }
            }

            self.must_read = true;
            let client = self.client.clone();
            let election = Arc::clone(&self.election);
            let read = || async move { read_leader(&client, &election).await };
            let (revision, leader) = self.reading.resume_or(read).await?;
            self.must_read = false;

            if self.watch.is_none() {
                let key_prefix = format!("{}/", self.election).into();
                let filter = Filter { kinds: vec![KIND], key_prefix, ..Filter::default() };
                let start = Start::From(revision.next());
                let options = WatchOptions { start, filter, ..WatchOptions::default() };
                self.watch = Some(self.client.watch(options));
            }
            if self.last_reported.as_ref() != Some(&leader) {
                self.last_reported = Some(leader.clone());
                return Ok(leader);
            }
        }
    }
}
