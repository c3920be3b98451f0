//! A local copy of the records that match a filter, kept current by a watch.

use quorate_client::{
    Client, Error, Watch,
    internal::{Mirror, Successor, Update, load_snapshot, watch_from_snapshot},
};
use quorate_core::{Filter, Key, Record, Revision};
use tokio::time::{Instant, sleep_until};

use crate::background::RETRY_AFTER;

/// Keys that changed, each with its previous record.
pub(crate) type Changed = Vec<(Key, Option<Record>)>;

/// An in-memory cache of the records that match a filter.
#[derive(Debug)]
pub struct LiveMirror {
    client: Client,
    filter: Filter,
    watch: Watch,
    mirror: Mirror,
    revision: Revision,
    retry_at: Option<Instant>,
}

impl LiveMirror {
    /// Loads the records.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable or denies access.
    pub async fn open(client: &Client, filter: Filter) -> Result<Self, Error> {
        let mut watch = watch_from_snapshot(client, filter.clone());
        let mut mirror = Mirror::default();
        let revision = load_snapshot(&mut watch, &mut mirror).await?;
        Ok(Self { client: client.clone(), filter, watch, mirror, revision, retry_at: None })
    }

    /// Returns the revision of the last snapshot or change.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the record with this key.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Record> {
        self.mirror.records().get(key).map(|record| &record.value)
    }

    /// Returns the keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.mirror.records().keys()
    }

    /// Returns the records in key order.
    pub fn values(&self) -> impl Iterator<Item = &Record> {
        self.mirror.records().values().map(|record| &record.value)
    }

    /// Waits for the next watch event and returns its changes, which may be empty. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the watch does. The next call retries.
    pub async fn next(&mut self) -> Result<Changed, Error> {
        if let Some(at) = self.retry_at {
            sleep_until(at).await;
            self.retry_at = None;
        }
        let event = self.watch.next().await.inspect_err(|error| self.recover(error))?;
        let revision = event.revision();
        let mut changed = Changed::new();
        let update =
            self.mirror.apply(event, |key, old, _| changed.push((key.clone(), old.cloned())));
        if update.is_some() {
            self.revision = revision;
        }
        if update == Some(Update::Snapshot) {
            // A record that was rewritten with the same value differs only in its revisions.
            changed.retain(|(key, old)| old.as_ref() != self.get(key));
        }
        Ok(changed)
    }

    /// Schedules a retry, with a new watch if the current one cannot continue.
    fn recover(&mut self, error: &Error) {
        self.retry_at = Some(Instant::now() + RETRY_AFTER);
        if !error.is_retryable() {
            if let Some(successor) = Successor::seen_by(&self.client) {
                self.client = successor.client(&self.client);
            }
            self.watch = watch_from_snapshot(&self.client, self.filter.clone());
            self.mirror.reset_snapshot();
        }
    }
}
