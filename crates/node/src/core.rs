//! The types that health checks and partitioning strategies read.

pub use quorate_core::{
    Key, KeyRange, Kind, MemberId, Name, Network, NetworkSpec, Partition, PartitionId,
    PartitionState, Process, Record, Resources, Revision, Settings, Severity, State, Versioned,
    Worker, WorkerState,
};
