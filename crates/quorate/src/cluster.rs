//! The types of the cluster's registry: networks, partitions, workers, pools, allocations, connections,
//! members, alerts and accounts.
//!
//! [`RawClient`](crate::store::RawClient) has the calls that list and change them. Its `watch` delivers
//! each of them as a [`Record`](crate::store::Record). The example `workers` shows both.

pub use quorate_client::{
    AllocationPage, AppliedNetwork, BalanceOutcome, Caller, DeletedNetwork, FoundAccess,
    FoundAlert, FoundAllocation, FoundConnection, FoundNetwork, FoundPartition, FoundPool,
    FoundSession, FoundTenant, FoundWorker, IncomingPartition, Member, MemberContact, MemberState,
    MemberStatus, Members, NetworkNumbers, OwnedPartition, Ownership, OwnershipEvent,
    PlannedNetwork, Removal, ReportedConnections, SnapshotDownload, SnapshotPart, SupposedWorker,
    WorkerProfile,
    definition::{AppliedDefinition, PlannedDefinition},
    evictions::EvictedSession,
    flow_options::{FlowOptions, NotApplied},
    policies::Hold,
    quotas::Quota,
    scale::ScaleOutcome,
};
pub use quorate_core::{
    Account, AccountName, Alert, AlertContent, AlertId, Allocation, AllocationGrant, AllocationId,
    AllocationState, ApplyOutcome, Area, Connection, ConnectionEnd, ConnectionId,
    ConnectionObservation, ConnectionPolicy, ConnectionReport, ConnectionState, ConnectionStatus,
    EdgeThroughput, Generation, Holder, Level, Load, LoadId, Member as MemberRecord,
    MemberState as MemberRecordState, Network, NetworkSpec, Owner, Parallelism, Partition,
    PartitionPolicy, PartitionState, Permission, PlacedProcess, Pool, PoolPolicy, Preemption,
    Process, ProcessEdge, ProcessThroughput, RequestAllocation, Resources, Right,
    Role as AccessRole, Session as SessionRecord, Severity, StateHash, Tenant, Throughput, Token,
    Worker, WorkerState,
    access::{InvalidAccountName, InvalidPermission},
    definition,
};

pub mod plan {
    //! What a planner has decided or would decide, and why.

    pub use quorate_core::plan::{
        Alternative, Basis, EvacuationCause, Explanation, GranularityLimit, Layout, Move,
        MoveReason, NetworkPlan, Obstacle, Occupancy, PartitionChange, PartitionLayout, Plan,
        ProcessMove, ProcessReason, ProcessScaling, RejectedPartition, Reshaping, Standing,
        Verdict, WorkerStanding,
    };
}
