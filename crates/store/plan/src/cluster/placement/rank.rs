//! The one ranking of the workers that could get a copy of a partition: as its owner, as a standby, or by a detour.
//!
//! Each use breaks ties in its own way, by spread and then by load.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, PartitionId, PartitionState, State, WorkerState,
    internal::{moving_partitions, policy::needs_room, replicas::promotable, room::Room},
    registry::plan::MoveReason,
};

use super::{links::Cuts, usage::Usage};
use crate::cluster::{
    balancing::rebalance::Draft,
    holds::Holds,
    policy::BalancePolicy,
    view::{ClusterView, selection::ViewIndex},
};

/// How well a worker suits a partition. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// How likely the partition is to fail there.
    pub(crate) aversion: usize,
    /// Whether the worker is no ready standby.
    pub(crate) is_cold: bool,
    /// The partition's connections that would be on avoided links.
    pub(crate) cuts: Cuts,
    /// Whether it would have to catch up over an avoided link to the owner.
    pub(crate) is_cut_off: bool,
}

impl Rank {
    /// Returns whether nothing speaks against the worker.
    pub(crate) fn is_sound(self) -> bool {
        self.aversion == 0 && self.cuts == Cuts::default() && !self.is_cut_off
    }
}

impl Usage<'_> {
    pub(crate) fn rank(&self, partition: u32, worker: u32) -> Rank {
        let ties = &self.view.ties;
        let is_cold = !self.view.is_tied(partition, |it| it.standbys.contains(&(worker, true)));
        let owner = self.of(partition);
        let follows = is_cold
            && owner.is_some()
            && self.view.is_tied(partition, |it| !it.standbys.is_empty());
        let distrust = |from, to| ties.avoided.distrust(from, to).is_some();
        Rank {
            aversion: self.view.aversion(partition, worker),
            is_cold,
            cuts: self.cuts(partition, worker),
            is_cut_off: follows && (distrust(Some(worker), owner) || distrust(owner, Some(worker))),
        }
    }
}

/// Pairs each partition that is about to be released with its best ready standby. That is `None` if there is no choice:
/// it has fewer than two, or its target is one of them. Only a drain may end elsewhere than at its target: any other move
/// would be planned again.
///
/// A partition that [`needs_room`] gets the best worker that has it, and is left out if the others have taken it all.
/// `views` are those of the partitions' scopes.
#[must_use]
pub fn successors(
    views: &mut [&mut ClusterView],
    state: &State,
    partitions: Vec<PartitionId>,
    now_ms: u64,
) -> Vec<(PartitionId, Option<Name>)> {
    let choices = |id: &PartitionId| {
        let ready = promotable(state, id);
        let partition = state.partition(id)?;
        let owner = state.worker(&partition.owner.as_ref()?.worker)?;
        let is_open = partition
            .target
            .as_ref()
            .is_none_or(|it| owner.state == WorkerState::Draining && !ready.contains(&it));
        (ready.len() > 1 && is_open).then_some(ready)
    };
    let needs_room =
        |id: &PartitionId| state.partition(id).is_some_and(|it| needs_room(state, id, it));
    if partitions.iter().all(|id| choices(id).is_none() && !needs_room(id)) {
        return partitions.into_iter().map(|id| (id, None)).collect();
    }

    let index = ViewIndex::of(views.iter().map(|view| &**view));
    let with_choice = partitions.iter().filter(|id| choices(id).is_some() || needs_room(id));
    let needed: BTreeSet<usize> =
        with_choice.filter_map(|id| index.position(&id.network)).collect();
    for &at in &needed {
        let holds = Holds::within(state, &views[at].selection, now_ms);
        views[at].tie(state, &holds);
    }
    let policy = BalancePolicy::of(state.settings());
    let mut drafts: BTreeMap<usize, Draft<'_>> =
        needed.into_iter().map(|at| (at, Draft::new(&*views[at], policy))).collect();
    count_begun_moves(&mut drafts, &index, state);

    let mut room = Room::of(state).with_untargeted();
    // The others leave in any case, so they take their room first.
    for id in partitions.iter().filter(|id| !needs_room(id)) {
        match state.partition(id).and_then(|partition| partition.target.as_ref()) {
            Some(target) => room.reserve(id, target),
            None => _ = room.reserve_anywhere(id),
        }
    }

    let mut choose = |id: &PartitionId| {
        let draft = drafts.get_mut(&index.position(&id.network)?)?;
        let view = draft.usage.view;
        let partition = view.partition(id)?;
        let names = if needs_room(id) {
            drain_candidates(draft, &mut room, state, id)
        } else {
            choices(id)?.into_iter().cloned().collect()
        };
        let usage = &draft.usage;
        let best = names.iter().filter_map(|name| view.worker(name)).min_by_key(|worker| {
            (!usage.fits(partition, *worker), usage.rank(partition, *worker), usage.load(*worker))
        })?;

        let name = &view.workers[best as usize].name;
        draft.shift(partition, best, MoveReason::Place);
        room.reserve(id, name);
        Some(name.clone())
    };
    let mut chosen: Vec<_> = partitions.into_iter().map(|id| (id.clone(), choose(&id))).collect();
    chosen.retain(|(id, successor)| successor.is_some() || !needs_room(id));
    chosen
}

/// Counts each partition that is on its way at its target, so that the next ones spread evenly.
fn count_begun_moves(drafts: &mut BTreeMap<usize, Draft<'_>>, index: &ViewIndex, state: &State) {
    for (key, _, partition) in moving_partitions(state) {
        if partition.state != PartitionState::Assigned
            && let Some(target) = &partition.target
            && let Some(id) = key.as_partition()
            && let Some(draft) = index.position(&id.network).and_then(|at| drafts.get_mut(&at))
            && let Some(target) = draft.usage.view.worker(target)
            && let Some(number) = draft.usage.view.partition(&id)
            && draft.usage.of(number) != Some(target)
        {
            draft.shift(number, target, MoveReason::Place);
        }
    }
}

/// Returns the workers with room among which a drained partition's next owner is chosen. Its target may have warmed up, and
/// placement knows its zones and its traffic, so either is the only candidate if it has room.
fn drain_candidates(
    draft: &mut Draft<'_>,
    room: &mut Room<'_>,
    state: &State,
    id: &PartitionId,
) -> Vec<Name> {
    let view = draft.usage.view;
    let ready = promotable(state, id);
    let target = state.partition(id).and_then(|partition| partition.target.as_ref());
    if let Some(target) = target
        && (ready.is_empty() || ready.contains(&target))
        && room.fits(id, target)
    {
        return vec![target.clone()];
    }

    if ready.is_empty()
        && let Some(best) = view.partition(id).and_then(|number| draft.choose(number))
        && room.fits(id, &view.workers[best as usize].name)
    {
        return vec![view.workers[best as usize].name.clone()];
    }
    room.takers(id, usize::MAX)
}
