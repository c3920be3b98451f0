//! The operations that a [`Call`](crate::store::Call) can stand for, and their traits. Name them to store or
//! return a call before it is awaited. Those on keys are in [`store`](crate::store).

pub use quorate_client::{
    access::{
        AddToken, DeleteAccount, DeleteRole, ListAccess, PutAccount, PutRole, RevokeToken, WhoAmI,
    },
    alerts::ListAlerts,
    balance::{Balance, PlanBalance},
    call::{Audited, Carried, Operation, Read, Safety, Write},
    cluster::{AddMember, GetMembers, GetStatus, PromoteMember, RemoveMember, TransferLeader},
    connections::{
        GetConnection, ListConnections, ReportConnections, ReportLinks, RetryConnection,
    },
    definition::{ApplyDefinition, GetDefinition, PlanDefinition},
    error::ConvertError,
    evictions::{EvictSession, EvictWorker},
    expiry::{ExpiresAt, PutExpiring},
    leases::{CreatePool, CreatePoolIfAbsent, SetPool},
    network::{ApplyNetwork, DeleteNetwork, GetNetwork, ListNetworks, ListPartitions},
    plan::{ExplainPartition, PlanNetwork, WhatIfLost},
    policies::{CordonWorker, ListCordons, ListHolds, PinPartitions, ResumePartitions},
    pools::{
        AllocationRequest, DeletePool, ListAllocations, ListPools, PutPool, ReleaseAllocation,
    },
    quotas::{ListQuotas, SetQuota},
    reshape::{Merge, PlanMerge, PlanSplit, Split},
    scale::{PlanScale, ScaleNetwork},
    sessions::{EndSession, ListSessions},
    shard_sets::{
        CreateShardSet, DeleteShardSet, GetShardSet, ListShardSets, ResizeShardSet, UpdateShardSet,
    },
    snapshot::{OpenedSnapshot, SaveSnapshot},
    workers::{
        DrainWorker, LeaveWorker, ListWorkers, MovePartitions, ReleasePartition, ReportLoads,
        ReportThroughput, WorkerRegistration,
    },
};
