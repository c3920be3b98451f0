//! Plans the command that applies a spec to a state. Pure.

use std::collections::BTreeSet;

use quorate_core::{
    ApplyNetwork, Command, DescribedPartitions, Generation, Key, KeyRange, Kind, Name, Network,
    NetworkSpec, PartitionId, PartitionPolicy, PartitionState, Record, Rejection, ReshapeNetwork,
    Revision, State,
    dataflow::definition::{NetworkOptions, ShardCount},
    internal::sharded_spec,
    store::rejection::Reason,
};
use quorate_plan::{
    Multilevel, NetworkView, PartitionPlan, PartitionRequest, PlanError, Seed, Strategies,
    partition,
};
use quorate_proto::convert::NetworkNumbers;

use super::{
    definition::stored_options,
    division::{Division, Remainder},
    shards::{Counts, Logical, added, check_size},
    summary::summary,
};

/// Default partition count of a new network, unless it has fewer processes.
pub const PARTITIONS_DEFAULT: u32 = 4;

/// The result of planning an apply.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "one is made at a time, and taken apart at once")]
#[non_exhaustive]
pub enum Planned {
    /// No command is needed: the stored network already matches.
    Unchanged(NetworkNumbers),
    /// The command to propose, and summary figures of the resulting network.
    Change(Command, NetworkNumbers),
}

/// Returns the numbers of the network as it is after the plan.
#[must_use]
pub fn planned_numbers(planned: Planned) -> NetworkNumbers {
    let (Planned::Change(_, numbers) | Planned::Unchanged(numbers)) = planned;
    numbers
}

/// Plans the command that makes the network in `state` match `spec`.
///
/// # Errors
/// Fails with the rejection that apply would give: the spec breaks a rule, or cannot be partitioned
/// as its policy asks.
pub fn plan_apply(
    state: &State,
    strategies: &Strategies,
    name: &Name,
    spec: NetworkSpec,
) -> Result<Planned, Rejection> {
    plan_with_options(state, strategies, name, spec, None)
}

/// Like [`plan_apply`], with the shard counts of `options`. `None` uses the stored options.
pub(super) fn plan_with_options(
    state: &State,
    strategies: &Strategies,
    name: &Name,
    spec: NetworkSpec,
    options: Option<&NetworkOptions>,
) -> Result<Planned, Rejection> {
    let now = Logical::of(state, name);
    let mut spec = now.read(spec)?;
    spec.validate(state.settings())?;
    spec.canonicalize();
    let counts = match options {
        Some(options) => now.counts_for(&spec, options)?,
        None => now.counts_for(&spec, &stored_options(state, name).unwrap_or_default())?,
    };
    let remainder = now.remainder(&spec);
    let current = now.spec.as_ref().map(|it| &it.policy);
    let asked = logically_asked_for(state, name, &now);
    let kept = match (&asked, current) {
        (Some(asked), Some(current)) => keep_splits(&mut spec, asked, current, &remainder),
        _ => None,
    };
    // Without a count, a partition whose processes are removed is not filled from the others.
    let undisturbed = current.map(|current| PartitionPolicy {
        partitions: current.partitions.min(*remainder.counts().end()),
        ..current.clone()
    });
    spec.policy = choose_policy(&spec, undisturbed.as_ref());

    let is_same = kept == asked && now.spec.as_ref() == Some(&spec);
    if is_same
        && counts == now.counts
        && let Some(numbers) = summary(state, name)
    {
        return Ok(Planned::Unchanged(numbers));
    }
    check_size(state, &spec, &counts)?;
    let division = remainder.divide(strategies, now.spec.as_ref(), &spec).map_err(rejection)?;
    change(state, name, &now, (&spec, &division), &counts, kept)
}

