//! Changes the parallelism (number of instances) of processes.
//!
//! Invariants: parallelism stays within the process's bounds; a partition's demand, declared load
//! and pool grant follow from it; regardless of who proposes it, no change overcommits a resource
//! that a worker declares, or makes a partition need more than its pool can grant. Resources that a
//! worker does not declare are unlimited, as in placement.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::{
    allocations::{
        apply::{
            allocation::{Uses, resize},
            holding,
        },
        grant::{status_of, union},
        needs::Needs,
        pool::AllocationState,
        sums::Sums,
    },
    base::{
        key::{AllocationId, Key, PartitionId},
        level::{WITH_NEEDS, WITH_RESIZED_GRANTS},
        name::Name,
        resources::Resources,
    },
    dataflow::network::demand,
    registry::apply::{
        ownership::{not_stale, partition, put},
        worker::worker,
    },
    store::{
        apply::draft::Draft,
        command::{ScaleProcesses, ScaledProcess},
        record::{Network, Owner, Partition, PartitionState, Process, Record},
        rejection::{Reason, Rejection},
        reply::Reply,
    },
};

/// Applies all parallelism changes, or none if one is rejected. The reply counts the changed
/// processes.
pub(crate) fn scale(draft: &mut Draft<'_>, command: &ScaleProcesses) -> Result<Reply, Rejection> {
    not_stale(draft, &command.basis)?;
    let network = match draft.get(&Key::network(&command.network)).map(|it| &it.value) {
        Some(Record::Network(network)) => network.clone(),
        _ => {
            let message = format!("no network {}", command.network);
            return Err(Rejection::new(Reason::NotFound, message));
        }
    };
    let total = demand(&network.spec.processes);
    let mut uses: BTreeMap<Name, Sums> = BTreeMap::new();
    let mut needs = Vec::new();
    let mut changed = 0;
    for (index, wanted) in by_partition(&network, &command.changes)? {
        let id = PartitionId::new(command.network.clone(), index);
        let key = Key::partition(&id);
        let live = partition(draft, &key).filter(|it| it.state != PartitionState::Deleted);
        let Some(before) = live else {
            return Err(Rejection::new(Reason::NotFound, format!("no partition {id}")));
        };
        let (after, count) = scaled(&network, &id, &before, &wanted)?;
        if count == 0 {
            continue;
        }
        changed += count;
        let load_ppm = after.demand.dominant_share_ppm(&total);
        if let Some(Owner { worker, .. }) = &after.owner {
            let now = uses.entry(worker.clone()).or_insert_with(|| needed(draft, worker));
            now.remove(&before.demand);
            now.add(&after.demand);
        }
        if !holding::has_worker_units(draft, &id, &after) {
            let message =
                format!("the units that the owner of {id} holds of its worker cannot change");
            let rejection = Rejection::new(Reason::CapacityExceeded, message);
            return Err(Rejection { field: "changes".into(), ..rejection });
        }
        let state = draft.state();
        let pooled = Needs::in_network(state, &network.spec.policy, &id, &after).pool;
        let amount = match pooled {
            _ if state.level() < WITH_NEEDS => after.demand.clone(),
            pooled => pooled.map(|wanted| wanted.amount).unwrap_or_default(),
        };
        needs.push((id, amount));
        put(draft, &key, Partition { load_ppm, ..after });
    }
    uses.iter().try_for_each(|(worker, now)| fits(draft, worker, now))?;
    regrant(draft, &needs)?;
    Ok(Reply::Changed { changed })
}

