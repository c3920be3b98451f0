//! Quorate's deterministic state machine and its data model.
//!
//! Owns the records, the commands, [`State`] and the one function that changes it, [`apply()`].
//! The same commands in the same order give the same state, byte for byte, on every replica.
//!
//! The items that the crates `quorate` and `quorate-node` do not export are internal, and can change in any release.
//!
//! Invariants: no IO, no async, no clock, no randomness, no hash-ordered iteration. Must not know
//! about Raft, disks, networks or wire formats.
//!
//! ```
//! use quorate_core::{
//!     ClusterId, Command, Identity, Key, Operation, Record, RestoreEpoch, Revision, Stamp, State,
//!     Transaction, apply,
//! };
//!
//! let identity = Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) };
//! let mut state = State::new(identity);
//! let before = state.clone(); // cheap, and never changes
//!
//! let put = Operation::Put {
//!     key: Key::entry("colour"),
//!     record: Record::Entry("blue".into()),
//!     return_previous: false,
//! };
//! let command = Command::Transaction(Transaction { success: vec![put], ..Default::default() });
//! let applied = apply(&mut state, Stamp::at(1_000), &command);
//!
//! assert_eq!(applied.outcome.revision, Revision(1));
//! assert!(applied.event.is_some_and(|event| event.changes[0].created()));
//! assert!(state.get(&Key::entry("colour")).is_some());
//! assert!(before.is_empty());
//! ```

#[macro_use]
pub mod base;

pub mod access;
pub mod allocations;
pub mod cluster;
pub mod connections;
pub mod dataflow;
#[doc(hidden)]
pub mod fixtures;
#[doc(hidden)]
pub mod internal;
mod keys;
pub mod registry;
mod sessions;
pub mod store;
pub mod streams;

pub use access::{
    AccessChange, Account, AccountName, Area, Attribution, Need, Permission, Right, Role, Token,
};
pub use allocations::grant::{
    AllocationStatus, Job, PoolChange, PoolUnits, RevocationCause, TenantChange,
};
pub use allocations::holding::Holding;
pub use allocations::needs::PartitionNeeds;
pub use allocations::pool::{
    Allocation, AllocationGrant, AllocationState, Holder, Pool, PoolPolicy, Preemption, Tenant,
};
pub use allocations::requirement::Requirement;
pub use allocations::sums::{PoolUse, Sums, TenantUse};
pub use base::id::{
    ClusterId, Epoch, Generation, LogIndex, MemberId, RestoreEpoch, Revision, Serial, SessionId,
    StateHash, Term,
};
pub use base::key::{AllocationId, ConnectionId, Key, KeyRange, LoadId, PartitionId};
pub use base::level::Level;
pub use base::name::Name;
pub use base::partition::InvalidPartitionName;
pub use base::resources::Resources;
pub use cluster::action::Action;
pub use cluster::alert::{Alert, AlertContent, AlertId, Severity};
pub use cluster::setting::{SETTINGS, SettingDefinition, Settings};
pub use connections::connection::{
    CONNECTION_ERROR_BYTES_MAX, Connection, ConnectionAction, ConnectionEnd, ConnectionObservation,
    ConnectionPolicy, ConnectionReport, ConnectionState, ConnectionStatus, ConnectionStep,
};
pub use connections::edge::{Edge, EdgeEnd, EdgeId, PeerReport};
pub use connections::link::{Link, LinkEnd, LinkId, LinkReport, LinkState};
pub use dataflow::network::described::DescribedPartitions;
pub use dataflow::throughput::{EdgeThroughput, ProcessThroughput, Throughput};
pub use registry::set::{Set, SetCommand, ShardSetOptions};
pub use registry::standbys::{Replicas, Standby};
pub use registry::status::{OwnerState, PartitionStatus};
pub use store::apply::{Applied, Stamp, apply, apply_request};
pub use store::command::{
    ApplyNetwork, Batch, Call, Command, EndReason, Grant, GrantEnd, Guard, Operation, Origin,
    Precondition, RegisterWorker, Request, RequestAllocation, ReshapeNetwork, Revocation,
    ScaleProcesses, ScaledProcess, Test, Transaction, digest,
};
pub use store::history::History;
pub use store::invariant::Violation;
pub use store::kind::{Kind, Record, RecordId, RecordValue, TypedRecord};
pub use store::record::{
    Entry, KeptReply, Load, Member, MemberState, Network, NetworkSpec, Owner, Parallelism,
    Partition, PartitionPolicy, PartitionState, PlacedProcess, Process, ProcessEdge, Session,
    Versioned, Window, Worker, WorkerState,
};
pub use store::rejection::{Reason, Rejection};
pub use store::reply::{
    ApplyOutcome, KeyedRecord, OperationReply, Outcome, Reply, TransactionReply,
};
pub use store::state::{Identity, State};
pub use streams::event::{Change, Event};
pub use streams::filter::Filter;
pub use streams::notice::{Notice, NoticeKind};
