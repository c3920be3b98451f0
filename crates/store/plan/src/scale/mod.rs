//! Autoscaling: derives the number of instances of each process from its observed load.
//!
//! ```text
//! observations -> rule -> bounds -> down-stabilisation -> up limit -> bounds -> decision
//!                                          |                 |
//!                                  past recommendations  past parallelism  (ScaleHistory)
//! ```
//!
//! The default rule considers each process alone: above the target it scales up in proportion to
//! the load, below half of the target it halves, and otherwise nothing changes. The true-rate rule
//! considers the whole network (`true_rate.rs`). The stages after the rule only make changes rarer,
//! slower or smaller.
//!
//! The tolerance, scale-down stabilization, scale-up limit and their defaults follow the Kubernetes
//! horizontal pod autoscaler, `autoscaling/v2`.
//!
//! Invariants: a decision depends only on the request, including the caller's history. Integers
//! only; no input overflows: values saturate, and are then clamped to the process's bounds. No
//! recursion. O((n + m) log n + observations).
//!
//! Must not know what runs the instances, or whether a decision is carried out: the next request
//! reports what is running.

mod decision;
mod history;
mod limits;
mod observation;
mod policy;
mod rules;
mod true_rate;

use std::collections::BTreeMap;

use quorate_core::Name;

pub use decision::{Fallback, Finding, Limit, MeasuredRates, ScaleDecision};
pub use history::ScaleHistory;
pub use observation::{FlowCounts, Observation, ObservedProcess};
pub use policy::{Cycles, InvalidScalePolicy, ScalePolicy, ScaleRule, UpLimit};

use crate::partitioning::view::NetworkView;
use history::{PastParallelism, ProcessHistory};
use limits::Recommendation;
use rules::{RuleResult, by_demand, by_load};

/// The input of [`scale`].
#[derive(Debug, Clone, Copy)]
pub struct ScaleRequest<'a> {
    /// The network.
    pub view: &'a NetworkView<'a>,
    /// The parallelism and observations of each process, indexed by process number.
    pub observed: &'a [ObservedProcess],
    /// The scaling policy.
    pub policy: &'a ScalePolicy,
    /// The history returned by the last round, or the default for the first. Entries of processes
    /// that the network no longer has are dropped.
    pub history: &'a ScaleHistory,
    /// The current time, in milliseconds of a monotonic clock.
    pub now_ms: u64,
}

/// The result of a [`ScaleRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scaling {
    /// One decision per process, indexed by process number.
    pub decisions: Vec<ScaleDecision>,
    /// The history to pass to the next round.
    pub history: ScaleHistory,
}

/// An invalid scaling request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScaleError {
    /// The policy is invalid.
    #[error("scaling policy: {0}")]
    Policy(#[from] InvalidScalePolicy),
    /// `observed` does not have one item per process: a bug in the caller.
    #[error("{actual} observed processes were given for {processes} processes")]
    Observed {
        /// The number of observed processes.
        actual: usize,
        /// The number of processes in the network.
        processes: u32,
    },
    /// A process has invalid parallelism bounds.
    #[error("process {process}: parallelism from {min} to {max} is not 1 <= min <= max")]
    Bounds {
        /// The process.
        process: Name,
        /// The minimum parallelism.
        min: u32,
        /// The maximum parallelism.
        max: u32,
    },
    /// A process has an observed parallelism of 0.
    #[error("process {process} has no instances")]
    NoInstances {
        /// The process.
        process: Name,
    },
    /// A process's observations are not in strictly increasing time order.
    #[error(
        "process {process}: the observation at {time_ms} ms is not later than the one before it"
    )]
    OutOfOrder {
        /// The process.
        process: Name,
        /// The time of the observation.
        time_ms: u64,
    },
    /// An observation is later than the request's time.
    #[error("process {process}: the observation at {time_ms} ms is later than now, {now_ms} ms")]
    FromTheFuture {
        /// The process.
        process: Name,
        /// The time of the observation.
        time_ms: u64,
        /// The time of the request.
        now_ms: u64,
    },
    /// An observation does not have one count of sent records per outgoing edge.
    #[error("process {process}: {actual} counts of records sent over {edges} edges")]
    SentCounts {
        /// The process.
        process: Name,
        /// The number of counts.
        actual: usize,
        /// The number of outgoing edges.
        edges: usize,
    },
    /// The history is newer than the request's time.
    #[error("the time went back from {before_ms} ms to {now_ms} ms")]
    TimeWentBack {
        /// The time of the request.
        now_ms: u64,
        /// The time of the previous request.
        before_ms: u64,
    },
}

/// Decides the number of instances of every process of a network.
///
/// # Errors
/// [`ScaleError`] if the policy, the network's bounds or the observations are invalid, or the clock
/// went backwards.
pub fn scale(request: &ScaleRequest<'_>) -> Result<Scaling, ScaleError> {
    scale_to(request, &BTreeMap::new())
}

