//! The interface of partitioning strategies, both built-in and custom.
//!
//! A strategy only maps processes to partitions. [`partition`] calls it, validates the result
//! against the rules of `Assignment` and the processes' constraints, and adds the metrics, so that
//! a faulty strategy cannot break a network.
//!
//! ```
//! use quorate_core::{Name, NetworkSpec, PartitionPolicy, Process};
//! use quorate_plan::{
//!     NetworkView, PartitionRequest, BalanceStrategy, Seed, StrategyFailure, partition,
//! };
//!
//! /// The first processes go into the first partition, and so on.
//! struct Blocks;
//!
//! impl BalanceStrategy for Blocks {
//!     fn name(&self) -> &str {
//!         "blocks"
//!     }
//!
//!     fn assign(&self, request: &PartitionRequest<'_>) -> Result<Vec<u32>, StrategyFailure> {
//!         let (k, n) = (u64::from(request.partitions), u64::from(request.view.len()));
//!         let block = |process: u32| u32::try_from(u64::from(process) * k / n);
//!         request.view.numbers().map(block).collect::<Result<_, _>>().map_err(StrategyFailure::new)
//!     }
//! }
//!
//! let process = |id: &str| Process::new(Name::new(id).unwrap(), "noop");
//! let spec = NetworkSpec {
//!     processes: ["a", "b", "c", "d"].map(process).to_vec(),
//!     connections: Vec::new(),
//!     policy: PartitionPolicy::default(),
//!     connection: Default::default(),
//! };
//! let view = NetworkView::new(&spec).unwrap();
//! let request =
//!     PartitionRequest { view: &view, partitions: 2, shares: &[], seed: Seed(1), current: None };
//! let plan = partition(&Blocks, &request).unwrap();
//! assert_eq!(plan.assignment.of_process(), [0, 0, 1, 1]);
//! ```

use quorate_core::{
    Name,
    dataflow::network::constraint::{self, Conflict},
};

use crate::partitioning::{
    affinity_units::AffinityUnits,
    assignment::{Assignment, MalformedAssignment},
    constrained::NoPlace,
    facts::PlanFacts,
    strategies::UnknownStrategy,
    view::{NetworkView, ViewError},
};

/// A graph partitioning strategy. Object-safe; registered in [`Strategies`](crate::Strategies).
///
/// An implementation must be deterministic: the same request gives the same result at any time and
/// on any machine. All randomness comes from the request's seed.
pub trait BalanceStrategy: Send + Sync {
    /// Returns the name by which a network's policy selects the strategy. Must be a valid [`Name`].
    fn name(&self) -> &str;

    /// Chooses a partition below [`PartitionRequest::partitions`] for each process, indexed by
    /// process number. Every partition must be used, and processes whose [tags](NetworkView::tags)
    /// conflict must be in different partitions. The processes of an affinity group appear as one
    /// process here.
    ///
    /// # Errors
    /// [`StrategyFailure`] if the strategy finds no assignment.
    fn assign(&self, request: &PartitionRequest<'_>) -> Result<Vec<u32>, StrategyFailure>;
}

/// The input of a strategy. [`partition`] ensures `1 <= partitions <= view.len()` before it calls
/// one.
#[derive(Debug, Clone, Copy)]
pub struct PartitionRequest<'a> {
    /// The network.
    pub view: &'a NetworkView<'a>,
    /// The number of partitions.
    pub partitions: u32,
    /// The relative sizes of the partitions, by number, each at least 1. Empty means equal sizes.
    pub shares: &'a [u32],
    /// The seed for randomized strategies.
    pub seed: Seed,
    /// The current partition of each process, by process number; an inner `None` is an unassigned
    /// process. Numbers of partitions that are being removed may occur. An incremental strategy
    /// leaves processes where they are. The outer `None` means that the network is new, or was
    /// partitioned in another way. These numbers are positions among the network's partitions: the
    /// numbers that users see may have gaps.
    pub current: Option<&'a [Option<u32>]>,
}

