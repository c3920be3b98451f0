//! Which of a pool's allocations workers could use, during one pass.
//!
//! A grant returns to the queue when no worker can take its partition, and a request is considered only while one can. Grants
//! that are not assigned yet count as having their place, so that ten licences do not go to partitions that wait for one GPU.
//!
//! The exception is a partition that is held for its former owner's return, as in a restart grace.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, Partition, PartitionId, PartitionState, State, internal::policy::of_partition,
};

use super::vacancies::{Vacancies, unowned_in};
use crate::cluster::{
    holds::{Cause, Holds},
    view::selection::Selection,
};

/// Reads workers and holds only when it is asked, so that a pool without partitions pays nothing.
pub(super) struct Takers<'a> {
    state: &'a State,
    now_ms: u64,
    /// By set or network.
    holds: BTreeMap<Name, Holds>,
    /// The room that workers have now.
    free: Option<Vacancies<'a>>,
    /// The unowned partitions that have their grants.
    granted: BTreeSet<PartitionId>,
    /// The room that is left after those.
    left: Option<Vacancies<'a>>,
    /// When the first restart grace that keeps a grant ends.
    pub(super) next_ms: Option<u64>,
}

impl<'a> Takers<'a> {
    pub(super) fn new(state: &'a State, now_ms: u64) -> Self {
        let granted = BTreeSet::new();
        Self {
            state,
            now_ms,
            holds: BTreeMap::new(),
            free: None,
            granted,
            left: None,
            next_ms: None,
        }
    }

    /// Returns whether an unowned partition keeps its grant. If so, it counts as having a place.
    pub(super) fn keeps(&mut self, id: &PartitionId) -> bool {
        if self.awaits_restart(id) {
            return true;
        }
        let has_place = self.free().find(id).is_some();
        if has_place {
            self.granted.insert(id.clone());
        }
        has_place
    }

    /// Like `keeps`, for all unowned partitions of a network together.
    pub(super) fn keeps_network(&mut self, network: &Name) -> bool {
        let mut unowned = unowned_in(self.state, network);
        unowned.retain(|id| !self.awaits_restart(id));
        if unowned.is_empty() {
            return true;
        }

        // A partition that is leaving its worker may free the room that the others need, as in a new version of the network.
        let is_leaving = |(_, partition): (_, &Partition)| {
            partition.owner.is_some() && partition.state != PartitionState::Assigned
        };
        let keeps = self.free().clone().take_all(&unowned).is_ok()
            || self.state.all_in::<Partition>(network).any(is_leaving);
        if keeps {
            self.granted.extend(unowned);
        }
        keeps
    }

    /// Returns whether a worker could take a partition if it had its grant.
    pub(super) fn can_take(&mut self, id: &PartitionId) -> bool {
        self.left().find(id).is_some()
    }

    /// Like `can_take`, for all unowned partitions of a network together. Returns one that would have no worker.
    pub(super) fn misfit(&mut self, network: &Name) -> Option<PartitionId> {
        let unowned = unowned_in(self.state, network);
        // The first test is that of `keeps_network`. The search is greedy, so the second does not imply it.
        let alone = self.free().clone().take_all(&unowned).err();
        alone.or_else(|| self.left().clone().take_all(&unowned).err())
    }

    /// Returns the room that is left for new grants.
    pub(super) fn left(&mut self) -> &mut Vacancies<'a> {
        let left = self.left.take().unwrap_or_else(|| {
            let mut left = self.free().clone();
            for id in &self.granted {
                left.take(id);
            }
            left
        });
        self.left.insert(left)
    }

    fn free(&mut self) -> &mut Vacancies<'a> {
        self.free.get_or_insert_with(|| Vacancies::of(self.state))
    }

    fn awaits_restart(&mut self, id: &PartitionId) -> bool {
        if !of_partition(self.state, id).is_some_and(|facts| facts.may_wait) {
            return false;
        }
        let (state, now_ms) = (self.state, self.now_ms);
        let decide = |name: &Name| Holds::within(state, &Selection::around(state, [name]), now_ms);
        let holds = self.holds.entry(id.network.clone()).or_insert_with_key(decide);
        let grace = holds
            .held
            .get(id)
            .filter(|held| matches!(held.cause, Cause::RestartGrace | Cause::Outage));
        let Some(grace) = grace else { return false };
        self.next_ms = Some(self.next_ms.map_or(grace.until_ms, |ms| ms.min(grace.until_ms)));
        true
    }
}
