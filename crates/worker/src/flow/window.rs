//! Flow control: the limit on a connection's in-flight messages and bytes.
//!
//! Each edge has one guaranteed slot, for a message of any size. Without it, a path that uses a
//! connection twice could fill the window with messages that wait for each other (deadlock). Half
//! of the rest is reserved for the edges in equal parts, so that one edge cannot starve the next;
//! the other half is shared.

use std::collections::BTreeMap;

/// Messages and bytes.
type Amount = [u64; 2];

/// The limits of a connection, and their current usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Window {
    limits: WindowLimits,
    /// Each edge's usage beyond its guaranteed slot, by outlet.
    edges: BTreeMap<usize, Amount>,
    /// A cache, cleared when edges or limits change.
    budgets: Option<[Budget; 2]>,
}

/// The budget for messages, or for bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Budget {
    max: u64,
    used: u64,
    /// The amount reserved for each edge.
    reserve: u64,
    /// The total amount that is used or reserved.
    committed: u64,
}

impl Budget {
    fn new(max: u64, used: impl ExactSizeIterator<Item = u64> + Clone) -> Self {
        let reserve = max / 2 / used.len().max(1) as u64;
        Self {
            max,
            used: used.clone().sum(),
            reserve,
            committed: used.map(|it| it.max(reserve)).sum(),
        }
    }

    /// Returns the budget after an edge's usage has changed from `from` to `to`.
    fn after(self, from: u64, to: u64) -> Self {
        let committed = self.committed - from.max(self.reserve) + to.max(self.reserve);
        Self { used: self.used - from + to, committed, ..self }
    }

    fn allows(self, from: u64, to: u64) -> bool {
        let after = self.after(from, to);
        after.used <= self.max && (to <= self.reserve || after.committed <= self.max)
    }
}

/// The in-flight limits of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WindowLimits {
    /// Maximum number of messages. Each edge gets one, even if this is below the number of edges.
    pub messages_max: u64,
    /// Maximum number of bytes, not counting the oldest message of each edge.
    pub bytes_max: u64,
}

impl Window {
    pub(super) fn new(limits: WindowLimits) -> Self {
        Self { limits, edges: BTreeMap::new(), budgets: None }
    }

    pub(super) fn limits(&self) -> WindowLimits {
        self.limits
    }

    pub(super) fn set_limits(&mut self, limits: WindowLimits) {
        if self.limits != limits {
            (self.limits, self.budgets) = (limits, None);
        }
    }

    /// Adds an edge, given the sizes of its admitted messages, oldest first.
    pub(super) fn join(&mut self, edge: usize, sizes: impl Iterator<Item = u64>) {
        let used = sizes.skip(1).fold([0, 0], |[count, bytes], size| [count + 1, bytes + size]);
        self.edges.insert(edge, used);
        self.budgets = None;
    }

    /// Removes an edge. Returns whether the window is now unused.
    pub(super) fn leave(&mut self, edge: usize) -> bool {
        self.edges.remove(&edge);
        self.budgets = None;
        self.edges.is_empty()
    }

    /// Takes capacity for a message beyond the edge's guaranteed slot. Returns false if there is
    /// none.
    pub(super) fn take(&mut self, edge: usize, bytes: u64) -> bool {
        let budgets = self.budgets.get_or_insert_with(|| {
            let places = self.limits.messages_max.saturating_sub(self.edges.len() as u64);
            let max = [places, self.limits.bytes_max];
            [0, 1].map(|at| Budget::new(max[at], self.edges.values().map(|used| used[at])))
        });
        let Some(used) = self.edges.get_mut(&edge) else { return false };
        let next = [used[0] + 1, used[1] + bytes];
        let fits = (0..2).all(|at| budgets[at].allows(used[at], next[at]));
        if fits {
            *budgets = [0, 1].map(|at| budgets[at].after(used[at], next[at]));
            *used = next;
        }
        fits
    }

    /// Frees the capacity of a message of this size, which moves into the edge's guaranteed slot.
    pub(super) fn release(&mut self, edge: usize, bytes: u64) {
        let Some(used) = self.edges.get_mut(&edge) else { return };
        let next = [used[0] - 1, used[1] - bytes];
        if let Some(budgets) = &mut self.budgets {
            *budgets = [0, 1].map(|at| budgets[at].after(used[at], next[at]));
        }
        *used = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(window: &mut Window, edge: usize, bytes: u64) -> usize {
        std::iter::repeat_with(|| window.take(edge, bytes)).take_while(|it| *it).count()
    }

    #[test]
    fn no_edge_takes_the_reserve_of_another() {
        for (bytes, expected) in [(1, [75, 25]), (50, [15, 5])] {
            let mut window = Window::new(WindowLimits { messages_max: 102, bytes_max: 1_000 });
            (0..2).for_each(|edge| window.join(edge, [].into_iter()));
            assert_eq!([0, 1].map(|edge| fill(&mut window, edge, bytes)), expected);
        }
    }

    #[test]
    fn an_edge_that_joins_a_full_window_gets_what_is_released() {
        let mut window = Window::new(WindowLimits { messages_max: 102, bytes_max: 1_000 });
        window.join(0, [].into_iter());
        assert_eq!(fill(&mut window, 0, 1), 101, "alone it has everything");
        window.join(1, [].into_iter());
        assert_eq!(fill(&mut window, 1, 1), 0, "the limit holds");
        (0..11).for_each(|_| window.release(0, 1));
        assert_eq!([0, 1].map(|edge| fill(&mut window, edge, 1)), [0, 10]);
        assert_eq!([window.leave(0), window.leave(1)], [false, true]);
    }
}