/// The only source of randomness in a plan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seed(pub u64);

/// A partitioned network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionPlan {
    /// The strategy that produced the plan.
    pub strategy: Name,
    /// The partition of each process.
    pub assignment: Assignment,
    /// The quality metrics of the assignment.
    pub facts: PlanFacts,
}

/// Why a strategy found no assignment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StrategyFailure {
    /// A human-readable description.
    #[error("{0}")]
    Other(String),
    /// No partition satisfies the constraints of a process.
    #[error(transparent)]
    NoPlace(#[from] NoPlace),
}

impl StrategyFailure {
    /// Creates a failure from any displayable value.
    #[must_use]
    pub fn new(why: impl std::fmt::Display) -> Self {
        Self::Other(why.to_string())
    }
}

/// The reason why a network cannot be partitioned as requested.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    /// The network's specification is invalid.
    #[error(transparent)]
    View(#[from] ViewError),
    /// No strategy has the requested name.
    #[error(transparent)]
    UnknownStrategy(#[from] UnknownStrategy),
    /// Zero partitions were requested.
    #[error("a network needs at least 1 partition")]
    NoPartitions,
    /// More partitions than processes: one would be empty.
    #[error(
        "{partitions} partitions were requested, but the network has only {processes} processes"
    )]
    TooManyPartitions {
        /// The requested number of partitions.
        partitions: u32,
        /// The number of processes.
        processes: u32,
    },
    /// More partitions than processes, counting each affinity group as one process.
    #[error(
        "{partitions} partitions were requested, but at most {units} are possible: the processes of \
         an affinity group stay together"
    )]
    Together {
        /// The requested number of partitions.
        partitions: u32,
        /// The number of processes, counting each affinity group as one.
        units: u32,
    },
    /// There is not exactly one share per partition, or a share is 0.
    #[error(
        "there must be one share per partition, at least 1: there are {actual} shares and {partitions} partitions"
    )]
    Shares {
        /// The number of shares.
        actual: usize,
        /// The number of partitions.
        partitions: u32,
    },
    /// Two processes of one affinity group conflict, so they cannot share a partition.
    #[error("affinity group {:?}: {conflict}", group.as_str())]
    Contradiction {
        /// The affinity group.
        group: Name,
        /// The two processes, and the constraint that separates them.
        conflict: Box<Conflict>,
    },
    /// The strategy found no assignment that satisfies the constraints.
    #[error("strategy {strategy}: {place}")]
    NoPlace {
        /// The strategy's name.
        strategy: String,
        /// The process that could not be assigned.
        place: NoPlace,
    },
    /// The strategy's result violates a constraint: a bug in the strategy.
    #[error("strategy {strategy} violated a constraint: {conflict}")]
    Constraint {
        /// The strategy's name.
        strategy: String,
        /// The two processes, and the violated constraint.
        conflict: Box<Conflict>,
    },
    /// The strategy failed.
    #[error("strategy {strategy}: {failure}")]
    Failed {
        /// The strategy's name.
        strategy: String,
        /// The cause of the failure.
        failure: StrategyFailure,
    },
    /// The strategy's result is not a valid assignment: a bug in the strategy.
    #[error("strategy {strategy} returned an invalid result: {error}")]
    Malformed {
        /// The strategy's name.
        strategy: String,
        /// The rule that the result breaks.
        error: MalformedAssignment,
    },
    /// `current` does not have one item per process: a bug in the caller.
    #[error("{actual} current partitions were given for {processes} processes")]
    Current {
        /// The length of `current`.
        actual: usize,
        /// The number of processes.
        processes: u32,
    },
    /// The strategy's name is not a valid [`Name`]: a bug in the strategy.
    #[error("strategy name: {0}")]
    Unnamed(#[from] quorate_core::base::name::InvalidName),
}

