//! Whether workers can take partitions that have no owner, one by one or all together.
//!
//! A pool grants only what a worker could use. The grant, its return and the assignment of a whole network all ask here, so that
//! they agree: otherwise a grant could be returned and made again for ever.

use std::cmp::Reverse;

use quorate_core::{
    Name, Partition, PartitionId, PartitionState, Resources, State, internal::room::Room,
};

use super::queue::shape;

/// Partitions that this many workers can take count as equally easy to place.
const CHOICES_MAX: usize = 8;

/// The room that workers have left, after the partitions that were given a place here.
#[derive(Debug, Clone)]
pub(crate) struct Vacancies<'a> {
    state: &'a State,
    room: Room<'a>,
    /// The last demand that found a worker, and that worker. Trying it first skips the workers that are full.
    last: Option<(&'a Resources, Name)>,
}

/// Places unowned partitions all together, or not at all. The search is greedy, and can miss a tight fit.
#[must_use]
pub fn place_together(state: &State, ids: &[PartitionId]) -> Option<Vec<(PartitionId, Name)>> {
    Vacancies::of(state).take_all(ids).ok()
}

impl<'a> Vacancies<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        Self { state, room: Room::of(state), last: None }
    }

    /// Returns a worker that can take a partition. That may be the drained one that has released it.
    pub(crate) fn find(&mut self, id: &PartitionId) -> Option<Name> {
        let demand = &self.state.partition(id)?.demand;
        if let Some((last, worker)) = &self.last
            && *last == demand
            && self.room.fits(id, worker)
        {
            return Some(worker.clone());
        }

        let worker = self.room.first_fit(id).or_else(|| Some(self.room.fallback(id)?.worker))?;
        self.last = Some((demand, worker.clone()));
        Some(worker)
    }

    /// Gives a partition a place, if there is one.
    pub(crate) fn take(&mut self, id: &PartitionId) -> Option<Name> {
        let worker = self.find(id)?;
        self.room.reserve(id, &worker);
        Some(worker)
    }

    /// Gives each partition a place: first those with the fewest choices, then the largest. If one finds none, returns it and
    /// changes nothing.
    pub(crate) fn take_all(
        &mut self,
        ids: &[PartitionId],
    ) -> Result<Vec<(PartitionId, Name)>, PartitionId> {
        let mut trial = self.clone();
        let mut ordered: Vec<&PartitionId> = ids.iter().collect();
        ordered.sort_by_cached_key(|id| {
            let demand = self.state.partition(id).map(|partition| shape(&partition.demand));
            (trial.room.takers(id, CHOICES_MAX).len(), Reverse(demand))
        });

        let mut places = Vec::with_capacity(ids.len());
        for id in ordered {
            places.push((id.clone(), trial.take(id).ok_or_else(|| id.clone())?));
        }
        *self = trial;
        Ok(places)
    }
}

/// Returns the partitions of a network that have no owner.
pub(crate) fn unowned_in(state: &State, network: &Name) -> Vec<PartitionId> {
    let all = state.all_in::<Partition>(network);
    all.filter(|(_, found)| found.state == PartitionState::Unassigned).map(|(id, _)| id).collect()
}
