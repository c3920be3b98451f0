//! Autoscaling decisions, as plain data.

use crate::base::{key::PartitionId, name::Name};

/// The autoscaling decision for one process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessScaling {
    /// The process's partition.
    pub partition: PartitionId,
    /// The process.
    pub process: Name,
    /// The current number of instances.
    pub parallelism: u32,
    /// The desired number of instances.
    pub wanted: u32,
    /// A human-readable reason.
    pub why: String,
    /// The resource, if any, of which the owning worker has too little for the instances that the
    /// load requires.
    pub lacking: Option<Name>,
}