/// Runs a strategy, validates its result and computes the metrics.
///
/// # Errors
/// [`PlanError`] if the partition count is not between 1 and the number of processes, the shares do
/// not match it, the constraints contradict each other, or the strategy fails.
pub fn partition(
    strategy: &dyn BalanceStrategy,
    request: &PartitionRequest<'_>,
) -> Result<PartitionPlan, PlanError> {
    validate(request)?;
    let view = request.view;
    let name = Name::new(strategy.name())?;
    let (partitions, processes) = (request.partitions, view.len());
    let malformed = |error| PlanError::Malformed { strategy: name.to_string(), error };
    let of_process = match AffinityUnits::of(view) {
        None => assign(strategy, &name, request)?,
        Some(merged) => {
            let of_unit = assign_merged(strategy, &name, request, &merged)?;
            let units = u32::try_from(of_unit.len()).unwrap_or(u32::MAX);
            let of_unit = Assignment::new(partitions, units, of_unit).map_err(malformed)?;
            merged.spread(of_unit.of_process())
        }
    };
    let assignment = Assignment::new(partitions, processes, of_process).map_err(malformed)?;
    constraint::check(view.processes(), assignment.of_process())
        .map_err(Box::new)
        .map_err(|conflict| PlanError::Constraint { strategy: name.to_string(), conflict })?;
    let facts = PlanFacts::of(view, &assignment, request.shares);
    Ok(PartitionPlan { strategy: name, assignment, facts })
}

fn validate(request: &PartitionRequest<'_>) -> Result<(), PlanError> {
    let PartitionRequest { view, partitions, shares, .. } = *request;
    let processes = view.len();
    if partitions == 0 {
        return Err(PlanError::NoPartitions);
    }
    if partitions > processes {
        return Err(PlanError::TooManyPartitions { partitions, processes });
    }
    let one_each = u32::try_from(shares.len()) == Ok(partitions) && !shares.contains(&0);
    if !shares.is_empty() && !one_each {
        return Err(PlanError::Shares { actual: shares.len(), partitions });
    }
    match request.current {
        Some(current) if u32::try_from(current.len()) != Ok(processes) => {
            Err(PlanError::Current { actual: current.len(), processes })
        }
        _ => Ok(()),
    }
}

fn assign(
    strategy: &dyn BalanceStrategy,
    name: &Name,
    request: &PartitionRequest<'_>,
) -> Result<Vec<u32>, PlanError> {
    strategy.assign(request).map_err(|failure| {
        let strategy = name.to_string();
        match failure {
            StrategyFailure::NoPlace(place) => PlanError::NoPlace { strategy, place },
            failure => PlanError::Failed { strategy, failure },
        }
    })
}

/// Runs the strategy on the network in which each affinity group is contracted to one process.
fn assign_merged(
    strategy: &dyn BalanceStrategy,
    name: &Name,
    request: &PartitionRequest<'_>,
    merged: &AffinityUnits<'_>,
) -> Result<Vec<u32>, PlanError> {
    let processes = request.view.processes();
    if let Err(conflict) = constraint::check(processes, merged.units()) {
        // Only processes of an affinity group share a unit.
        let group = processes[conflict.at].affinity.clone();
        let group = group.unwrap_or_else(|| conflict.second.clone());
        return Err(PlanError::Contradiction { group, conflict: conflict.into() });
    }
    let view = merged.view();
    let (partitions, units) = (request.partitions, view.len());
    if partitions > units {
        return Err(PlanError::Together { partitions, units });
    }
    let current = request.current.map(|current| merged.current(current));
    let request = PartitionRequest { view: &view, current: current.as_deref(), ..*request };
    let of_unit = assign(strategy, name, &request)?;
    match u32::try_from(of_unit.len()) == Ok(units) {
        true => Ok(of_unit),
        false => Err(PlanError::Malformed {
            strategy: name.to_string(),
            error: MalformedAssignment::Length { actual: of_unit.len(), expected: units },
        }),
    }
}
