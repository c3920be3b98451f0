//! Spreads what should not fail together: suspects of a crash loop and the shards of a process over workers, and
//! anti-affinity groups over zones, then racks. Before that, it keeps partitions from workers where they would fail,
//! or whose links are down.
//!
//! This ranks above balance and traffic and below every hard constraint. Invariant: no optional move increases a
//! partition's crowding, so spreading and balancing cannot undo each other.

use quorate_core::registry::plan::MoveReason;

use super::{links::Cuts, usage::Usage};
use crate::cluster::{balancing::rebalance::Draft, view::topology::DOMAIN_LEVELS};

/// How many others a partition would fail together with on some worker. Lower is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Crowding {
    aversion: usize,
    cuts: Cuts,
    suspects: usize,
    siblings: usize,
    nearby: [usize; DOMAIN_LEVELS],
}

impl Usage<'_> {
    pub(crate) fn crowding(&self, partition: u32, worker: u32) -> Crowding {
        let (view, home) = (self.view, self.of(partition));
        let suspects = view.suspicion(partition).zip(self.suspects.get(&worker));
        Crowding {
            aversion: view.aversion(partition, worker),
            cuts: self.cuts(partition, worker),
            suspects: suspects
                .map_or(0, |(own, all)| all - own * usize::from(home == Some(worker))),
            siblings: self.spread.siblings(&view.groups, partition, worker),
            nearby: self.spread.nearby(view, (partition, home), worker),
        }
    }

    /// Returns whether another worker might give a partition less than this crowding.
    pub(crate) fn is_crowded(&self, partition: u32, crowding: Crowding) -> bool {
        let least = self.spread.unavoidable(self.view, (partition, self.of(partition)));
        let is_uneven = crowding.nearby.iter().zip(least).any(|(count, least)| *count > least);
        crowding.aversion > 0
            || crowding.cuts != Cuts::default()
            || crowding.suspects > 0
            || crowding.siblings > 0
            || is_uneven
    }

    /// Returns whether a move would increase a partition's crowding, or use an avoided link.
    pub(crate) fn crowds(&self, partition: u32, from: u32, to: u32) -> bool {
        let there = self.crowding(partition, to);
        there.cuts != Cuts::default() || there > self.crowding(partition, from)
    }

    /// Like `crowds`, for the return to a former owner, which mere suspicion does not prevent.
    pub(crate) fn crowds_at_home(&self, partition: u32, from: u32, to: u32) -> bool {
        let crowding = |worker| Crowding { suspects: 0, ..self.crowding(partition, worker) };
        self.cuts(partition, to) != Cuts::default() || crowding(to) > crowding(from)
    }
}

impl Draft<'_> {
    /// Moves members of groups to those of the `takers` where they are less crowded.
    pub(crate) fn spread(&mut self, takers: impl Fn(u32) -> bool) {
        // Highest first: the first shard shares its partition with other processes.
        for partition in self.usage.view.groups.members().into_iter().rev() {
            let usage = &self.usage;
            let Some(home) = usage.of(partition) else { continue };
            let here = usage.crowding(partition, home);
            if !usage.is_crowded(partition, here)
                || !self.is_movable(partition)
                || self.is_out_of_budget(home)
            {
                continue;
            }
            let takers = self.by_load().filter(|to| takers(*to) && usage.fits(partition, *to));
            // Fewer cuts alone are no reason: `detour` decides when a link is worth a move.
            let takers = takers.filter(|to| usage.cuts(partition, *to) == Cuts::default());
            let crowding = |to: u32| Crowding { cuts: here.cuts, ..usage.crowding(partition, to) };
            if let Some(to) =
                takers.min_by_key(|to| crowding(*to)).filter(|to| crowding(*to) < here)
            {
                self.shift_within_budget(partition, to, MoveReason::Balance);
            }
        }
    }
}