/// Resizes the partitions' pool grants to these amounts.
fn regrant(draft: &mut Draft<'_>, needs: &[(PartitionId, Resources)]) -> Result<(), Rejection> {
    let state = draft.state();
    if state.level() < WITH_RESIZED_GRANTS {
        return Ok(());
    }
    let is_granted = |id: &&AllocationId| {
        state.allocation(id).is_some_and(|it| matches!(it.state, AllocationState::Granted(_)))
    };
    let needs = needs.iter().filter(|(_, demand)| !demand.is_empty());
    let grants = needs.flat_map(|(id, demand)| {
        state.required_by(id).filter(is_granted).map(move |grant| (id, grant, demand))
    });
    let mut uses = Uses::default();
    let mut resize = |(_, grant, demand): &(&PartitionId, &AllocationId, &Resources)| {
        // A lease shrinks only once its worker reports that the instances have stopped.
        let leased = status_of(state, grant).map(|it| union(demand, &it.leased));
        let amount = leased.as_ref().unwrap_or(demand);
        let is_kept = (leased.is_some() || state.level() >= WITH_NEEDS)
            && state.allocation(grant).is_some_and(|it| it.amount == *amount);
        is_kept || resize(draft, &mut uses, grant, amount)
    };
    // Failed resizes are retried once, because shrinking some grants frees capacity for others.
    let left: Vec<_> = grants.filter(|it| !resize(it)).collect();
    let Some((id, grant, _)) = left.into_iter().find(|it| !resize(it)) else { return Ok(()) };
    let message = format!("pool {} does not have what {id} would need", grant.pool);
    let rejection = Rejection::new(Reason::CapacityExceeded, message);
    Err(Rejection { field: "changes".into(), ..rejection })
}

/// The requested parallelism of one partition's processes.
type Wanted<'a> = BTreeMap<&'a Name, u32>;

fn by_partition<'a>(
    network: &Network,
    changes: &'a [ScaledProcess],
) -> Result<BTreeMap<u32, Wanted<'a>>, Rejection> {
    let mut wanted: BTreeMap<u32, Wanted<'a>> = BTreeMap::new();
    for (at, change) in changes.iter().enumerate() {
        let ScaledProcess { partition, process: id, parallelism } = change;
        let Some(process) = process(network, id) else {
            return Err(Rejection::new(Reason::NotFound, format!("no process {id}")));
        };
        let (min, max) = (process.parallelism.min, process.parallelism.max);
        if !(min..=max).contains(parallelism) {
            let rule = format!("from {min} to {max}, as process {id} allows");
            return Err(Rejection::invalid(format!("changes[{at}].parallelism"), rule));
        }
        if wanted.entry(*partition).or_default().insert(id, *parallelism).is_some() {
            return Err(Rejection::invalid(
                format!("changes[{at}].process"),
                format!("not {id} twice"),
            ));
        }
    }
    Ok(wanted)
}

fn process<'a>(network: &'a Network, id: &Name) -> Option<&'a Process> {
    let processes = &network.spec.processes;
    processes.binary_search_by(|process| process.id.cmp(id)).ok().map(|at| &processes[at])
}

/// Returns the partition with its new parallelism and demand, and the number of changed processes.
fn scaled(
    network: &Network,
    id: &PartitionId,
    before: &Partition,
    wanted: &Wanted<'_>,
) -> Result<(Partition, u32), Rejection> {
    let mut after = Partition { demand: Resources::default(), ..before.clone() };
    let (mut found, mut changed) = (0, 0);
    for placed in &mut after.processes {
        if let Some(parallelism) = wanted.get(&placed.id) {
            found += 1;
            changed += u32::from(placed.parallelism != *parallelism);
            placed.parallelism = *parallelism;
        }
        if let Some(process) = process(network, &placed.id) {
            after.demand.add(&process.needs, placed.parallelism);
        }
    }
    if found < wanted.len() {
        let has = |id: &Name| before.processes.iter().any(|placed| placed.id == *id);
        let missing = wanted.keys().find(|process| !has(process));
        let missing = missing.map_or("", |process| process.as_str());
        let message = format!("partition {id} has no process {missing}");
        return Err(Rejection::new(Reason::NotFound, message));
    }
    Ok((after, changed))
}

/// Returns the total demand of a worker's partitions before the command.
fn needed(draft: &Draft<'_>, worker: &Name) -> Sums {
    draft.state().worker_use(worker).cloned().unwrap_or_default()
}

/// Checks a worker's capacity for each resource whose demand has increased.
fn fits(draft: &Draft<'_>, name: &Name, now: &Sums) -> Result<(), Rejection> {
    let Some(worker) = worker(draft, name) else { return Ok(()) };
    let before = needed(draft, name);
    let exceeded = worker.capacity.iter().find(|(resource, has)| {
        let needed = now.get(resource);
        needed > u128::from(*has) && needed > before.get(resource)
    });
    let Some((resource, has)) = exceeded else { return Ok(()) };
    let needed = now.get(resource);
    let message = format!("worker {name} has {has} of {resource}, {needed} would be needed");
    Err(Rejection { field: "changes".into(), ..Rejection::new(Reason::CapacityExceeded, message) })
}
