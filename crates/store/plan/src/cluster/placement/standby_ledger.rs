//! What one plan of standbys leaves to the next, so that a change to a few partitions of a large set does not examine all.
//!
//! A partial plan examines the partitions that have changed, are in trouble, or lack a ready standby. A full plan also finds the
//! standbys that could be placed better. It follows any change of workers, options or networks, and the change of 1% of the
//! partitions of sets. So in the long run, one change costs the examination of a hundred partitions.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, PartitionId, Replicas, State,
    internal::{
        policy::{active_in, alone},
        replicas,
    },
};

use super::links::AvoidedLinks;
use crate::cluster::{
    holds::Holds,
    moves::lag::Lag,
    view::{ClusterView, amounts::Amounts, holdings::Totals},
};

/// A full plan is due once one in this many partitions has changed.
const PARTITIONS_PER_CHANGE: usize = 100;

/// The leader's memory between plans of standbys, for one view.
#[derive(Debug, Default)]
pub struct StandbyLedger {
    pub(super) lag: Lag,
    pub(super) counts: Counts,
    /// The partitions that the next plan examines in any case.
    pub(super) pending: BTreeSet<PartitionId>,
    /// What each partition with standbys adds to `counts`.
    counted: BTreeMap<PartitionId, Counted>,
    /// Those of the last full plan. `None` if the next plan must be full.
    circumstances: Option<Circumstances>,
    /// The number of changes since then.
    changes: usize,
}

/// The standbys on each worker, except those that leave and the targets of moves.
#[derive(Debug, Clone, Default)]
pub(super) struct Counts {
    /// By worker: their number, and what they need of each resource.
    pub(super) loads: Vec<(usize, Totals)>,
    /// How many standbys each owner has on each other worker. Even numbers spread its failover.
    pub(super) pairs: BTreeMap<(u32, u32), usize>,
}

#[derive(Debug)]
struct Counted {
    owner: Option<u32>,
    workers: Vec<u32>,
    needs: Amounts,
}

/// What decides where standbys may be, and can change without a worker's record.
#[derive(Debug, PartialEq, Eq)]
struct Circumstances {
    resources: Vec<Name>,
    takers: Vec<u32>,
    /// The workers that have no room left.
    full: Vec<u32>,
    closed: BTreeSet<Name>,
    reserved: Vec<(Name, PartitionId)>,
    links: AvoidedLinks,
}

impl StandbyLedger {
    /// Notes that a partition, its status or its standbys have changed.
    pub fn note(&mut self, id: PartitionId) {
        if self.circumstances.is_some() {
            self.changes += 1;
            self.pending.insert(id);
        }
    }

    /// Makes the next plan a full one, since something other than a partition has changed.
    pub fn forget(&mut self) {
        self.circumstances = None;
    }

    /// Updates the counts and clocks. Returns the partitions to examine, or `None` for all.
    pub(super) fn follow(
        &mut self,
        view: &ClusterView,
        state: &State,
        holds: &Holds,
        now_ms: u64,
    ) -> Option<BTreeSet<PartitionId>> {
        let circumstances = Some(Circumstances::of(view, state, holds));
        let mut ids = std::mem::take(&mut self.pending);
        let is_partial = self.circumstances == circumstances
            && (self.changes + 1) * PARTITIONS_PER_CHANGE < view.of_sets.len()
            && ids.iter().all(|id| view.sums.by_set.contains_key(&id.network));

        let networks = view.network_names();
        if is_partial {
            let active = networks.iter().flat_map(|name| active_in(state, name));
            ids.extend(active.map(|(id, _)| id.clone()));
        } else {
            let records = networks.iter().flat_map(|name| state.all_in::<Replicas>(name));
            ids = records.map(|(id, _)| id).collect();
            let loads = vec![(0, Totals::new()); view.workers.len()];
            self.counts = Counts { loads, pairs: BTreeMap::new() };
            self.counted.clear();
            self.circumstances = circumstances;
            self.changes = 0;
        }

        self.lag.follow(state, &ids, now_ms);
        for id in &ids {
            self.recount(view, state, id);
        }
        is_partial.then_some(ids)
    }

    fn recount(&mut self, view: &ClusterView, state: &State, id: &PartitionId) {
        if let Some(Counted { owner, workers, needs }) = self.counted.remove(id) {
            for worker in workers {
                self.counts.change(owner, worker, &needs, -1);
            }
        }

        let Some(record) = replicas::of_partition(state, id) else { return };
        let Some(partition) = view.partition(id) else { return };
        let staying = record.standbys.iter().filter(|standby| {
            !standby.is_leaving && Some(&standby.worker) != record.target.as_ref()
        });
        let workers: Vec<u32> =
            staying.filter_map(|standby| view.worker(&standby.worker)).collect();
        let owner = view.worker_of[partition as usize];
        let needs = view.needs(partition).clone();
        for &worker in &workers {
            self.counts.change(owner, worker, &needs, 1);
        }
        self.counted.insert(id.clone(), Counted { owner, workers, needs });
    }
}

impl Counts {
    /// Counts one standby more or less on a worker.
    pub(super) fn change(&mut self, owner: Option<u32>, worker: u32, needs: &Amounts, by: i8) {
        let (count, totals) = &mut self.loads[worker as usize];
        *count = count.saturating_add_signed(by.into());
        for (resource, need) in needs.iter() {
            let sum = totals.entry(resource).or_default();
            *sum = sum.saturating_add_signed(need.cast_signed() * i128::from(by));
        }
        if let Some(owner) = owner {
            let pair = self.pairs.entry((owner, worker)).or_default();
            *pair = pair.saturating_add_signed(by.into());
        }
    }
}

impl Circumstances {
    fn of(view: &ClusterView, state: &State, holds: &Holds) -> Self {
        let holdings = &view.sums.holdings;
        let is_full = |worker: &u32| {
            let at = *worker as usize;
            let mut used = holdings.used[at].iter();
            holdings.members[at].len() as u64 >= view.workers[at].partitions_max
                || used.any(|(resource, used)| *used >= view.capacity(*worker, *resource))
        };
        Self {
            resources: view.resources.clone(),
            takers: takers(view, state).collect(),
            full: view.worker_numbers().filter(is_full).collect(),
            closed: holds.closed.clone(),
            reserved: alone(state).map(|(worker, id)| (worker.clone(), id.clone())).collect(),
            links: holds.links.clone(),
        }
    }
}

/// Returns the workers that can be standbys.
pub(super) fn takers(view: &ClusterView, state: &State) -> impl Iterator<Item = u32> {
    view.worker_numbers().filter(move |number| {
        let worker = state.worker(&view.workers[*number as usize].name);
        view.is_active(*number) && worker.is_some_and(|it| replicas::keeps_standbys(state, it))
    })
}
