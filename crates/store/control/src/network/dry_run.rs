//! Dry run of an apply: the network is applied to a copy of the state. Pure.

use std::{
    cmp::{Reverse, max, min},
    collections::{BTreeMap, BTreeSet},
};

use quorate_core::{
    ApplyOutcome, KeyRange, Kind, Name, NetworkSpec, PartitionId, PartitionState, Process,
    ProcessEdge, Record, Rejection, Reply, Resources, Stamp, State, apply,
    dataflow::definition::NetworkOptions,
    registry::plan::{
        GranularityLimit, Layout, NetworkPlan, Obstacle, PartitionLayout, Plan, ProcessMove,
        ProcessReason, RejectedPartition,
    },
    store::rejection::Reason,
};
use quorate_plan::{
    COARSE_PPM, Strategies,
    cluster::{BalancePolicy, ClusterView, MoveScope, WorkerSpec, rebalance},
    imbalance_of_shares_ppm,
    internal::Excess,
};
use quorate_proto::convert::NetworkNumbers;

use super::planned::{Planned, plan_with_options, stored};

/// The result of a dry run of applying a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DryRun {
    /// The changes that the apply would make.
    pub plan: NetworkPlan,
    /// Summary figures of the resulting network.
    pub numbers: NetworkNumbers,
}

/// Applies a network to a copy of the state. `workers` are hypothetical workers to place it on;
/// `None` uses the registered ones.
///
/// # Errors
/// Fails with the rejection that a real apply would give, or if `workers` lists a worker twice.
pub fn dry_run(
    state: &State,
    strategies: &Strategies,
    name: &Name,
    spec: NetworkSpec,
    workers: Option<Vec<WorkerSpec>>,
) -> Result<DryRun, Rejection> {
    dry_run_with(state, strategies, name, spec, None, workers)
}

/// Like [`dry_run`], with the shard counts of `options`. `None` uses the stored options.
pub fn dry_run_with(
    state: &State,
    strategies: &Strategies,
    name: &Name,
    spec: NetworkSpec,
    options: Option<&NetworkOptions>,
    workers: Option<Vec<WorkerSpec>>,
) -> Result<DryRun, Rejection> {
    let mut then = state.clone();
    let (outcome, numbers) = match plan_with_options(state, strategies, name, spec, options)? {
        Planned::Unchanged(numbers) => (ApplyOutcome::Unchanged, numbers),
        Planned::Change(command, mut numbers) => {
            let applied = apply(&mut then, Stamp::at(state.time_ms()), &command);
            let Reply::ApplyNetwork { outcome, generation } = applied.outcome.result? else {
                let message = "the state machine replied to a different kind of command";
                return Err(Rejection::new(Reason::PreconditionFailed, message));
            };
            numbers.generation = generation;
            (outcome, numbers)
        }
    };
    let (before, after) = (layout(state, name), layout(&then, name));
    let moves = process_moves(&then, name, &before, &after);
    let mut placement = placement(&then, name, workers)?;
    if let Some(blocked) = pool_obstacle(&then, name) {
        reject_all(&mut placement, &after, &blocked);
    }
    Ok(DryRun { plan: NetworkPlan { outcome, before, after, moves, placement }, numbers })
}

/// Load deviation up to which partitions count as balanced.
const EVEN_PPM: u64 = 100_000;

/// Returns the partition layout of a stored network.
fn layout(state: &State, name: &Name) -> Layout {
    let range = KeyRange::in_network(Kind::Partition, name);
    let partitions = state.range(&range).filter_map(|(key, record)| {
        let Record::Partition(partition) = &record.value else { return None };
        let id = key.as_partition()?;
        (partition.state != PartitionState::Deleted).then(|| PartitionLayout {
            id,
            processes: partition.processes.iter().map(|process| process.id.clone()).collect(),
            demand: partition.demand.clone(),
            load_ppm: partition.load_ppm,
        })
    });
    let mut partitions: Vec<PartitionLayout> = partitions.collect();
    partitions.sort_by_key(|partition| partition.id.index());
    let loads: Vec<u64> = partitions.iter().map(|partition| partition.load_ppm).collect();
    let spec = stored(state, name).map(|(_, network)| &network.spec);
    let shares = spec.map_or([].as_slice(), |spec| &spec.policy.shares);
    let deviation_ppm = imbalance_of_shares_ppm(&loads, shares);
    let limited = spec.filter(|_| deviation_ppm > EVEN_PPM);
    let limited = limited.and_then(|spec| granularity(spec, &partitions));
    Layout { partitions, deviation_ppm, limited }
}

/// Returns the network's largest process, if it is large relative to the mean partition.
fn granularity(spec: &NetworkSpec, partitions: &[PartitionLayout]) -> Option<GranularityLimit> {
    let total = demand(partitions);
    let mean =
        partitions.iter().map(|it| it.load_ppm).sum::<u64>() / partitions.len().max(1) as u64;
    let share = |process: &Process| {
        let mut needs = Resources::default();
        needs.add(&process.needs, process.parallelism.min);
        needs.dominant_share_ppm(&total)
    };
    let shares = spec.processes.iter().map(|process| (share(process), Reverse(&process.id)));
    let (share, Reverse(process)) = shares.max()?;
    let share_ppm = share.saturating_mul(1_000_000) / mean.max(1);
    let limited = GranularityLimit { process: process.clone(), share_ppm };
    (share_ppm > u64::from(COARSE_PPM)).then_some(limited)
}

