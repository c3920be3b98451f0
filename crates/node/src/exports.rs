//! Re-exports of the crates below this one, so that embedders need only one dependency.
//!
//! These are allowlists: a new module or top-level item of those crates is internal until it is named
//! here. Everything public inside a listed module is public API.

pub mod core {
    //! Records, commands, the state and the function that changes it.
    //!
    //! Internals are not reachable:
    //!
    //! ```compile_fail,E0432
    //! use quorate_node::core::internal;
    //! ```

    #[doc(hidden)]
    pub use quorate_core::fixtures;
    pub use quorate_core::{
        AccessChange, Account, AccountName, Alert, AlertContent, AlertId, Allocation,
        AllocationGrant, AllocationId, AllocationState, Applied, ApplyNetwork, ApplyOutcome, Area,
        Attribution, Batch, CONNECTION_ERROR_BYTES_MAX, Call, Change, ClusterId, Command,
        Connection, ConnectionAction, ConnectionEnd, ConnectionId, ConnectionObservation,
        ConnectionPolicy, ConnectionReport, ConnectionState, ConnectionStatus, ConnectionStep,
        DescribedPartitions, EdgeThroughput, EndReason, Entry, Epoch, Event, Filter, Generation,
        Grant, GrantEnd, Guard, History, Holder, Identity, KeptReply, Key, KeyRange, KeyedRecord,
        Kind, Level, Load, LoadId, LogIndex, Member, MemberId, MemberState, Name, Need, Network,
        NetworkSpec, Notice, NoticeKind, Operation, OperationReply, Origin, Outcome, Owner,
        Parallelism, Partition, PartitionId, PartitionPolicy, PartitionState, Permission,
        PlacedProcess, Pool, PoolPolicy, PoolUse, Precondition, Preemption, Process, ProcessEdge,
        ProcessThroughput, Reason, Record, RecordId, RecordValue, RegisterWorker, Rejection, Reply,
        Request, RequestAllocation, Requirement, ReshapeNetwork, Resources, RestoreEpoch, Revision,
        Revocation, Right, Role, SETTINGS, ScaleProcesses, ScaledProcess, Serial, Session,
        SessionId, SettingDefinition, Settings, Severity, Stamp, State, StateHash, Sums, Tenant,
        TenantUse, Term, Test, Throughput, Token, Transaction, TransactionReply, TypedRecord,
        Versioned, Violation, Window, Worker, WorkerState, access, alert, amount, apply,
        apply_request, checkpoint, codec, command, component, connection, constraint, digest,
        duration, event, filter, history, id, invariant, key, kind, label, level, mutation, name,
        network, notice, plan, pool, record, rejection, reply, requirement, resources, restore,
        setting, state, text_file,
    };
    #[expect(deprecated, reason = "released paths")]
    pub use quorate_core::{Due, Raised, Seen};
}

pub mod plan {
    //! Strategies for partitioning, placement, scaling and resource pools.

    pub use quorate_plan::{
        Assignment, BalanceStrategy, COARSE_PPM, Cycles, DuplicateStrategy, Edge, Fallback,
        Finding, FlowCounts, InvalidScalePolicy, Limit, LoadBased, MalformedAssignment,
        MeasuredRates, Multilevel, NetworkView, NoPlace, Observation, ObservedProcess,
        PartitionFacts, PartitionPlan, PartitionRequest, PlanError, PlanFacts, RoundRobin,
        ScaleDecision, ScaleError, ScaleHistory, ScalePolicy, ScaleRequest, ScaleRule, Scaling,
        Seed, Strategies, StrategyFailure, Tag, TagKey, Tolerance, UnknownStrategy, UpLimit,
        ViewError, allocate, cluster, drawing, imbalance_of_shares_ppm, imbalance_ppm, partition,
        scale, scale_to, topological_order,
    };
}

pub mod proto {
    //! The gRPC interface and its conversions.

    pub use quorate_proto::{
        ConvertError, DESCRIPTORS, ErrorDetails, Reason, WriteOutcome, convert, decoded, encoded,
        errors, level, v1,
    };
}

pub mod storage {
    //! The Raft log, checkpoints, backups and the published view.

    pub use quorate_storage::{
        Backup, BackupError, BackupPiece, BackupPieces, Checkpoint, CheckpointBuilder,
        CheckpointError, CheckpointWriter, Checkpoints, Confirmations, Database, Disk,
        EncodedRequest, Entry, Executor, Fatal, Histogram, LogId, LogReader, LogStore, Mark,
        MemberAddress, Membership, MemoryDisk, Metrics, NodeIdentity, OpenError, Options, Outcomes,
        Proposal, Published, RestoreError, SimulatedBarrier, SledDisk, SledOptions, Snapshot,
        SnapshotMeta, Started, StateMachine, Storage, StoredMembership, TypeConfig, View, Vote,
        backup, check_unused, checkpoint, disk, error, identity, log, machine, metrics, raft_types,
        restore, runtime, set_aside, storage, view,
    };
}
