//! A local copy of the records that match a filter, kept current by a watch.
//!
//! Invariant: the copy is the state of one revision; a snapshot replaces it only when it is complete.

use std::collections::BTreeMap;

use quorate_client::{Client, Error, Start, Watch, WatchEvent, WatchOptions, internal::Successor};
use quorate_core::{Filter, Key, Record};
use tokio::time::{Instant, sleep_until};

use crate::background::RETRY_AFTER;

/// Keys that changed, each with its previous record.
pub(crate) type Changed = Vec<(Key, Option<Record>)>;

/// An in-memory cache of the records that match a filter.
#[derive(Debug)]
pub(crate) struct Mirror {
    client: Client,
    options: WatchOptions,
    watch: Watch,
    records: BTreeMap<Key, Record>,
    /// The snapshot being received.
    snapshot: BTreeMap<Key, Record>,
    retry_at: Option<Instant>,
}

impl Mirror {
    /// Loads the records.
    pub(crate) async fn open(client: &Client, filter: Filter) -> Result<Self, Error> {
        let give_up_after = Some(client.config().timeout);
        let (start, resync) = (Start::Snapshot, true);
        let options = WatchOptions { start, filter, resync, give_up_after, ..Default::default() };
        let (client, watch) = (client.clone(), client.watch(options.clone()));
        let (records, snapshot) = Default::default();
        let mut mirror = Self { client, options, watch, records, snapshot, retry_at: None };
        while mirror.step().await?.is_none() {}
        Ok(mirror)
    }

    pub(crate) fn records(&self) -> &BTreeMap<Key, Record> {
        &self.records
    }

    /// Waits for the next watch event and returns its changes, which may be empty. Cancel-safe.
    /// After an error, the next call retries.
    pub(crate) async fn next(&mut self) -> Result<Changed, Error> {
        if let Some(at) = self.retry_at {
            sleep_until(at).await;
            self.retry_at = None;
        }
        let stepped = self.step().await;
        if let Err(error) = &stepped {
            self.retry_at = Some(Instant::now() + RETRY_AFTER);
            if !error.is_retryable() {
                if let Some(successor) = Successor::seen_by(&self.client) {
                    self.client = successor.client(&self.client);
                }
                self.watch = self.client.watch(self.options.clone());
                self.snapshot.clear();
            }
        }
        stepped.map(Option::unwrap_or_default)
    }

    /// Applies one event. Returns `None` if the event did not update the copy.
    async fn step(&mut self) -> Result<Option<Changed>, Error> {
        match self.watch.next().await? {
            WatchEvent::Snapshot { records, .. } => {
                self.snapshot
                    .extend(records.into_iter().map(|(key, record)| (key, record.value.clone())));
            }
            WatchEvent::Resync { .. } => self.snapshot.clear(),
            WatchEvent::Progress { .. } => {}
            WatchEvent::SnapshotEnd { .. } => {
                let old = std::mem::replace(&mut self.records, std::mem::take(&mut self.snapshot));
                return Ok(Some(difference(old, &self.records)));
            }
            WatchEvent::Changes { changes, .. } => {
                let changed = changes.into_iter().map(|change| {
                    let previous = match change.current {
                        Some(record) => {
                            self.records.insert(change.key.clone(), record.value.clone())
                        }
                        None => self.records.remove(&change.key),
                    };
                    (change.key, previous)
                });
                return Ok(Some(changed.collect()));
            }
        }
        Ok(None)
    }
}

fn difference(old: BTreeMap<Key, Record>, new: &BTreeMap<Key, Record>) -> Changed {
    let added = new.keys().filter(|key| !old.contains_key(key));
    let mut changed: Changed = added.map(|key| (key.clone(), None)).collect();
    let replaced = old.into_iter().filter(|(key, record)| new.get(key) != Some(record));
    changed.extend(replaced.map(|(key, record)| (key, Some(record))));
    changed
}

#[cfg(test)]
mod tests {
    use quorate_client::IntoKey as _;

    use super::*;

    #[test]
    fn a_new_snapshot_reports_what_was_added_changed_and_deleted() {
        let entry = |value: &'static str| Record::Entry(value.into());
        let state = |pairs: [(&'static str, &'static str); 3]| {
            BTreeMap::from(pairs.map(|(key, value)| (key.into_key(), entry(value))))
        };
        let old = state([("changed", "1"), ("deleted", "1"), ("same", "1")]);
        let new = state([("added", "2"), ("changed", "2"), ("same", "1")]);
        let expected =
            [("added", None), ("changed", Some(entry("1"))), ("deleted", Some(entry("1")))];
        assert_eq!(difference(old, &new), expected.map(|(key, old)| (key.into_key(), old)));
    }
}