/// Sums the demand of all partitions.
fn demand(partitions: &[PartitionLayout]) -> Resources {
    partitions.iter().fold(Resources::default(), |mut sum, it| {
        sum.add(&it.demand, 1);
        sum
    })
}

/// Returns the processes that change partitions, sorted by id.
fn process_moves(then: &State, name: &Name, before: &Layout, after: &Layout) -> Vec<ProcessMove> {
    let Some((_, network)) = stored(then, name) else { return Vec::new() };
    let places = |layout: &Layout| -> BTreeMap<Name, u32> {
        let places = layout.partitions.iter();
        places
            .flat_map(|it| it.processes.iter().map(|process| (process.clone(), it.id.index())))
            .collect()
    };
    let (was, is) = (places(before), places(after));
    let gains = gains(&network.spec.connections, &was, &is);
    let remaining: BTreeSet<u32> = is.values().copied().collect();
    let total = demand(&after.partitions);
    let moved = network.spec.processes.iter().filter_map(|process| {
        let (from, to) = (was.get(&process.id).copied(), *is.get(&process.id)?);
        let gain = gains.get(&process.id).copied().unwrap_or(0);
        let reason = match from {
            Some(from) if from == to => return None,
            None => ProcessReason::New,
            Some(from) if !remaining.contains(&from) => ProcessReason::PartitionGone,
            Some(_) if gain > 0 => ProcessReason::Traffic,
            Some(_) => ProcessReason::Balance,
        };
        let mut needs = Resources::default();
        needs.add(&process.needs, process.parallelism.min);
        let share = from.map_or(0, |_| needs.dominant_share_ppm(&total));
        let cost = i64::try_from(share).unwrap_or(i64::MAX);
        let id = |index| PartitionId::new(name.clone(), index);
        let (process, from, to) = (process.id.clone(), from.map(id), id(to));
        Some(ProcessMove { process, from, to, reason, gain, cost })
    });
    moved.collect()
}

/// Returns the reduction in cross-partition traffic per moved process. An edge between two moved
/// processes counts for the one with the lower id, so the gains sum to the reduction of the cut
/// over the old edges.
fn gains<'a>(
    edges: &'a [ProcessEdge],
    was: &BTreeMap<Name, u32>,
    is: &BTreeMap<Name, u32>,
) -> BTreeMap<&'a Name, i64> {
    let mut gains: BTreeMap<&Name, i64> = BTreeMap::new();
    for edge in edges {
        let (one, other) = (min(&edge.from, &edge.to), max(&edge.from, &edge.to));
        let places =
            |places: &BTreeMap<Name, u32>| places.get(one).copied().zip(places.get(other).copied());
        let (Some(before), Some(after)) = (places(was), places(is)) else { continue };
        let mover = if before.0 == after.0 { other } else { one };
        let rate = i64::try_from(edge.rate).unwrap_or(i64::MAX);
        let gain = gains.entry(mover).or_default();
        *gain = match (before.0 == before.1, after.0 == after.1) {
            (false, true) => gain.saturating_add(rate),
            (true, false) => gain.saturating_sub(rate),
            _ => *gain,
        };
    }
    gains
}

/// Returns what keeps a network from ever being granted by its pool.
fn pool_obstacle(then: &State, name: &Name) -> Option<Obstacle> {
    let excess = Excess::of_network(then, name)?;
    let (pool, _) = stored(then, name)?.1.spec.policy.source()?;
    Some(Obstacle::Pool { reason: format!("the network can never fit pool {pool}: {excess}") })
}

/// Replaces a placement by one in which no partition gets a worker.
fn reject_all(placement: &mut Plan, layout: &Layout, blocked: &Obstacle) {
    let rejected = |found: &PartitionLayout| RejectedPartition {
        partition: found.id.clone(),
        blocked: blocked.clone(),
    };
    placement.rejected = layout.partitions.iter().map(rejected).collect();
    placement.waves.clear();
    placement.after = placement.before.clone();
}

/// Plans where the network's partitions that are unowned after the apply would be granted. No owned partition is moved.
fn placement(
    then: &State,
    name: &Name,
    workers: Option<Vec<WorkerSpec>>,
) -> Result<Plan, Rejection> {
    let view = match workers {
        None => ClusterView::placing_only(then, name),
        Some(workers) => ClusterView::of_network(then, name, workers),
    };
    let view = view.map_err(|error| Rejection::invalid("workers", error.to_string()))?;
    let policy = BalancePolicy { moves: MoveScope::Grants, ..BalancePolicy::of(then.settings()) };
    Ok(rebalance(&view, &policy))
}
