//! Counts the records, events and changes that a thread visits, so that tests can compare costs without a clock.
//!
//! Only builds with debug assertions count.

use std::cell::Cell;

thread_local! {
    static VISITED: Cell<u64> = const { Cell::new(0) };
}

/// Counts one visit.
#[inline]
pub(crate) fn visit() {
    if cfg!(debug_assertions) {
        VISITED.set(VISITED.get() + 1);
    }
}

/// Returns the number of visits on this thread so far.
#[must_use]
pub fn visited() -> u64 {
    VISITED.get()
}
