//! The operations that a [`Call`](crate::store::Call) can stand for, and their traits. Name them to store or
//! return a call before it is awaited. Those on keys are in [`store`](crate::store).

pub use quorate_client::{
    access::{
        AddToken, DeleteAccount, DeleteRole, ListAccess, PutAccount, PutRole, RevokeToken, WhoAmI,
        quotas::{ListQuotas, SetQuota},
    },
    allocations::{
        leases::{CreatePool, CreatePoolIfAbsent, SetPool},
        pools::{
            AllocationRequest, DeletePool, ListAllocations, ListPools, PutPool, ReleaseAllocation,
        },
    },
    call::{Audited, Carried, Operation, Read, Safety, Write},
    cluster::{
        AddMember, GetMembers, GetStatus, PromoteMember, RemoveMember, TransferLeader,
        alerts::ListAlerts,
        snapshot::{OpenedSnapshot, SaveSnapshot},
    },
    connections::{
        GetConnection, ListConnections, ReportConnections, ReportLinks, ReportPeers,
        RetryConnection,
    },
    dataflow::{
        definition::{ApplyDefinition, GetDefinition, PlanDefinition},
        scale::{PlanScale, ScaleNetwork},
    },
    error::ConvertError,
    keys::expiry::{ExpiresAt, PutExpiring},
    registry::{
        balance::{Balance, PlanBalance},
        network::{ApplyNetwork, DeleteNetwork, GetNetwork, ListNetworks, ListPartitions},
        plan::{ExplainPartition, PlanNetwork, WhatIfLost},
        policies::{CordonWorker, ListCordons, ListHolds, PinPartitions, ResumePartitions},
        reshape::{Merge, PlanMerge, PlanSplit, Split},
        shard_sets::{
            AddShards, ConnectShards, CreateShardSet, DeleteShardSet, DisconnectShards,
            GetShardSet, ListShardSets, RemoveShards, ResizeShardSet, SyncShards, UpdateShardSet,
        },
        workers::{
            DrainWorker, DrainWorkers, LeaveWorker, ListWorkers, MovePartitions, ReleasePartition,
            ReportLoads, ReportThroughput, WorkerRegistration,
        },
    },
    sessions::{
        EndSession, ListSessions,
        evictions::{EvictSession, EvictWorker},
    },
};
