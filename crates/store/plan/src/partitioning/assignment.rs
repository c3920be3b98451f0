//! The assignment of processes to partitions.
//!
//! Defines and validates a well-formed assignment. The validation runs on every strategy's result
//! and shares no code with any strategy. Must not know how an assignment is computed.

use std::collections::BTreeSet;

/// The partition number of each process, indexed by process number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    partitions: u32,
    of_process: Vec<u32>,
}

/// The rule that an invalid assignment breaks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MalformedAssignment {
    /// The assignment does not have exactly one partition per process.
    #[error("{actual} processes were assigned, but the network has {expected}")]
    Length {
        /// The number of assigned processes.
        actual: usize,
        /// The number of processes in the network.
        expected: u32,
    },
    /// A process is in a partition that does not exist.
    #[error(
        "process {process} is in partition {partition}, but there are only {partitions} partitions"
    )]
    NoSuchPartition {
        /// The process's number.
        process: usize,
        /// The partition that the process was assigned to.
        partition: u32,
        /// The number of partitions.
        partitions: u32,
    },
    /// A partition has no process.
    #[error("partition {partition} is empty")]
    EmptyPartition {
        /// The first empty partition.
        partition: u32,
    },
}

impl Assignment {
    /// Validates an assignment: every process is in exactly one of `partitions` partitions, and
    /// none is empty.
    ///
    /// # Errors
    /// Fails with the first rule that is broken.
    pub fn new(
        partitions: u32,
        processes: u32,
        of_process: Vec<u32>,
    ) -> Result<Self, MalformedAssignment> {
        if u32::try_from(of_process.len()) != Ok(processes) {
            let actual = of_process.len();
            return Err(MalformedAssignment::Length { actual, expected: processes });
        }
        let beyond = of_process.iter().position(|partition| *partition >= partitions);
        if let Some(process) = beyond {
            let partition = of_process[process];
            return Err(MalformedAssignment::NoSuchPartition { process, partition, partitions });
        }
        let used: BTreeSet<u32> = of_process.iter().copied().collect();
        if let Some(partition) = (0..partitions).find(|partition| !used.contains(partition)) {
            return Err(MalformedAssignment::EmptyPartition { partition });
        }
        Ok(Self { partitions, of_process })
    }

    /// Returns the number of partitions, none of which is empty.
    #[must_use]
    pub fn partitions(&self) -> u32 {
        self.partitions
    }

    /// Returns the partition of each process, indexed by process number.
    #[must_use]
    pub fn of_process(&self) -> &[u32] {
        &self.of_process
    }

    /// Converts into the partition of each process, indexed by process number.
    #[must_use]
    pub fn into_of_process(self) -> Vec<u32> {
        self.of_process
    }
}
