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
    access::quotas::{AccountUsage, Quota},
    dataflow::{
        definition::{AppliedDefinition, PlannedDefinition},
        scale::ScaleOutcome,
    },
    registry::{
        policies::Hold,
        shard_sets::{ChangedShardSet, ChangedShards, ShardSetOptions, ShardSetSummary},
        workers::DrainedWorkers,
    },
    sessions::evictions::EvictedSession,
};
pub use quorate_core::{
    Account, AccountName, Action, Alert, AlertContent, AlertId, Allocation, AllocationGrant,
    AllocationId, AllocationState, AllocationStatus, ApplyOutcome, Area, Connection, ConnectionEnd,
    ConnectionId, ConnectionObservation, ConnectionPolicy, ConnectionReport, ConnectionState,
    ConnectionStatus, DescribedPartitions, Edge, EdgeEnd, EdgeId, EdgeThroughput, Generation,
    Holder, Holding, Job, Level, Link, LinkEnd, LinkId, LinkReport, LinkState, Load, LoadId,
    Member as MemberRecord, MemberState as MemberRecordState, Need, Network, NetworkSpec, Owner,
    OwnerState, Parallelism, Partition, PartitionNeeds, PartitionPolicy, PartitionState,
    PartitionStatus, PeerReport, Permission, PlacedProcess, Pool, PoolPolicy, PoolUnits,
    Preemption, Process, ProcessEdge, ProcessThroughput, Replicas, RequestAllocation, Resources,
    Right, Role as AccessRole, Session as SessionRecord, Settings, Severity,
    Standby as StandbyRecord, StateHash, Tenant, Throughput, Token, Worker, WorkerState,
    access::{InvalidAccountName, InvalidPermission},
    dataflow::definition,
};

pub mod plan {
    //! What a planner has decided or would decide, and why.

    pub use quorate_core::registry::plan::{
        Alternative, Basis, EvacuationCause, Explanation, GranularityLimit, Layout, Move,
        MoveReason, NetworkPlan, Obstacle, Occupancy, PartitionChange, PartitionLayout,
        PlacementReason, Plan, ProcessMove, ProcessReason, ProcessScaling, RejectedPartition,
        Reshaping, Standing, Verdict, WorkerStanding,
    };
}
