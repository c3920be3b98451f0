//! The age of a record: the time since it was last modified.
//!
//! The history gives the time of each revision it still holds, so a new leader knows those too. For
//! older revisions, each check remembers when it first saw them.

use std::collections::BTreeMap;

use quorate_core::{Revision, Versioned};

use crate::health::check::HealthContext;

/// One check's first-seen times for records older than the history.
#[derive(Debug, Default)]
pub(super) struct Ages {
    /// For each revision older than the history: when the check first asked about it.
    first: BTreeMap<Revision, u64>,
    seen: BTreeMap<Revision, u64>,
}

impl Ages {
    /// Returns a lower bound on the time since `record` was last modified, in milliseconds.
    pub(super) fn of<T>(&mut self, context: &HealthContext, record: &Versioned<T>) -> u64 {
        self.since(context, record.modified)
    }

    /// Returns a lower bound on the age of `revision` in milliseconds.
    pub(super) fn since(&mut self, context: &HealthContext, revision: Revision) -> u64 {
        let (state, now_ms) = (context.state(), context.now_ms());
        let since_ms = match state.history().get(revision) {
            Some(event) => event.time_ms,
            None => {
                let first_ms = self.first.get(&revision).copied().unwrap_or(now_ms);
                self.seen.insert(revision, first_ms);
                // The revision predates the oldest retained event.
                let oldest = state.history().get(state.history().oldest());
                oldest.map_or(first_ms, |event| event.time_ms.min(first_ms))
            }
        };
        now_ms.saturating_sub(since_ms)
    }

    /// Drops the entries that this run did not use.
    pub(super) fn end_of_run(&mut self) {
        self.first = std::mem::take(&mut self.seen);
    }
}
