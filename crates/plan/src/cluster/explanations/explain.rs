//! Explanations of a partition's placement, and what-if plans for a lost worker.

use quorate_core::{
    Name, PartitionId,
    registry::plan::{Alternative, Explanation, Plan, Verdict},
};

use super::risks::plan_without;
use crate::cluster::{
    placement::{
        fair_share::{FAIR_PPM, FairShare},
        usage::Usage,
    },
    policy::BalancePolicy,
    view::ClusterView,
};

/// Explains a partition's placement by comparing all other workers. Returns `None` if there is no
/// such partition. The result's `leaving` is always `None`.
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
