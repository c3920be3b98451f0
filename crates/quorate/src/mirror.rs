//! A local copy of the records that match a filter, kept current by a watch.

use quorate_client::{
    Client, Error, Start, Watch, WatchOptions,
    internal::{Mirror, Successor, Update},
};
use quorate_core::{Filter, Key, Record};
use tokio::time::{Instant, sleep_until};

use crate::background::RETRY_AFTER;

/// Keys that changed, each with its previous record.
pub(crate) type Changed = Vec<(Key, Option<Record>)>;

/// An in-memory cache of the records that match a filter.
#[derive(Debug)]
pub(crate) struct LiveMirror {
    client: Client,
    options: WatchOptions,
    watch: Watch,
    mirror: Mirror,
    retry_at: Option<Instant>,
}

impl LiveMirror {
    /// Returns a mirror that is empty until [`LiveMirror::next`] has loaded it.
    pub(crate) fn new(client: &Client, filter: Filter) -> Self {
        let give_up_after = Some(client.config().timeout);
        let (start, resync) = (Start::Snapshot, true);
        let options = WatchOptions { start, filter, resync, give_up_after, ..Default::default() };
        let (client, watch) = (client.clone(), client.watch(options.clone()));
        Self { client, options, watch, mirror: Mirror::default(), retry_at: None }
    }

    /// Loads the records.
    pub(crate) async fn open(client: &Client, filter: Filter) -> Result<Self, Error> {
        let mut live = Self::new(client, filter);
        while live.mirror.apply(live.watch.next().await?, |_, _, _| {}).is_none() {}
        Ok(live)
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Record> {
        self.mirror.records().get(key).map(|record| &record.value)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.mirror.records().keys()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Record> {
        self.mirror.records().values().map(|record| &record.value)
    }

    /// Waits for the next watch event and returns its changes, which may be empty. Cancel-safe.
    /// After an error, the next call retries.
    pub(crate) async fn next(&mut self) -> Result<Changed, Error> {
        if let Some(at) = self.retry_at {
            sleep_until(at).await;
            self.retry_at = None;
        }
        let event = self.watch.next().await.inspect_err(|error| self.recover(error))?;
        let mut changed = Changed::new();
        let update =
            self.mirror.apply(event, |key, old, _| changed.push((key.clone(), old.cloned())));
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
            self.watch = self.client.watch(self.options.clone());
            self.mirror.reset_snapshot();
        }
    }
}
