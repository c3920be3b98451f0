//! A local copy of the records that match a filter, kept current by a [`LiveWatch`].

use quorate_core::{Filter, Key, Record, Revision};

use super::{
    live_watch::LiveWatch,
    mirror::{Mirror, Update},
    views::watch::load_snapshot,
};
use crate::{client::Client, error::Error};

/// Keys that changed, each with its previous record.
pub type Changed = Vec<(Key, Option<Record>)>;

/// An in-memory cache of the records that match a filter.
#[derive(Debug)]
pub struct LiveMirror {
    watch: LiveWatch,
    mirror: Mirror,
    revision: Revision,
    problem: Option<Error>,
}

impl LiveMirror {
    /// Loads the records. After a restore, it loads them again from the new cluster.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable or denies access.
    pub async fn open(client: &Client, filter: Filter) -> Result<Self, Error> {
        let mut live = Self::new(LiveWatch::across_restores(client, filter));
        live.revision = load_snapshot(&mut live.watch.watch, &mut live.mirror).await?;
        Ok(live)
    }

    /// Creates a copy that is empty until the watch has delivered its snapshot.
    pub(crate) fn new(watch: LiveWatch) -> Self {
        Self { watch, mirror: Mirror::default(), revision: Revision(0), problem: None }
    }

    /// Returns why the records may be stale, from a failure of the watch until its next event.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.problem.as_ref().map(Error::to_string)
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

    /// Waits for the next watch event or failure, and returns the changes, which may be empty. Cancel safe.
    pub async fn next(&mut self) -> Changed {
        let next = self.watch.try_next().await;
        self.problem = next.as_ref().err().cloned();
        let Ok(event) = next else { return Changed::new() };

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
        changed
    }
}