/// Changes the policy of `spec` so that it keeps the leader's automatic splits, and returns the partitioning that its author
/// asks for. Returns `None` if the author's count replaces the leader's. `asked` is what the author asked for before.
fn keep_splits(
    spec: &mut NetworkSpec,
    asked: &DescribedPartitions,
    current: &PartitionPolicy,
    remainder: &Remainder,
) -> Option<DescribedPartitions> {
    let possible = spec.partitions_possible();
    let wanted = DescribedPartitions::from_policy(&spec.policy);
    let has_shares = !current.shares.is_empty() || !wanted.shares.is_empty();

    if asked.is_meant_by(&spec.policy) {
        let mut count = current.partitions;
        if !has_shares {
            count = count.min(wanted.count.max(*remainder.counts().end()));
        }
        if possible.contains(&count) {
            spec.policy.partitions = count;
            spec.policy.shares.clone_from(&current.shares);
        }
        return Some(asked.clone());
    }

    // The count may have changed only by the partitions that come and go with their processes.
    let count = wanted.count.saturating_add(current.partitions).saturating_sub(asked.count);
    if has_shares || !remainder.counts().contains(&count) || !possible.contains(&count) {
        return None;
    }
    spec.policy.partitions = count;
    Some(wanted)
}

/// Plans a command that changes only the shard counts. Returns `None` if the network does not
/// exist.
pub(crate) fn plan_reshard(
    state: &State,
    name: &Name,
    counts: &Counts,
) -> Result<Option<Command>, Rejection> {
    let now = Logical::of(state, name);
    let Some(spec) = &now.spec else { return Ok(None) };
    let mut options = NetworkOptions::default();
    for (id, count) in counts {
        options.processes.entry(id.clone()).or_default().shards = ShardCount::Fixed(*count);
    }
    let counts = now.counts_for(spec, &options)?;
    check_size(state, spec, &counts)?;
    let division = now.remainder(spec).unchanged();
    let asked = logically_asked_for(state, name, &now);
    Ok(match change(state, name, &now, (spec, &division), &counts, asked)? {
        Planned::Change(command, _) => Some(command),
        Planned::Unchanged(_) => None,
    })
}

/// Builds the command that stores a partitioned logical network with these shard counts. `asked` is
/// the logical partitioning that its author requested.
fn change(
    state: &State,
    name: &Name,
    now: &Logical,
    logical: (&NetworkSpec, &Division),
    counts: &Counts,
    asked: Option<DescribedPartitions>,
) -> Result<Planned, Rejection> {
    let spec = sharded_spec(logical.0, counts);
    let assignment = now.assignment(state, name, logical, &spec);
    let existing = stored(state, name);
    let generation = existing.map_or(Generation(1), |(_, network)| network.generation.next());
    let numbers = numbers(name, generation, &spec, &assignment);
    let basis = existing.map(|(modified, _)| modified);
    let network = ApplyNetwork { name: name.clone(), spec, assignment, basis };
    let command = match asked {
        Some(asked) => {
            let described = DescribedPartitions { count: asked.count + added(counts), ..asked };
            Command::ReshapeNetwork(ReshapeNetwork { network, described })
        }
        None => Command::ApplyNetwork(network),
    };
    Ok(Planned::Change(command, numbers))
}

/// Like [`asked_for`], without the partitions that shards add.
fn logically_asked_for(state: &State, name: &Name, now: &Logical) -> Option<DescribedPartitions> {
    let asked = asked_for(state, name)?.clone();
    Some(DescribedPartitions { count: asked.count.saturating_sub(added(&now.counts)), ..asked })
}

/// Returns the partitioning that the network's author requested, if the leader has split partitions
/// since.
pub(super) fn asked_for<'a>(state: &'a State, name: &Name) -> Option<&'a DescribedPartitions> {
    state.all_in::<DescribedPartitions>(name).next().map(|(_, asked)| asked)
}

/// Fills in what a policy leaves to the coordinator. An existing network keeps its current values,
/// as far as the constraints of its processes allow. A new network gets [`PARTITIONS_DEFAULT`]
/// partitions and the multilevel strategy. If no count is given, shares determine it.
#[must_use]
pub fn choose_policy(spec: &NetworkSpec, current: Option<&PartitionPolicy>) -> PartitionPolicy {
    let mut partitions = spec.policy.count();
    let mut strategy = spec.policy.strategy.clone();
    if partitions == 0 {
        let possible = spec.partitions_possible();
        let wanted = current.map_or(PARTITIONS_DEFAULT, |now| now.partitions);
        partitions = wanted.max(*possible.start()).min(*possible.end());
    }
    if strategy.as_str() == PartitionPolicy::CHOOSE {
        strategy = current.map_or_else(
            || Name::new(Multilevel::NAME).expect("the constant is a valid name"),
            |now| now.strategy.clone(),
        );
    }
    PartitionPolicy { partitions, strategy, ..spec.policy.clone() }
}

