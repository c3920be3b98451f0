//! A local copy of watched records, built from watch events. Pure: no IO, no tasks.
//!
//! Invariant: the copy is the state at one revision. A snapshot replaces it only once complete, and
//! is reported as the difference from the previous state, including deleted keys.

use std::{collections::BTreeMap, mem::take, sync::Arc};

use quorate_core::{Key, Record, Versioned};
use quorate_proto::convert::WatchEvent;

/// Records with their revisions, by key.
pub type Records = BTreeMap<Key, Arc<Versioned<Record>>>;

/// The records of one watch that starts with a snapshot. Empty until that snapshot is complete.
#[derive(Debug, Default)]
pub struct Mirror {
    records: Records,
    /// The snapshot being received.
    incoming: Records,
}

/// What advanced a [`Mirror`] to a new revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// A complete snapshot. Added and changed keys were reported first, then deleted keys.
    Snapshot,
    /// The changes of one revision. Each was reported, in order.
    Changes,
}

impl Mirror {
    /// Returns the records as of the last update.
    #[must_use]
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Applies an event, and calls `report` with the key, the old value and the new value of each
    /// record that it changes. Returns `None` if the event does not complete an update.
    pub fn apply(
        &mut self,
        event: WatchEvent,
        report: impl FnMut(&Key, Option<&Record>, Option<&Record>),
    ) -> Option<Update> {
        self.apply_filtered(event, |_| true, report)
    }

    /// Like [`Mirror::apply`], but treats records that `keep` rejects as absent. A watch by worker
    /// needs this: it delivers the change that makes a record stop matching, but never its deletion.
    pub(crate) fn apply_filtered(
        &mut self,
        event: WatchEvent,
        keep: impl Fn(&Record) -> bool,
        mut report: impl FnMut(&Key, Option<&Record>, Option<&Record>),
    ) -> Option<Update> {
        match event {
            WatchEvent::Changes { changes, .. } => {
                for change in changes {
                    let after = change.current.filter(|it| keep(&it.value));
                    let before = match &after {
                        Some(after) => self.records.insert(change.key.clone(), after.clone()),
                        None => self.records.remove(&change.key),
                    };
                    report(&change.key, value(before.as_ref()), value(after.as_ref()));
                }
                return Some(Update::Changes);
            }
            WatchEvent::SnapshotEnd { .. } => {
                let mut old = std::mem::replace(&mut self.records, take(&mut self.incoming));
                for (key, after) in &self.records {
                    let before = old.remove(key);
                    if before.as_ref() != Some(after) {
                        report(key, value(before.as_ref()), Some(&after.value));
                    }
                }
                old.iter().for_each(|(key, before)| report(key, Some(&before.value), None));
                return Some(Update::Snapshot);
            }
            WatchEvent::Snapshot { records, .. } => {
                self.incoming.extend(records.into_iter().filter(|(_, it)| keep(&it.value)));
            }
            WatchEvent::Resync { .. } => self.reset_snapshot(),
            WatchEvent::Progress { .. } => {}
        }
        None
    }

    /// Discards a partly received snapshot. Call it before applying the events of another watch.
    pub fn reset_snapshot(&mut self) {
        self.incoming.clear();
    }
}

fn value(record: Option<&Arc<Versioned<Record>>>) -> Option<&Record> {
    record.map(|record| &record.value)
}

#[cfg(test)]
mod tests;
