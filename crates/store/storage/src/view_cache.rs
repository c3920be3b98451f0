//! Per-thread references to the newest view, for readers that call millions of times per second.
//!
//! [`Published::load`] writes to a lock and a reference count that all cores share. Here a thread
//! writes only to its own slot, and loads again once per published view.
//!
//! Invariants: a read is as fresh as a load. Apply never waits for a slot: it empties the idle ones,
//! so that it can change the state in place, and copies what an active reader still holds.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;

use crate::view::{Published, View};

const SLOTS: usize = 64;

/// The cache of one [`Published`]. It holds no files, and no state once it is closed.
#[derive(Debug)]
pub struct ViewCache {
    published: Weak<Published>,
    /// Increases before each new view becomes visible.
    version: AtomicU64,
    is_closed: AtomicBool,
    slots: [Slot; SLOTS],
}

/// A view and the version at which it was loaded, on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Slot(Mutex<Option<(u64, Arc<View>)>>);

impl ViewCache {
    /// Returns the cache of `published`, and creates it on first use.
    #[must_use]
    pub fn of(published: &Arc<Published>) -> Arc<Self> {
        let create = || Self {
            published: Arc::downgrade(published),
            version: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            slots: std::array::from_fn(|_| Slot::default()),
        };
        published.cache.get_or_init(|| Arc::new(create())).clone()
    }

    /// Calls `read` with the newest view, unless the cache is closed. Callers with the same `thread`
    /// number take turns.
    pub fn read<T>(&self, thread: usize, read: impl FnOnce(&View) -> T) -> Option<T> {
        let mut slot = self.slots[thread % SLOTS].0.lock();
        if self.is_closed.load(Ordering::SeqCst) {
            return None;
        }
        let version = self.version.load(Ordering::SeqCst);
        if slot.as_ref().is_none_or(|(loaded_at, _)| *loaded_at != version) {
            *slot = Some((version, self.published.upgrade()?.load()));
        }
        slot.as_ref().map(|(_, view)| read(view))
    }

    /// Ends all reading, and releases the views.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.slots.iter().for_each(|slot| *slot.0.lock() = None);
    }

    /// The caller holds the write lock of the view, so a reader that sees the new version loads the
    /// new view.
    pub(crate) fn invalidate(&self) {
        self.version.fetch_add(1, Ordering::SeqCst);
        self.slots.iter().filter_map(|slot| slot.0.try_lock()).for_each(|mut slot| *slot = None);
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ClusterId, Identity, LogIndex, RestoreEpoch, State, Term};

    use super::*;

    fn published() -> Arc<Published> {
        let state =
            State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) });
        let (index, term, membership) = (LogIndex(0), Term(1), Default::default());
        Arc::new(Published::new(View { state, index, term, membership, installs: 0 }))
    }

    #[test]
    fn apply_passes_an_active_reader_whose_next_read_is_fresh() {
        let published = published();
        let cache = ViewCache::of(&published);
        cache.read(0, |view| {
            published.change_in_place(|view| view.index = LogIndex(1));
            assert_eq!(view.index, LogIndex(0));
        });
        assert_eq!(cache.read(0, |view| view.index), Some(LogIndex(1)));
        cache.read(0, |_| published.change_copy(|view| view.index = LogIndex(2)));
        assert_eq!(cache.read(0, |view| view.index), Some(LogIndex(2)));
    }

    #[test]
    fn an_idle_reader_forces_no_copy_and_a_closed_cache_holds_nothing() {
        let published = published();
        let cache = ViewCache::of(&published);
        let before = cache.read(0, std::ptr::from_ref);
        published.change_in_place(|view| view.index = LogIndex(1));
        assert_eq!(cache.read(0, std::ptr::from_ref), before);
        cache.close();
        assert_eq!(cache.read(0, |_| ()), None);
        assert_eq!(Arc::strong_count(&published.load()), 2);
    }
}
