//! The states that snapshots are read from.
//!
//! A state whose later changes are still in the history shares most of its memory with the current
//! one. An outdated state can become a full copy, and its subscriber cannot continue from it
//! anyway. So when a snapshot begins, only the newest `OUTDATED_MAX` outdated states are kept;
//! the subscribers of the others lose their position.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_core::Revision;
use quorate_storage::View;

/// Maximum number of snapshots that continue although the changes after them were compacted.
pub(super) const OUTDATED_MAX: usize = 4;

/// A state's revision, and a number that no other pin has.
type PinId = (Revision, u64);

/// All pins of a coordinator. A clone is a handle.
#[derive(Debug, Clone, Default)]
pub(super) struct Pins(Arc<Mutex<Views>>);

#[derive(Debug, Default)]
struct Views {
    by_pin: BTreeMap<PinId, Arc<View>>,
    pins: u64,
}

/// Keeps a view in memory, until it is dropped or too many are outdated.
#[derive(Debug)]
pub(super) struct Pin {
    pins: Pins,
    id: PinId,
}

impl Pins {
    /// Pins the newest view.
    pub(super) fn pin(&self, view: Arc<View>) -> Pin {
        let oldest = view.state.history().oldest();
        let view = Arc::unwrap_or_clone(view);
        let view = View { state: view.state.without_history(), ..view };
        let mut views = self.0.lock();
        let outdated = views.by_pin.keys().take_while(|(at, _)| at.next() < oldest).count();
        let released: Vec<_> = (OUTDATED_MAX..outdated).map(|_| views.by_pin.pop_first()).collect();
        views.pins += 1;
        let id = (view.state.revision(), views.pins);
        views.by_pin.insert(id, Arc::new(view));
        // Freeing a state is slow, so do it outside the lock.
        drop(views);
        drop(released);
        Pin { pins: self.clone(), id }
    }
}

impl Pin {
    /// Returns the pinned view. `None`: it was released.
    pub(super) fn view(&self) -> Option<Arc<View>> {
        self.pins.0.lock().by_pin.get(&self.id).cloned()
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let _freed_after_the_lock = self.pins.0.lock().by_pin.remove(&self.id);
    }
}
