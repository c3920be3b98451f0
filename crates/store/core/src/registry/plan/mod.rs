//! The decisions of planners, as plain data. Nothing here executes them.
//!
//! Invariants: moves are ordered so that every prefix can be executed; a partition moves at most
//! once. Must not know how a plan is computed or executed.

mod basis;
mod explanation;
mod network;
mod reshaping;
mod scaling;

use std::fmt;

pub use basis::{Basis, Occupancy, counts_on};
pub use explanation::{Alternative, Explanation, PlacementReason, Verdict};
pub use network::{
    GranularityLimit, Layout, NetworkPlan, PartitionLayout, ProcessMove, ProcessReason,
};
pub use reshaping::{PartitionChange, Reshaping};
pub use scaling::ProcessScaling;

use crate::{
    base::{key::PartitionId, name::Name},
    connections::link::LinkId,
    registry::component::label_text,
};

/// A placement plan: moves of partitions to workers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The part of the state that the plan depends on.
    pub basis: Basis,
    /// The load distribution before the first move.
    pub before: Standing,
    /// The load distribution after the last move.
    pub after: Standing,
    /// The moves, in waves. A wave depends only on earlier waves. Empty if there is nothing to do.
    pub waves: Vec<Vec<Move>>,
    /// The partitions that cannot be placed, sorted by id.
    pub rejected: Vec<RejectedPartition>,
}

impl Plan {
    /// All moves, in order.
    pub fn moves(&self) -> impl Iterator<Item = &Move> {
        self.waves.iter().flatten()
    }
}

/// The move of one partition to a worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub partition: PartitionId,
    /// The current owner. `None` if the partition is unowned.
    pub from: Option<Name>,
    /// The target worker.
    pub to: Name,
    /// The reason for the move.
    pub reason: MoveReason,
    /// The reduction in cross-worker traffic, in bytes per second times distance. Negative for an
    /// increase.
    pub gain: i64,
    /// The cost of the move: the partition's dominant share of the demand of all partitions, in
    /// parts per million. 0 if it is unowned.
    pub cost: i64,
    /// The partitions that must leave the target worker first.
    pub waits_for: Vec<PartitionId>,
}

/// The reason for a move. Variants are in the order in which moves are made.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MoveReason {
    /// The partition has no owner.
    Place,
    /// The owner must give up all its partitions.
    Evacuate(EvacuationCause),
    /// The owner lacks a label that the partition requires.
    Label {
        /// The label, as `name=value`.
        label: String,
    },
    /// The owner has another partition of the same anti-affinity group.
    AntiAffinity {
        /// The group.
        group: Name,
    },
    /// The owner has less of a resource than its partitions need.
    Overload {
        /// The resource.
        resource: Name,
    },
    /// The owner is above its fair share, and the target is below.
    Balance,
    /// The partition is closer to its traffic peers on the target.
    Traffic,
    /// This link is down, and the move takes connections off it. On the wire, this is `Traffic`, which every client knows.
    Link(LinkId),
    /// The owner is reserved for another partition.
    Reserved {
        /// The partition that is pinned there alone.
        partition: PartitionId,
    },
}

/// The reason why a worker must give up its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EvacuationCause {
    /// The worker is being drained.
    Draining,
    /// The worker is down, or no longer registered.
    Down,
}

impl MoveReason {
    /// Returns the number used on the wire.
    #[must_use]
    pub const fn number(&self) -> i32 {
        match self {
            Self::Place => 1,
            Self::Evacuate(EvacuationCause::Draining) => 2,
            Self::Evacuate(EvacuationCause::Down) => 3,
            Self::Label { .. } => 4,
            Self::Overload { .. } => 5,
            Self::Balance => 6,
            Self::Traffic | Self::Link(_) => 7,
            Self::AntiAffinity { .. } => 8,
            Self::Reserved { .. } => 9,
        }
    }
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Place => f.write_str("it has no owner"),
            Self::Evacuate(EvacuationCause::Draining) => f.write_str("its worker is being drained"),
            Self::Evacuate(EvacuationCause::Down) => f.write_str("its worker is down"),
            Self::Label { label } => write!(f, "its worker lacks {}", label_text(label)),
            Self::AntiAffinity { group } => {
                write!(f, "its worker has another partition of anti-affinity group {group}")
            }
            Self::Overload { resource } => write!(f, "its worker has insufficient {resource}"),
            Self::Balance => f.write_str("its worker is above its fair share"),
            Self::Traffic => f.write_str("the move reduces cross-worker traffic"),
            Self::Reserved { partition } => write!(f, "its worker is reserved for {partition}"),
            Self::Link(link) => write!(f, "link {link} is down"),
        }
    }
}

