//! Explanations of a partition's placement, and what-if plans for a lost worker.

use quorate_core::{
    Name, PartitionId, PartitionState, State, WorkerState,
    registry::plan::{Alternative, Explanation, Obstacle, PlacementReason, Plan, Verdict},
};

use super::{
    reasons::{Inquiry, Reasons, workers::is_own},
    risks::plan_without,
};
use crate::cluster::{
    moves::operations::{may_have_operations, operations},
    placement::{
        fair_share::{FAIR_PPM, FairShare},
        usage::Usage,
    },
    policy::BalancePolicy,
    view::ClusterView,
};

/// Explains a partition for an operator: its reason, and then the other workers of its set or network, or `only` that one.
/// Returns `None` if the view has no such partition.
#[must_use]
pub fn explain_with_reason(
    state: &State,
    id: &PartitionId,
    only: Option<&Name>,
    inquiry: Inquiry<'_>,
) -> Option<Explanation> {
    let mut explained = explain(inquiry.view, &BalancePolicy::of(state.settings()), id)?;
    let partition = state.partition(id)?;
    if partition.state == PartitionState::Releasing || partition.target.is_some() {
        explained.leaving = partition.owner.as_ref().map(|owner| owner.worker.clone());
    }

    // The view leaves out workers that are down.
    if let Some(worker) = only.filter(|name| inquiry.view.worker(name).is_none()) {
        let verdict = Verdict::Blocked(Obstacle::Down);
        explained.others.push(Alternative { worker: worker.clone(), verdict });
    }
    explained.others.retain(|Alternative { worker: name, .. }| {
        let is_wanted = match only {
            Some(only) => name == only,
            None => state.worker(name).is_some_and(|worker| is_own(state, id, partition, worker)),
        };
        is_wanted && (inquiry.may_name)(name)
    });

    let now_ms = inquiry.now_ms.max(state.time_ms());
    let operations = match may_have_operations(state, &inquiry.view.selection) {
        true => operations(inquiry.view, state, now_ms),
        false => Vec::new(),
    };
    let reason =
        Reasons::within(state, &inquiry.view.selection, now_ms, operations).reason(id, inquiry);
    explained.reason = reason.map(|reason| PlacementReason {
        cause: reason.cause.as_str().to_owned(),
        text: reason.text,
        worker: reason.worker,
        until_ms: reason.until_ms,
        left_ms: reason.until_ms.map(|until_ms| until_ms.saturating_sub(now_ms)),
    });
    Some(explained)
}

/// Explains a partition's placement by comparing all other workers. Returns `None` if there is no
/// such partition. The result's `leaving` and `reason` are always `None`.
#[must_use]
pub fn explain(
    view: &ClusterView,
    policy: &BalancePolicy,
    id: &PartitionId,
) -> Option<Explanation> {
    let partition = view.partition(id)?;
    let usage = Usage::new(view);
    let fair = usage.fair_share_for(partition);
    let home = usage.of(partition);
    let others = view.worker_numbers().filter(|worker| home != Some(*worker));
    let mut others: Vec<(u64, i64, Alternative)> = others
        .map(|worker| {
            let verdict = verdict(&usage, policy, fair, partition, worker);
            let rank = match &verdict {
                Verdict::Blocked(_) => (u64::MAX, i64::MAX),
                Verdict::Possible { traffic, over_ppm, .. } => (*over_ppm, *traffic),
            };
            let worker = view.workers()[worker as usize].name.clone();
            (rank.0, rank.1, Alternative { worker, verdict })
        })
        .collect();
    // The sort is stable, so ties stay in name order.
    others.sort_by_key(|(over, traffic, _)| (*over, *traffic));
    Some(Explanation {
        partition: id.clone(),
        worker: home.map(|worker| view.workers()[worker as usize].name.clone()),
        leaving: None,
        reason: None,
        traffic: home.map_or(0, |worker| usage.traffic(partition, worker)),
        load_ppm: home.map_or(0, |worker| usage.relative_loads()[worker as usize]),
        fair_ppm: FAIR_PPM,
        others: others.into_iter().map(|(.., other)| other).collect(),
    })
}

/// Explains why a partition is not on `worker`. Returns `None` if either does not exist, or if the
/// partition is on that worker.
#[must_use]
pub fn explain_worker(
    view: &ClusterView,
    policy: &BalancePolicy,
    id: &PartitionId,
    worker: &Name,
) -> Option<Verdict> {
    let (partition, worker) = (view.partition(id)?, view.worker(worker)?);
    let usage = Usage::new(view);
    let elsewhere = usage.of(partition) != Some(worker);
    elsewhere.then(|| verdict(&usage, policy, usage.fair_share_for(partition), partition, worker))
}

fn verdict(
    usage: &Usage<'_>,
    policy: &BalancePolicy,
    fair: FairShare,
    partition: u32,
    worker: u32,
) -> Verdict {
    match usage.view.workers()[worker as usize].state {
        WorkerState::Down => return Verdict::Blocked(Obstacle::Down),
        WorkerState::Draining => return Verdict::Blocked(Obstacle::Draining),
        _ => {}
    }
    if let Some(blocked) = usage.blocked(partition, worker) {
        return Verdict::Blocked(blocked);
    }
    let here = usage.of(partition).map_or(0, |home| usage.traffic(partition, home));
    let load_ppm = fair.load_with(usage, worker, partition);
    let ceiling = FAIR_PPM + u64::from(policy.tolerance.above_ppm);
    Verdict::Possible {
        traffic: usage.traffic(partition, worker).saturating_sub(here),
        load_ppm,
        over_ppm: load_ppm.saturating_sub(ceiling),
    }
}

/// Plans the mandatory moves that would follow if `worker` were lost now. Returns `None` if there
/// is no such worker.
#[must_use]
pub fn what_if_lost(view: &ClusterView, policy: &BalancePolicy, worker: &Name) -> Option<Plan> {
    view.worker(worker).map(|_| plan_without(view.clone(), policy, [worker]))
}