/// Returns a network's last modified revision and its record.
pub(super) fn stored<'a>(state: &'a State, name: &Name) -> Option<(Revision, &'a Network)> {
    let record = state.get(&Key::network(name))?;
    match &record.value {
        Record::Network(network) => Some((record.modified, network)),
        _ => None,
    }
}

/// Returns the current partition index of each process of `spec`.
pub(super) fn places(state: &State, name: &Name, spec: &NetworkSpec) -> Vec<Option<u32>> {
    let mut places = vec![None; spec.processes.len()];
    let range = KeyRange::in_network(Kind::Partition, name);
    for (key, record) in state.range(&range) {
        let Record::Partition(partition) = &record.value else { continue };
        let Some(index) = key.as_partition().as_ref().map(PartitionId::index) else { continue };
        if partition.state == PartitionState::Deleted {
            continue;
        }
        for placed in &partition.processes {
            let at = spec.processes.binary_search_by(|process| process.id.cmp(&placed.id));
            if let Ok(at) = at {
                places[at] = Some(index);
            }
        }
    }
    places
}

pub(super) fn plan(
    strategies: &Strategies,
    spec: &NetworkSpec,
    current: Option<&[Option<u32>]>,
) -> Result<PartitionPlan, PlanError> {
    let strategy = strategies.get(spec.policy.strategy.as_str())?;
    let view = NetworkView::new(spec)?;
    let partitions = spec.policy.partitions;
    // A fixed seed, so that every coordinator computes the same plan.
    let seed = Seed::default();
    let shares = spec.policy.shares.as_slice();
    partition(strategy, &PartitionRequest { view: &view, partitions, shares, seed, current })
}

pub(super) fn rejection(error: PlanError) -> Rejection {
    match error {
        PlanError::UnknownStrategy(_) => Rejection::invalid("policy.strategy", error.to_string()),
        PlanError::NoPartitions
        | PlanError::TooManyPartitions { .. }
        | PlanError::Together { .. }
        | PlanError::NoPlace { .. } => Rejection::invalid("policy.partitions", error.to_string()),
        PlanError::Shares { .. } => Rejection::invalid("policy.shares", error.to_string()),
        PlanError::Contradiction { .. } => Rejection::invalid("processes", error.to_string()),
        PlanError::View(_) => Rejection::invalid("spec", error.to_string()),
        // The remaining errors are faults of the strategy.
        _ => Rejection::new(Reason::PreconditionFailed, error.to_string()),
    }
}

fn numbers(
    name: &Name,
    generation: Generation,
    spec: &NetworkSpec,
    assignment: &[u32],
) -> NetworkNumbers {
    let partition_of = |id: &Name| {
        let at = spec.processes.binary_search_by(|process| process.id.cmp(id)).ok()?;
        assignment.get(at).copied()
    };
    let (mut crossings, mut cut_rate, mut total_rate) = (BTreeSet::new(), 0_u64, 0_u64);
    for edge in &spec.connections {
        let (from, to) = (partition_of(&edge.from), partition_of(&edge.to));
        total_rate = total_rate.saturating_add(edge.rate);
        if from != to {
            crossings.insert((from, to));
            cut_rate = cut_rate.saturating_add(edge.rate);
        }
    }
    let count = |length: usize| u32::try_from(length).unwrap_or(u32::MAX);
    NetworkNumbers {
        name: name.clone(),
        generation,
        processes: count(spec.processes.len()),
        partitions: spec.policy.partitions,
        connections: count(crossings.len()),
        edges: count(spec.connections.len()),
        cut_rate,
        total_rate,
        strategy: spec.policy.strategy.clone(),
    }
}
