//! Plans the commands that split and merge partitions. Pure.
//!
//! ```text
//! split: processes of one partition -> the network's strategy, on them alone -> the heaviest part stays
//! merge: processes of some -> the one with the lowest number
//! ```
//!
//! Invariants: the processes of all other partitions stay in place. The basis is the network's
//! record, so the command is rejected as a whole if the network has changed since.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    ApplyNetwork, Command, DescribedPartitions, Event, Name, NetworkSpec, Parallelism, Partition,
    PartitionId, PartitionPolicy, Rejection, ReshapeNetwork, Revision, Stamp, State, apply,
    dataflow::network::{constraint, numbers},
    registry::plan::Reshaping,
    store::rejection::Reason,
};
use quorate_plan::{PartitionPlan, PlanError, Strategies};

use super::{
    division::{Division, Remainder, subnetwork},
    planned::{asked_for, places, plan, rejection, stored},
    summary::summary,
};

/// A request to split or merge partitions of a network.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub enum Reshape {
    /// Splits a partition.
    Split {
        /// The partition to split.
        id: PartitionId,
        /// The number of parts, at least 2.
        into: u32,
    },
    /// Merges several partitions into one.
    Merge {
        /// The partitions to merge: at least two, all of one network.
        ids: Vec<PartitionId>,
    },
}

/// A planned split or merge, with its predicted effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedReshape {
    /// The command to propose.
    pub command: Command,
    /// The command's effect on the state that it was planned on.
    pub reshaping: Reshaping,
}

/// Plans a split or merge without changing anything.
///
/// # Errors
/// Fails with a rejection that names the field and the rule if a partition does not exist, or the
/// request violates the constraints of its processes.
pub fn plan_reshape(
    state: &State,
    strategies: &Strategies,
    reshape: &Reshape,
) -> Result<PlannedReshape, Rejection> {
    let network = reshaped(state, strategies, reshape)?;
    predict(state, network.name.clone(), Command::ApplyNetwork(network))
}

/// Like `plan_reshape`, for the leader's load-based splits and merges. Also records the
/// partitioning that the network's author requested.
///
/// # Errors
/// As [`plan_reshape`].
pub(crate) fn plan_reshape_by_load(
    state: &State,
    strategies: &Strategies,
    reshape: &Reshape,
) -> Result<PlannedReshape, Rejection> {
    let network = reshaped(state, strategies, reshape)?;
    let name = network.name.clone();
    let now =
        stored(state, &name).map(|(_, now)| DescribedPartitions::from_policy(&now.spec.policy));
    let described = asked_for(state, &name).cloned().or(now);
    let described = described.ok_or_else(|| absent("network", &name))?;
    let command = Command::ReshapeNetwork(ReshapeNetwork { network, described });
    predict(state, name, command)
}

fn reshaped(
    state: &State,
    strategies: &Strategies,
    reshape: &Reshape,
) -> Result<ApplyNetwork, Rejection> {
    match reshape {
        Reshape::Split { id, into } => split(state, strategies, id, *into),
        Reshape::Merge { ids } => merge(state, ids),
    }
}

/// Applies `command` to a copy of the state to predict its effect.
fn predict(state: &State, name: Name, command: Command) -> Result<PlannedReshape, Rejection> {
    let mut then = state.clone();
    let applied = apply(&mut then, Stamp::at(state.time_ms()), &command);
    applied.outcome.result?;
    let reshaping = applied.event.and_then(|event| reshaping(&then, &name, &event));
    let reshaping = reshaping.ok_or_else(|| absent("network", &name))?;
    Ok(PlannedReshape { command, reshaping })
}

/// Returns the effect of a revision on a network's partitions, or `None` if the revision has left
/// the history or the network is gone.
#[must_use]
pub fn reshaped_at(state: &State, name: &Name, revision: Revision) -> Option<Reshaping> {
    reshaping(state, name, state.history().get(revision)?)
}

fn reshaping(then: &State, name: &Name, event: &Event) -> Option<Reshaping> {
    let numbers = summary(then, name)?;
    Some(Reshaping::of(name, &event.changes, numbers.partitions, numbers.cut_rate))
}

fn absent(what: &str, id: &impl std::fmt::Display) -> Rejection {
    let rejection = Rejection::new(Reason::NotFound, format!("no {what} {id}"));
    Rejection { field: "partition".into(), ..rejection }
}

