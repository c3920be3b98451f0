//! Explanations of placement decisions, as plain data.

use super::Obstacle;
use crate::base::{key::PartitionId, name::Name};

/// A partition's current placement and its alternatives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The partition.
    pub partition: PartitionId,
    /// The worker that owns the partition, or will own it next. `None` if there is none.
    pub worker: Option<Name>,
    /// The worker that still runs the partition while it moves, whether or not it has been asked to
    /// release it yet. `None` if it is not being moved.
    pub leaving: Option<Name>,
    /// Why it is where it is, or has no owner. `None` from a coordinator of 0.6.0.
    pub reason: Option<PlacementReason>,
    /// The cost of the partition's traffic at its current location, in bytes per second times
    /// distance.
    pub traffic: i64,
    /// The load of its worker, in parts per million of its fair share.
    pub load_ppm: u64,
    /// The load of a worker that has its fair share. Always 1,000,000.
    pub fair_ppm: u64,
    /// The other workers of its set or network: first the feasible ones, best first, then the rest by name.
    pub others: Vec<Alternative>,
}

/// Why a partition is where it is, or has no owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementReason {
    /// The stable name of its kind, such as `full` or `maintenance`. More may be added.
    pub cause: String,
    /// A clause about the partition, for people.
    pub text: String,
    /// The worker that the clause is about.
    pub worker: Option<Name>,
    /// When it ends at the latest, in Unix milliseconds on the cluster's clock.
    pub until_ms: Option<u64>,
    /// The time until then, in milliseconds.
    pub left_ms: Option<u64>,
}

/// An alternative worker for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alternative {
    /// The worker.
    pub worker: Name,
    /// The evaluation of placing the partition there.
    pub verdict: Verdict,
}

/// The evaluation of placing a partition on another worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The placement is infeasible. Holds the first constraint that it violates.
    Blocked(Obstacle),
    /// The placement is feasible.
    Possible {
        /// The increase in traffic cost. Negative for a decrease.
        traffic: i64,
        /// The load that the worker would have, in parts per million of its fair share.
        load_ppm: u64,
        /// The amount by which that load exceeds a worker's intended maximum, in parts per million.
        over_ppm: u64,
    },
}