/// Like `scale`, but `targets` overrides the policy's target load for some processes, in parts per
/// million of capacity.
///
/// # Errors
/// As [`scale`].
pub fn scale_to(
    request: &ScaleRequest<'_>,
    targets: &BTreeMap<Name, u32>,
) -> Result<Scaling, ScaleError> {
    check(request)?;
    let target = |id: &Name| targets.get(id).copied().unwrap_or(request.policy.target_ppm);
    let targets = request.view.processes().iter().map(|process| target(&process.id));
    let targets: Vec<u32> = targets.collect();
    for target_ppm in &targets {
        ScalePolicy { target_ppm: *target_ppm, ..*request.policy }.check()?;
    }
    let ScaleRequest { policy, now_ms, .. } = *request;
    let recent = request.observed.iter().map(|process| process.recent(now_ms, policy.window_ms));
    let recent: Vec<_> = recent.collect();
    let demands = match policy.rule {
        ScaleRule::Load => Vec::new(),
        ScaleRule::TrueRate { cycles } => true_rate::demands(request, &targets, &recent, cycles),
    };
    let mut history = ScaleHistory { time_ms: now_ms, ..ScaleHistory::default() };
    let mut decisions = Vec::with_capacity(recent.len());
    for (at, seen) in recent.into_iter().enumerate() {
        let parallelism = request.observed[at].parallelism;
        let policy = &ScalePolicy { target_ppm: targets[at], ..*policy };
        let rule_result = match demands.get(at) {
            Some(demand) => by_demand(policy, parallelism, seen, demand),
            None => by_load(policy, parallelism, seen),
        };
        let (decision, of_process) = decide(request, at, rule_result);
        history.of_process.insert(decision.process.clone(), of_process);
        decisions.push(decision);
    }
    Ok(Scaling { decisions, history })
}

/// Applies all limits to the rule's result for the process at index `at`.
fn decide(
    request: &ScaleRequest<'_>,
    at: usize,
    rule_result: RuleResult,
) -> (ScaleDecision, ProcessHistory) {
    let process = &request.view.processes()[at];
    let bounds = process.parallelism;
    let parallelism = request.observed[at].parallelism;
    let now = PastParallelism { time_ms: request.now_ms, parallelism };
    let mut history = request.history.of(&process.id, now);
    let mut recommendation = Recommendation::new(rule_result.instances.unwrap_or(parallelism));
    recommendation.bound(bounds);
    let recommended = recommendation.wanted;
    if rule_result.instances.is_some() {
        recommendation.stabilise(request.policy, &mut history, now);
    }
    recommendation.apply_up_limit(request.policy, &mut history, now);
    recommendation.bound(bounds);
    let decision = ScaleDecision {
        process: process.id.clone(),
        parallelism,
        recommended,
        wanted: recommendation.wanted,
        finding: rule_result.finding,
        fallback: rule_result.fallback,
        limits: recommendation.limits,
        rates: rule_result.rates,
    };
    (decision, history)
}

fn check(request: &ScaleRequest<'_>) -> Result<(), ScaleError> {
    let ScaleRequest { view, observed, policy, history, now_ms } = *request;
    policy.check()?;
    if u32::try_from(observed.len()) != Ok(view.len()) {
        return Err(ScaleError::Observed { actual: observed.len(), processes: view.len() });
    }
    if now_ms < history.time_ms {
        return Err(ScaleError::TimeWentBack { now_ms, before_ms: history.time_ms });
    }
    let processes = view.processes().iter().zip(view.numbers());
    for ((process, number), observed) in processes.zip(observed) {
        let (id, bounds) = (&process.id, process.parallelism);
        if bounds.min == 0 || bounds.min > bounds.max {
            let (min, max) = (bounds.min, bounds.max);
            return Err(ScaleError::Bounds { process: id.clone(), min, max });
        }
        if observed.parallelism == 0 {
            return Err(ScaleError::NoInstances { process: id.clone() });
        }
        check_series(id, &observed.series, view.edges_from(number).len(), now_ms)?;
    }
    Ok(())
}

fn check_series(
    id: &Name,
    series: &[Observation],
    edges: usize,
    now_ms: u64,
) -> Result<(), ScaleError> {
    if let Some(pair) = series.windows(2).find(|pair| pair[0].time_ms >= pair[1].time_ms) {
        return Err(ScaleError::OutOfOrder { process: id.clone(), time_ms: pair[1].time_ms });
    }
    if let Some(last) = series.last().filter(|last| last.time_ms > now_ms) {
        let time_ms = last.time_ms;
        return Err(ScaleError::FromTheFuture { process: id.clone(), time_ms, now_ms });
    }
    let mut flows = series.iter().filter_map(|seen| seen.flow.as_ref());
    match flows.find(|flow| flow.sent.len() != edges) {
        Some(flow) => {
            let actual = flow.sent.len();
            Err(ScaleError::SentCounts { process: id.clone(), actual, edges })
        }
        None => Ok(()),
    }
}