/// A stored network with the current placement of its processes.
struct Now<'a> {
    basis: Revision,
    spec: &'a NetworkSpec,
    division: Division,
    /// Instance count of each process, in spec order.
    instances: Vec<u32>,
}

impl<'a> Now<'a> {
    fn of(state: &'a State, name: &Name) -> Result<Self, Rejection> {
        let (basis, network) = stored(state, name).ok_or_else(|| absent("network", name))?;
        let spec = &network.spec;
        let places = places(state, name, spec);
        if places.contains(&None) {
            return Err(absent("whole network", name));
        }
        let division = Remainder::of(spec, &places).unchanged();
        let placed = state.all_in::<Partition>(name).flat_map(|(_, it)| &it.processes);
        let runs: BTreeMap<&Name, u32> = placed.map(|it| (&it.id, it.parallelism)).collect();
        let instances = spec.processes.iter().map(|it| runs.get(&it.id).copied().unwrap_or(1));
        let instances = instances.collect();
        Ok(Self { basis, spec, division, instances })
    }

    /// Returns a partition's position in the division, and among the shares.
    fn position(&self, id: &PartitionId) -> Result<u32, Rejection> {
        let mut all = (0..).zip(&self.division.former);
        let found = all.find(|(_, number)| **number == Some(id.index()));
        found.map(|(position, _)| position).ok_or_else(|| absent("partition", id))
    }

    /// Builds the command that stores the network with a new division, and these shares of its positions.
    fn becomes(
        &self,
        state: &State,
        name: &Name,
        division: &Division,
        shares: Vec<u32>,
    ) -> ApplyNetwork {
        let numbers = numbers::assign(state, name, &division.former);
        let assignment = division.places.iter().map(|place| numbers[*place as usize]).collect();
        let shares: BTreeMap<&u32, u32> = numbers.iter().zip(shares).collect();
        let policy = PartitionPolicy {
            partitions: u32::try_from(numbers.len()).unwrap_or(u32::MAX),
            shares: shares.into_values().collect(),
            ..self.spec.policy.clone()
        };
        let spec = NetworkSpec { policy, ..self.spec.clone() };
        ApplyNetwork { name: name.clone(), spec, assignment, basis: Some(self.basis) }
    }
}

fn split(
    state: &State,
    strategies: &Strategies,
    id: &PartitionId,
    into: u32,
) -> Result<ApplyNetwork, Rejection> {
    let now = Now::of(state, &id.network)?;
    let position = now.position(id)?;
    let mut places = now.division.places.clone();
    let members: Vec<usize> = (0..places.len()).filter(|at| places[*at] == position).collect();
    if members.len() == 1 {
        let rule = format!("more than one process; {id} has one, which is never split");
        return Err(Rejection::invalid("partition", rule));
    }
    if into < 2 {
        return Err(Rejection::invalid("into", "at least 2"));
    }
    let part = part(&now, &members, into);
    let plan = plan(strategies, &part, None).map_err(|error| refused(id, error))?;
    let positions = positions(&plan, position, now.spec.policy.partitions);
    for (at, part) in members.into_iter().zip(plan.assignment.of_process()) {
        places[at] = positions[*part as usize];
    }
    let former = now.division.former.iter().copied().chain((1..into).map(|_| None)).collect();
    let shares = split_shares(&now.spec.policy.shares, position, into)?;
    Ok(now.becomes(state, &id.network, &Division { places, former }, shares))
}

/// Placeholder resource, one unit per instance, for processes that declare no needs.
const INSTANCES: &str = "instances";

/// Builds the sub-network of the `members` processes, with their current instance counts and the
/// edges between them.
fn part(now: &Now<'_>, members: &[usize], partitions: u32) -> NetworkSpec {
    let spec = now.spec;
    let declares_needs = members.iter().any(|at| !spec.processes[*at].needs.is_empty());
    let one = Name::new(INSTANCES).expect("the constant is a valid name");
    let process = |at: &usize| {
        let mut process = spec.processes[*at].clone();
        let max = process.parallelism.max;
        process.parallelism = Parallelism { min: now.instances[*at].clamp(1, max), max };
        if !declares_needs {
            process.needs = [(one.clone(), 1)].into_iter().collect();
        }
        process
    };
    let strategy = spec.policy.strategy.clone();
    let policy = PartitionPolicy { partitions, strategy, ..PartitionPolicy::default() };
    subnetwork(spec, members.iter().map(process).collect(), policy)
}

