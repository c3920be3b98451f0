//! Planning for the balancer, which also has moves in flight and workers that must get nothing yet.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Name, Settings, State, WorkerState, registry::plan::Plan};

use super::rebalance::{Draft, rebalance_with};
use crate::cluster::{
    holds::Holds, placement::fair_share::FairShare, policy::BalancePolicy, view::ClusterView,
};

/// A worker above this share of the fair load is hot: the cooldown of its partitions is cut short.
pub const HOT_PPM: u64 = 2_000_000;

/// What restrains a plan, other than the policy and cooldowns.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Restraints<'a> {
    /// Active workers that neither get nor give partitions for balance.
    pub excluded: &'a BTreeSet<Name>,
    /// The worker that each move in flight counts against.
    pub in_flight: &'a [Name],
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    /// Whether reports on links may be outdated, so that nothing should move because of one.
    pub doubts_links: bool,
}

impl<'a> Restraints<'a> {
    /// Takes the first fields in their order.
    #[must_use]
    pub fn new(excluded: &'a BTreeSet<Name>, in_flight: &'a [Name], now_ms: u64) -> Self {
        Self { excluded, in_flight, now_ms, doubts_links: false }
    }
}

/// A plan, and what has restrained it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Restrained {
    /// The plan.
    pub plan: Plan,
    /// Whether the moves in flight use up the budget of some fleet.
    pub is_out_of_budget: bool,
    /// Whether some fleet expects workers back.
    pub is_waiting: bool,
    /// Whether some worker gets no partitions for now: it is kept for probation, or cannot load.
    pub has_closed_workers: bool,
    /// Whether a later plan may differ although the state has not changed: a link is avoided, or a hold ends.
    pub changes_with_time: bool,
}

/// Like [`rebalance`](crate::cluster::rebalance), for a view that was kept up to date with `state`.
#[must_use]
pub fn rebalance_within(
    view: &mut ClusterView,
    state: &State,
    policy: &BalancePolicy,
    restraints: Restraints<'_>,
) -> Restrained {
    let holds = &Holds::within(state, &view.selection, restraints.now_ms);

    // Most plans move nothing. The ties of a large set's other partitions only decide which moves are best.
    let has_sets = !view.of_sets.is_empty();
    if has_sets {
        view.tie_movers(state, holds);
    } else {
        view.tie(state, holds);
    }
    let (mut plan, mut is_out_of_budget) = restrained_plan(view, policy, restraints);
    if has_sets && plan.moves().any(|planned| planned.from.is_some()) {
        view.tie(state, holds);
        (plan, is_out_of_budget) = restrained_plan(view, policy, restraints);
    }

    let (is_waiting, has_closed_workers) =
        (!view.ties.waiting.is_empty(), !view.ties.closed.is_empty());
    let changes_with_time = !view.ties.avoided.blame.is_empty() || holds.next_ms.is_some();
    Restrained { plan, is_out_of_budget, is_waiting, has_closed_workers, changes_with_time }
}

/// Like [`rebalance_with`], for a view that has its ties.
pub(crate) fn restrained_plan(
    view: &mut ClusterView,
    policy: &BalancePolicy,
    restraints: Restraints<'_>,
) -> (Plan, bool) {
    view.ties.avoided.repairs &= !restraints.doubts_links;
    let known = restraints.excluded.iter().filter_map(|name| view.worker(name));
    let active: Vec<u32> =
        known.filter(|it| view.is_active(*it) && !view.ties.closed.contains(it)).collect();
    let in_flight: Vec<u32> =
        restraints.in_flight.iter().filter_map(|name| view.worker(name)).collect();

    active.iter().for_each(|it| view.workers[*it as usize].state = WorkerState::Joining);
    let planned = rebalance_with(view, policy, &in_flight);
    active.iter().for_each(|it| view.workers[*it as usize].state = WorkerState::Active);
    planned
}

/// Returns the load of each active worker, in parts per million of its fleet's fair share. Idle fleets are omitted.
#[must_use]
pub fn relative_loads(view: &ClusterView) -> BTreeMap<Name, u64> {
    let draft = Draft::new(view, BalancePolicy::default());
    let usage = &draft.usage;
    let mut loads = BTreeMap::new();
    for workers in draft.fleets().values() {
        let fair = FairShare::among(usage, workers, None);
        if fair.is_idle() {
            continue;
        }
        for &worker in workers {
            loads.insert(view.workers[worker as usize].name.clone(), fair.load_of(usage, worker));
        }
    }
    loads
}

/// Returns whether a [relative load](relative_loads) is within the tolerance of balancing.
#[must_use]
pub fn is_tolerated(settings: &Settings, load_ppm: u64) -> bool {
    (1_000_000 - settings.balance_below_ppm..=1_000_000 + settings.balance_above_ppm)
        .contains(&load_ppm)
}

/// Returns those of `workers` in whose fleets no partition has a reported load.
#[must_use]
pub fn without_reported_loads(view: &ClusterView, mut workers: BTreeSet<Name>) -> BTreeSet<Name> {
    if view.observed.is_some() && !workers.is_empty() {
        let reported = view
            .partition_numbers()
            .filter(|it| view.partitions[*it as usize].observed_ppm.is_some());
        let hosts = reported.filter_map(|partition| view.worker_of[partition as usize]);
        let fleets: BTreeSet<usize> = hosts.map(|worker| view.fleets[worker as usize]).collect();
        workers.retain(|name| {
            view.worker(name).is_some_and(|it| !fleets.contains(&view.fleets[it as usize]))
        });
    }
    workers
}
