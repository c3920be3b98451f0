//! Reports the partitions that fit on no worker, and why.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_core::{
    internal::policy::network_label,
    registry::{
        component::MEMBER_LABEL,
        plan::{Obstacle, RejectedPartition},
    },
};

use crate::cluster::{balancing::rebalance::Draft, holds::Cause, placement::rules::Rule};

/// After this many pairs of a partition and a worker, obstacles are judged by a sample of the workers.
const PAIRS_MAX: usize = 1 << 22;
const SAMPLE: usize = 64;

/// Returns the unplaced partitions, sorted by id.
pub(crate) fn rejected(draft: &Draft<'_>) -> Vec<RejectedPartition> {
    let view = draft.usage.view;
    let mut unplaced: Vec<u32> = draft.unplaced.iter().map(|(partition, _)| *partition).collect();
    // One that only waits for its next attempt is a hold, not a lack of capacity.
    unplaced.retain(|it| {
        !view.is_tied(*it, |tie| tie.held == Some(Cause::Failed))
            || !draft.by_load().any(|worker| draft.usage.fits(*it, worker))
    });
    unplaced.sort_unstable_by_key(|partition| &view.partitions[*partition as usize].id);
    // Partitions that are equal in everything that the rules check have the same obstacle.
    let mut known = BTreeMap::new();
    let rejected = unplaced.into_iter().map(|it| {
        let requires = &view.partitions[it as usize].requires;
        let alike = (requires, view.groups.of(it), view.needs(it), draft.usage.of(it));
        let is_exact = known.len() * view.workers.len() < PAIRS_MAX;
        let workers = if is_exact { usize::MAX } else { SAMPLE };
        let blocked = known.entry(alike).or_insert_with(|| dominant_obstacle(draft, it, workers));
        RejectedPartition {
            partition: view.partitions[it as usize].id.clone(),
            blocked: blocked.clone(),
        }
    });
    rejected.collect()
}

/// Returns the rule that blocks a partition on the most workers, with its smallest violation. Workers that serve only
/// other sets or networks count last.
fn dominant_obstacle(draft: &Draft<'_>, partition: u32, workers: usize) -> Obstacle {
    let mut rules: Vec<(Rule<'_>, u32)> = Vec::new();
    let view = draft.usage.view;
    let reserved = view.ties.reserved.keys().copied().filter(|worker| view.is_active(*worker));
    let takers = draft.by_load().chain(reserved);
    let takers = takers.filter(|worker| draft.usage.of(partition) != Some(*worker));
    for blocked in takers.take(workers).filter_map(|worker| draft.usage.rule(partition, worker)) {
        match rules.iter_mut().find(|(rule, _)| rule.is_like(&blocked)) {
            Some((rule, count)) => {
                *count += 1;
                *rule = blocked.min(*rule);
            }
            None => rules.push((blocked, 1)),
        }
    }
    let served = network_label(&view.partitions[partition as usize].id.network);
    let is_relevant = |rule: &Rule<'_>| {
        let Rule::Label(name, value) = rule else { return true };
        *name != served && !view.shown_label(partition, name, value).starts_with(MEMBER_LABEL)
    };
    let most =
        rules.into_iter().max_by_key(|(rule, count)| (is_relevant(rule), *count, Reverse(*rule)));
    most.map_or(Obstacle::NoWorker, |(rule, _)| draft.usage.to_obstacle(partition, rule))
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Revision, WorkerState,
        fixtures::{name, partition, resources},
    };

    use super::*;
    use crate::cluster::{BalancePolicy, ClusterView, PartitionSpec, WorkerSpec, rebalance};

    #[test]
    fn workers_of_other_networks_do_not_hide_a_lack_of_capacity() {
        let serves = |network| BTreeMap::from([(network_label(&name(network)), "yes".into())]);
        let workers = [("a", "large"), ("b", "small"), ("c", "small")].map(|it| WorkerSpec {
            name: name(it.0),
            version: Revision(1),
            capacity: resources([("gpu", 1)]),
            labels: serves(it.1),
            partitions_max: 9,
            state: WorkerState::Active,
        });
        let mut large =
            PartitionSpec::new(partition("large/0"), Revision(1), resources([("gpu", 3)]));
        large.requires = serves("large").into();

        let view = ClusterView::new(workers.into(), vec![large], &[]).unwrap();
        let plan = rebalance(&view, &BalancePolicy::default());
        assert_eq!(
            plan.rejected[0].blocked,
            Obstacle::Capacity { resource: name("gpu"), missing: 2 }
        );
    }
}