fn refused(id: &PartitionId, error: PlanError) -> Rejection {
    match error {
        PlanError::TooManyPartitions { processes, .. } => Rejection::invalid(
            "into",
            format!("at most the number of processes of {id}, {processes}"),
        ),
        PlanError::Together { units: 1, .. } => {
            let rule =
                format!("more than one affinity group; all processes of {id} are in the same one");
            Rejection::invalid("partition", rule)
        }
        PlanError::Together { units, .. } => {
            let rule = format!("at most {units}: affinity allows no more parts of {id}");
            Rejection::invalid("into", rule)
        }
        PlanError::NoPlace { .. } => Rejection::invalid("into", error.to_string()),
        error => rejection(error),
    }
}

/// Gives the parts their positions. The heaviest continues the partition, so that the least load
/// moves.
fn positions(plan: &PartitionPlan, kept: u32, count: u32) -> Vec<u32> {
    let parts = &plan.facts.partitions;
    // Ties go to the first.
    let heaviest = (0..parts.len()).rev().max_by_key(|at| parts[*at].load_ppm).unwrap_or(0);
    let mut free = count..;
    let position = |at| if at == heaviest { Some(kept) } else { free.next() };
    (0..parts.len()).filter_map(position).collect()
}

/// Divides the partition's share equally among its parts.
fn split_shares(shares: &[u32], index: u32, into: u32) -> Result<Vec<u32>, Rejection> {
    let Some(own) = shares.get(index as usize).map(|share| u64::from(*share)) else {
        return Ok(Vec::new());
    };
    let mut split: Vec<u64> = shares.iter().map(|it| u64::from(*it) * u64::from(into)).collect();
    split[index as usize] = own;
    split.extend((1..into).map(|_| own));
    reduced(split)
}

/// Reduces the shares to the smallest integers with the same ratios.
fn reduced(shares: Vec<u64>) -> Result<Vec<u32>, Rejection> {
    let divisor = shares.iter().copied().fold(0, gcd).max(1);
    let reduced = shares.into_iter().map(|share| u32::try_from(share / divisor));
    let reduced: Result<Vec<u32>, _> = reduced.collect();
    reduced.map_err(|_| Rejection::invalid("policy.shares", "they must stay below 2^32"))
}

fn gcd(a: u64, b: u64) -> u64 {
    let (mut a, mut b) = (a, b);
    while b > 0 {
        (a, b) = (b, a % b);
    }
    a
}

fn merge(state: &State, ids: &[PartitionId]) -> Result<ApplyNetwork, Rejection> {
    let Some(first) = ids.first().filter(|_| ids.len() > 1) else {
        return Err(Rejection::invalid("partitions", "at least two"));
    };
    let name = &first.network;
    let now = Now::of(state, name)?;
    let mut merged = BTreeSet::new();
    for (at, id) in ids.iter().enumerate() {
        let field = || format!("partitions[{at}]");
        if id.network != *name {
            return Err(Rejection::invalid(
                field(),
                format!("must be in network {name}, like the first"),
            ));
        }
        let position =
            now.position(id).map_err(|rejection| Rejection { field: field(), ..rejection })?;
        let mut placed = state.partition(id).into_iter().flat_map(|it| &it.processes);
        if let Some(shard) = placed.find(|it| super::has_own_partition(&it.id)) {
            let rule = format!("not {id}, which is the shard {}: reduce shards instead", shard.id);
            return Err(Rejection::invalid(field(), rule));
        }
        if !merged.insert(position) {
            return Err(Rejection::invalid(field(), format!("not {id} twice")));
        }
    }

    let mut former = Vec::new();
    let mut positions: Vec<u32> = Vec::new();
    for (position, number) in (0..).zip(&now.division.former) {
        match merged.first().filter(|home| **home != position && merged.contains(&position)) {
            Some(home) => positions.push(*home),
            None => {
                positions.push(u32::try_from(former.len()).unwrap_or(u32::MAX));
                former.push(*number);
            }
        }
    }
    let places: Vec<u32> = now.division.places.iter().map(|at| positions[*at as usize]).collect();
    constraint::check(&now.spec.processes, &places)
        .map_err(|conflict| Rejection::invalid("partitions", conflict.to_string()))?;

    let mut sums: BTreeMap<u32, u64> = BTreeMap::new();
    for (share, position) in now.spec.policy.shares.iter().zip(positions) {
        *sums.entry(position).or_default() += u64::from(*share);
    }
    let shares = reduced(sums.into_values().collect())?;
    Ok(now.becomes(state, name, &Division { places, former }, shares))
}
