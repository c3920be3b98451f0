//! The newest applied state, published for readers.
//!
//! Invariants: views are published in log order; a reader that was notified of an index finds a
//! view at least as new; a view never changes while a reader holds it.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use quorate_core::{LogIndex, Revision, State, StateHash, Term};
use tokio::{sync::watch, time::Instant};

use crate::{raft_types::StoredMembership, timeline::Timeline, view_cache::ViewCache};

/// An immutable state with its log position. Holding it never blocks apply, but forces apply to
/// copy what it changes. A task that inspects every view should therefore drop it before waiting.
#[derive(Debug, Clone)]
pub struct View {
    /// The state.
    pub state: State,
    /// The index of the last applied entry, or 0 if there is none.
    pub index: LogIndex,
    /// That entry's term.
    pub term: Term,
    /// The membership as of that entry.
    pub membership: StoredMembership,
    /// Number of snapshots installed on this coordinator. A change means that the state was
    /// replaced instead of reached by applying entries, so the changes in between were never seen
    /// here.
    pub installs: u64,
}

/// A fingerprint of the state after a log entry. It is equal on all coordinators for the same
/// entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// The index of the log entry.
    pub index: LogIndex,
    /// The state's revision.
    pub revision: Revision,
    /// The state's hash.
    pub hash: StateHash,
}

impl Mark {
    /// The interval between retained marks, in log entries. All coordinators use the same indices,
    /// so they have marks in common even if they are never observed at the same index.
    pub const EVERY: u64 = 1_024;
    /// Number of marks retained.
    pub const KEPT: usize = 16;

    /// Returns the mark of `state` at `index`.
    #[must_use]
    pub fn of(index: LogIndex, state: &State) -> Self {
        Self { index, revision: state.revision(), hash: state.hash() }
    }
}

/// Holds the newest view. Shared through an `Arc`.
#[derive(Debug)]
pub struct Published {
    view: RwLock<Arc<View>>,
    applied: watch::Sender<LogIndex>,
    marks: Mutex<VecDeque<Mark>>,
    pub(crate) timeline: Mutex<Timeline>,
    pub(crate) cache: OnceLock<Arc<ViewCache>>,
}

impl Published {
    /// Creates the holder with an initial view.
    #[must_use]
    pub fn new(view: View) -> Self {
        let applied = watch::Sender::new(view.index);
        Self {
            view: RwLock::new(Arc::new(view)),
            applied,
            marks: Mutex::default(),
            timeline: Mutex::default(),
            cache: OnceLock::new(),
        }
    }

    /// Returns the newest view.
    #[must_use]
    pub fn load(&self) -> Arc<View> {
        self.view.read().clone()
    }

    /// Returns a receiver for the index of the newest view. It may skip intermediate indices.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<LogIndex> {
        self.applied.subscribe()
    }

    /// Publishes a newer view.
    pub fn publish(&self, view: View) {
        let index = view.index;
        self.record_time(&view.state);
        // Free the old view only after releasing the lock.
        let _older = std::mem::replace(&mut *self.lock(), Arc::new(view));
        self.applied.send_replace(index);
    }

    /// Applies `change` to a copy of the newest view, and publishes it. Readers get the older view
    /// meanwhile.
    pub(crate) fn change_copy<T>(&self, change: impl FnOnce(&mut View) -> T) -> T {
        let mut view = View::clone(&self.load());
        let result = change(&mut view);
        self.publish(view);
        result
    }

    /// Changes the newest view in place, while readers wait. Copies only the parts of the state
    /// that readers still hold, which makes small changes to a large state several times cheaper.
    pub(crate) fn change_in_place<T>(&self, change: impl FnOnce(&mut View) -> T) -> T {
        let mut view = self.lock();
        let result = change(Arc::make_mut(&mut view));
        let index = view.index;
        self.record_time(&view.state);
        drop(view);
        self.applied.send_replace(index);
        result
    }

    fn record_time(&self, state: &State) {
        self.timeline.lock().record(state.identity(), state.revision(), Instant::now());
    }

    /// Locks the view for a change.
    fn lock(&self) -> RwLockWriteGuard<'_, Arc<View>> {
        let view = self.view.write();
        if let Some(cache) = self.cache.get() {
            cache.invalidate();
        }
        view
    }

    /// Retains a mark of `state` if `index` is a positive multiple of `Mark::EVERY`.
    pub fn mark(&self, index: LogIndex, state: &State) {
        if index.get() == 0 || !index.get().is_multiple_of(Mark::EVERY) {
            return;
        }

        let mut marks = self.marks.lock();
        if marks.len() == Mark::KEPT {
            marks.pop_front();
        }
        marks.push_back(Mark::of(index, state));
    }

    /// Discards all marks, for a new state that does not descend from the old one.
    pub fn forget_marks(&self) {
        self.marks.lock().clear();
    }

    /// Returns the retained marks, followed by the mark of the current state.
    #[must_use]
    pub fn marks(&self) -> Vec<Mark> {
        let view = self.load();
        let mut marks: Vec<Mark> = self.marks.lock().iter().copied().collect();
        marks.push(Mark::of(view.index, &view.state));
        marks
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ClusterId, Identity, RestoreEpoch};

    use super::*;
    use crate::raft_types::StoredMembership;

    #[test]
    fn marks_are_kept_of_the_same_entries_everywhere() {
        let identity = Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) };
        let state = State::new(identity);
        let view = |index| View {
            state: state.clone(),
            index: LogIndex(index),
            term: Term(1),
            membership: StoredMembership::default(),
            installs: 0,
        };
        let published = Published::new(view(0));
        let last = 20 * Mark::EVERY + 5;
        (1..=last).for_each(|index| published.mark(LogIndex(index), &state));
        published.publish(view(last));
        let indexes: Vec<u64> = published.marks().iter().map(|mark| mark.index.get()).collect();
        let kept = (5..=20).map(|number| number * Mark::EVERY);
        assert_eq!(indexes, kept.chain([last]).collect::<Vec<_>>());
        assert!(published.marks().iter().all(|mark| mark.hash == state.hash()));
        published.forget_marks();
        assert_eq!(published.marks().len(), 1);
    }
}
