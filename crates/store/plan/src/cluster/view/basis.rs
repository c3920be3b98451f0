//! Collects the records and occupancies that a plan depends on, as [`Basis`] specifies.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Revision,
    registry::plan::{Basis, Occupancy},
};

use super::ClusterView;
use crate::cluster::balancing::rebalance::Step;

/// Returns the basis of `moves`. The plan is stale if any of it changes.
pub(crate) fn basis(view: &ClusterView, moves: &[Step]) -> Basis {
    if moves.is_empty() {
        return Basis::default();
    }
    let mut records: BTreeMap<Key, Revision> = view.settings.iter().cloned().collect();
    for step in moves {
        let partition = &view.partitions[step.partition as usize];
        records.insert(Key::partition(&partition.id), partition.version);
        let network = &partition.id.network;
        if let Some(version) = view.networks.get(network) {
            let key = if view.is_of_set(step.partition) { Key::set } else { Key::network };
            records.insert(key(network), *version);
        }
        for worker in step.from.into_iter().chain([step.to]) {
            let worker = &view.workers[worker as usize];
            records.insert(Key::worker(&worker.name), worker.version);
        }
    }
    let targets: BTreeSet<u32> = moves.iter().map(|step| step.to).collect();
    Basis { records: records.into_iter().collect(), targets: occupancies(view, &targets) }
}

/// Returns the occupancy of `workers` before any move.
fn occupancies(view: &ClusterView, workers: &BTreeSet<u32>) -> Vec<Occupancy> {
    let occupancy = |worker: &u32| {
        let members = &view.sums.holdings.members[*worker as usize];
        let newest = members.iter().map(|it| view.partitions[*it as usize].version).max();
        Occupancy {
            worker: view.workers[*worker as usize].name.clone(),
            partitions: u32::try_from(members.len()).unwrap_or(u32::MAX),
            newest: newest.unwrap_or(Revision(0)),
        }
    };
    workers.iter().map(occupancy).collect()
}
