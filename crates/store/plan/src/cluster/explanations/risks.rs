//! What the loss of several workers at once would cost.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, OwnerState, Partition, PartitionId, PartitionState, State, WorkerState,
    internal::{
        policy::of_partition,
        replicas::{promotable, standbys_of, wanted_standbys},
        status,
    },
    registry::plan::Plan,
};

use crate::cluster::{
    balancing::rebalance::rebalance,
    policy::{BalancePolicy, MoveScope},
    view::{ClusterView, selection::Selection},
};

/// Plans the mandatory moves after the loss of workers. Unknown names are skipped.
#[must_use]
pub fn plan_without<'a>(
    mut view: ClusterView,
    policy: &BalancePolicy,
    lost: impl IntoIterator<Item = &'a Name>,
) -> Plan {
    for name in lost {
        view.worker(name)
            .into_iter()
            .for_each(|it| view.workers[it as usize].state = WorkerState::Down);
    }
    rebalance(&view, &BalancePolicy { moves: MoveScope::Needed, ..*policy })
}

/// Returns the partitions that the loss would harm beyond an ordinary failover, each with the reason. `plan` is that of the loss.
#[must_use]
pub fn risks(state: &State, lost: &BTreeSet<Name>, plan: &Plan) -> BTreeMap<PartitionId, String> {
    let (mut risks, mut has_standbys) = (BTreeMap::new(), BTreeMap::new());
    let mut groups = BTreeMap::<_, Vec<(PartitionId, bool, bool)>>::new();
    let networks = Selection::around_workers(state, [], lost).networks(state);
    let partitions = networks.iter().flat_map(|name| state.all_in::<Partition>(name));
    for (id, partition) in partitions.filter(|(_, it)| it.state != PartitionState::Deleted) {
        let is_hit = partition.owner.as_ref().is_some_and(|it| lost.contains(&it.worker));
        let survives = !is_hit
            && partition.state == PartitionState::Assigned
            && status::of_partition(state, &id).is_none_or(|it| it.state == OwnerState::Serving)
            && of_partition(state, &id).is_none_or(|it| it.moved_ms.is_none());
        let survives = survives || promotable(state, &id).iter().any(|it| !lost.contains(*it));
        let loses_copy = is_hit
            || standbys_of(state, &id).iter().any(|it| it.is_ready && lost.contains(&it.worker));
        let known = has_standbys.entry(id.network.clone());
        if loses_copy
            && !survives
            && *known.or_insert_with(|| wanted_standbys(state, &id.network) > 0)
        {
            risks.insert(id.clone(), "no ready copy would be left".to_owned());
        }
        // The members of a group stand in for one that has to wait for its worker.
        if is_hit
            && partition.apart.is_empty()
            && plan.rejected.binary_search_by(|it| it.partition.cmp(&id)).is_ok()
        {
            risks.insert(id.clone(), "no other worker could take it".to_owned());
        }
        for group in &partition.apart {
            groups.entry((id.network.clone(), group)).or_default().push((
                id.clone(),
                is_hit,
                survives,
            ));
        }
    }
    groups.retain(|_, members| members.len() > 1 && members.iter().all(|(.., survives)| !survives));
    for ((_, group), members) in groups {
        let hit = members.into_iter().filter(|(_, is_hit, _)| *is_hit);
        risks.extend(
            hit.map(|(id, ..)| (id, format!("no member of its group {group} would be served"))),
        );
    }
    risks
}
