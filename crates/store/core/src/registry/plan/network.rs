//! The predicted effect of applying a network, as plain data.

use std::fmt;

use super::Plan;
use crate::{
    base::{key::PartitionId, name::Name, resources::Resources},
    store::reply::ApplyOutcome,
};

/// The predicted effect of applying a network (a dry run).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkPlan {
    /// Whether the network is new, changes, or stays as it is.
    pub outcome: ApplyOutcome,
    /// The current partitions. Empty for a new network.
    pub before: Layout,
    /// The partitions after the change.
    pub after: Layout,
    /// The processes that would change partition, sorted by id.
    pub moves: Vec<ProcessMove>,
    /// The placement of the partitions that would then need a worker.
    pub placement: Plan,
}

/// The division of a network into partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// The partitions, sorted by number.
    pub partitions: Vec<PartitionLayout>,
    /// The standard deviation over the mean of their loads, each in proportion to its share, parts per
    /// million.
    pub deviation_ppm: u64,
    /// The process that prevents a lower deviation. `None` if the deviation is small, or no process
    /// is large.
    pub limited: Option<GranularityLimit>,
}

/// A process that is so large relative to a partition that loads cannot be balanced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GranularityLimit {
    /// The process with the highest demand.
    pub process: Name,
    /// Its demand relative to the average partition's, in parts per million.
    pub share_ppm: u64,
}

/// One partition of a layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionLayout {
    /// The partition.
    pub id: PartitionId,
    /// The partition's processes, sorted by id.
    pub processes: Vec<Name>,
    /// The total demand of those processes.
    pub demand: Resources,
    /// The partition's dominant share of the network's demand, in parts per million.
    pub load_ppm: u64,
}

/// The move of a process to another partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessMove {
    /// The process.
    pub process: Name,
    /// The current partition. `None` for a new process.
    pub from: Option<PartitionId>,
    /// The new partition.
    pub to: PartitionId,
    /// The reason for the move.
    pub reason: ProcessReason,
    /// The reduction in the process's cross-partition traffic, in bytes per second. Negative for an
    /// increase.
    pub gain: i64,
    /// The process's dominant share of the network's demand, in parts per million. 0 for a new
    /// process.
    pub cost: i64,
}

/// The reason why a process changes partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProcessReason {
    /// The process is new.
    New,
    /// The process's partition is removed.
    PartitionGone,
    /// The process has more traffic with the new partition.
    Traffic,
    /// The move balances load, or follows from other moves.
    Balance,
}

impl ProcessReason {
    /// All reasons, in the order of their numbers on the wire.
    pub const ALL: [Self; 4] = [Self::New, Self::PartitionGone, Self::Traffic, Self::Balance];

    /// Returns the name used in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::PartitionGone => "partition_gone",
            Self::Traffic => "traffic",
            Self::Balance => "balance",
        }
    }

    /// Returns the number used on the wire.
    #[must_use]
    pub const fn number(self) -> i32 {
        self as i32 + 1
    }
}

impl fmt::Display for ProcessReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::New => "it is new",
            Self::PartitionGone => "its partition is removed",
            Self::Traffic => "it has more traffic there",
            Self::Balance => "to balance load",
        })
    }
}
