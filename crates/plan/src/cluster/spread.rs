//! Spreads the shards of a process over workers.
//!
//! This ranks above balance and traffic and below every hard constraint: shards share a worker when
//! no other can take them. Invariant: no optional move co-locates a shard with more of its
//! siblings, so spreading and balancing cannot undo each other.

use quorate_core::plan::MoveReason;

use super::{balance::Budget, rebalance::Draft};

impl Draft<'_> {
    /// Moves shards to those of the `takers` that have fewer of their siblings, within a budget if there is one.
    pub(super) fn spread(&mut self, takers: impl Fn(u32) -> bool, mut budget: Option<Budget>) {
        // Highest first: the first shard shares its partition with other processes.
        for partition in self.usage.view.groups.members().into_iter().rev() {
            let usage = &self.usage;
            let here = usage.of(partition).map_or(0, |home| usage.siblings(partition, home));
            if here == 0 || !self.is_movable(partition) {
                continue;
            }
            let takers = self.by_load().filter(|to| takers(*to) && usage.fits(partition, *to));
            let best = takers.min_by_key(|to| usage.siblings(partition, *to));
            let Some(to) = best.filter(|to| usage.siblings(partition, *to) < here) else {
                continue;
            };
            let size = usage.size(partition, &self.totals);
            if budget.as_mut().is_some_and(|it| !it.take(size, self.moves.is_empty())) {
                return;
            }
            self.shift(partition, to, MoveReason::Balance);
        }
    }
}