/// A partition that cannot be placed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The most common obstacle among the workers that accept partitions.
    pub blocked: Obstacle,
}

/// A constraint that prevents placing a partition on a worker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Obstacle {
    /// No worker accepts partitions.
    NoWorker,
    /// The worker accepts no partitions: it is joining, draining or down.
    NotActive,
    /// The worker lacks a label that the partition requires.
    Label {
        /// The label, as `name=value`.
        label: String,
    },
    /// The worker has another partition of the same anti-affinity group.
    AntiAffinity {
        /// The group.
        group: Name,
        /// The conflicting partition. If there are several, the first by id.
        partition: PartitionId,
    },
    /// The worker has reached its maximum number of partitions.
    Full {
        /// The maximum number of partitions per worker.
        partitions_max: u64,
    },
    /// The worker has too little of a resource for this partition in addition to its others.
    Capacity {
        /// The resource.
        resource: Name,
        /// The amount that is missing.
        missing: u64,
    },
    /// The worker is reserved for another partition.
    Reserved {
        /// The partition that is pinned there alone.
        partition: PartitionId,
    },
    /// The partition's network needs more than its pool can ever grant, so no worker gets it.
    Pool {
        /// What the pool lacks, for people.
        reason: String,
    },
    /// Like `NotActive`, for a worker that is known to be down.
    Down,
    /// Like `NotActive`, for a worker that is known to be drained.
    Draining,
}

impl Obstacle {
    /// Returns the obstacle's name in JSON.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::NoWorker => "no_worker",
            Self::NotActive | Self::Down | Self::Draining => "not_active",
            Self::Label { .. } => "label",
            Self::Full { .. } => "full",
            Self::Capacity { .. } => "capacity",
            Self::AntiAffinity { .. } => "anti_affinity",
            Self::Reserved { .. } => "reserved",
            Self::Pool { .. } => "pool",
        }
    }

    /// Returns the number used on the wire.
    #[must_use]
    pub const fn number(&self) -> i32 {
        match self {
            Self::NoWorker => 1,
            Self::NotActive | Self::Down | Self::Draining => 2,
            Self::Label { .. } => 3,
            Self::Full { .. } => 4,
            Self::Capacity { .. } => 5,
            Self::AntiAffinity { .. } => 6,
            Self::Reserved { .. } => 7,
            Self::Pool { .. } => 8,
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoWorker => f.write_str("no worker accepts partitions"),
            Self::NotActive => f.write_str("the worker accepts no partitions"),
            Self::Down => f.write_str("the worker is down"),
            Self::Draining => f.write_str("the worker is drained"),
            Self::Label { label } => write!(f, "the worker lacks {}", label_text(label)),
            Self::AntiAffinity { group, partition } => {
                write!(f, "the worker has {partition}, of the same anti-affinity group {group}")
            }
            Self::Full { partitions_max } => {
                write!(f, "the worker has the maximum of {partitions_max} partitions")
            }
            Self::Capacity { resource, missing } => {
                write!(f, "the worker is short of {missing} {resource}")
            }
            Self::Reserved { partition } => write!(f, "the worker is reserved for {partition}"),
            Self::Pool { reason } => f.write_str(reason),
        }
    }
}

/// The distribution of load and traffic across workers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// The workers that accept partitions, sorted by name.
    pub workers: Vec<WorkerStanding>,
    /// The standard deviation of their loads over the mean, parts per million.
    pub deviation_ppm: u64,
    /// Traffic between partitions on different workers, bytes per second times distance; saturates.
    pub traffic: u64,
}

/// The load of one worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerStanding {
    /// The worker.
    pub worker: Name,
    /// The number of partitions on the worker.
    pub partitions: u32,
    /// Its load, in parts per million of its fair share.
    pub load_ppm: u64,
}
