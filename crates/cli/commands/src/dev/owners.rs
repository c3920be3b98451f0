//! Derives from a change stream which worker lost or gained which partition.
//!
//! Pure: events of the stream in, changes of ownership out.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::WatchEvent;
use quorate_core::{Key, Partition, Record};
use serde::Serialize;

/// One worker's ownership of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Grant {
    partition: String,
    worker: String,
    epoch: String,
    token: i64,
}

/// The end or the start of a grant.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum Event {
    PartitionLost(Grant),
    PartitionGranted(Grant),
}

/// The current grants.
#[derive(Debug, Default)]
pub(super) struct Owners {
    grants: BTreeMap<Key, Grant>,
    /// After a resync: the grants that the new snapshot has not listed yet.
    unconfirmed: BTreeSet<Key>,
}

impl Grant {
    fn of(key: &Key, record: &Record) -> Option<Self> {
        let Record::Partition(partition) = record else { return None };
        Some(Self {
            partition: key.id::<Partition>()?.to_string(),
            worker: partition.owner.as_ref()?.worker.to_string(),
            epoch: partition.epoch?.to_string(),
            token: partition.epoch?.token(),
        })
    }
}

impl Event {
    /// Formats the event as a human-readable line.
    pub(super) fn line(&self) -> String {
        match self {
            Self::PartitionLost(Grant { partition, worker, token, .. }) => {
                format!("worker {worker} lost partition {partition}: token {token} is fenced out")
            }
            Self::PartitionGranted(Grant { partition, worker, token, .. }) => {
                format!("worker {worker} owns partition {partition} with token {token}")
            }
        }
    }
}

impl Owners {
    /// Applies an event of a stream of partitions.
    pub(super) fn apply(&mut self, event: WatchEvent) -> Vec<Event> {
        let records: Vec<_> = match event {
            WatchEvent::Changes { changes, .. } => {
                changes.into_iter().map(|it| (it.key, it.current)).collect()
            }
            WatchEvent::Snapshot { records, .. } => {
                records.into_iter().map(|(key, record)| (key, Some(record))).collect()
            }
            WatchEvent::SnapshotEnd { .. } => {
                self.unconfirmed.iter().map(|key| (key.clone(), None)).collect()
            }
            WatchEvent::Resync { .. } => {
                self.unconfirmed = self.grants.keys().cloned().collect();
                Vec::new()
            }
            WatchEvent::Progress { .. } => Vec::new(),
        };
        let mut events = Vec::new();
        for (key, record) in records {
            self.unconfirmed.remove(&key);
            let now = record.and_then(|record| Grant::of(&key, &record.value));
            let before = match now.clone() {
                Some(grant) => self.grants.insert(key, grant),
                None => self.grants.remove(&key),
            };
            if before != now {
                events.extend(before.map(Event::PartitionLost));
                events.extend(now.map(Event::PartitionGranted));
            }
        }
        events
    }
}
