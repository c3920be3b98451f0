//! Quorate's deterministic state machine and its data model.
//!
//! Owns the records, the commands, [`State`] and the one function that changes it, [`apply()`].
//! The same commands in the same order give the same state, byte for byte, on every replica.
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
mod named;

pub mod access;
mod action;
mod adjacency;
pub mod alert;
pub mod amount;
pub mod apply;
pub mod checkpoint;
pub mod codec;
pub mod command;
mod compat;
pub mod component;
pub mod connection;
pub mod constraint;
pub mod definition;
mod deployment;
mod described;
pub mod duration;
mod etcd;
pub mod event;
mod expiry;
mod extensible;
pub mod filter;
#[doc(hidden)]
pub mod fixtures;
mod hash;
mod reserved;
mod units;

pub mod history;
pub mod id;
#[doc(hidden)]
pub mod internal;
mod internal_records;
pub mod invariant;
mod invisible;
pub mod key;
mod key_map;
pub mod kind;
pub mod label;
mod lease;
pub mod level;
mod link;
pub mod mutation;
pub mod name;
pub mod network;
pub mod notice;
mod place;
pub mod plan;
mod policy;
pub mod pool;
mod quota;
pub mod record;
pub mod rejection;
mod replicas;
pub mod reply;
mod requests;
pub mod requirement;
pub mod resources;
pub mod restore;
mod rewind;
mod served;
mod session_records;
pub mod setting;
mod shard;
mod size;
pub mod state;
mod status;
mod sums;
mod text;
pub mod text_file;
mod throughput;
mod unsettled;
pub mod view;
mod watch;

#[expect(deprecated, reason = "the old names stay at their paths")]
pub use compat::{Due, Raised, Seen};

pub use access::{
    AccessChange, Account, AccountName, Area, Attribution, Need, Permission, Right, Role, Token,
};
pub use action::Action;
pub use alert::{Alert, AlertContent, AlertId, Severity};
pub use apply::{Applied, Stamp, apply, apply_request};
pub use command::{
    ApplyNetwork, Batch, Call, Command, EndReason, Grant, GrantEnd, Guard, Operation, Origin,
    Precondition, RegisterWorker, Request, RequestAllocation, ReshapeNetwork, Revocation,
    ScaleProcesses, ScaledProcess, Test, Transaction, digest,
};
pub use connection::{
    CONNECTION_ERROR_BYTES_MAX, Connection, ConnectionAction, ConnectionEnd, ConnectionObservation,
    ConnectionPolicy, ConnectionReport, ConnectionState, ConnectionStatus, ConnectionStep,
};
pub use described::DescribedPartitions;
pub use event::{Change, Event};
pub use filter::Filter;
pub use history::History;
pub use id::{
    ClusterId, Epoch, Generation, LogIndex, MemberId, RestoreEpoch, Revision, Serial, SessionId,
    StateHash, Term,
};
pub use invariant::Violation;
pub use key::{AllocationId, ConnectionId, Key, KeyRange, LoadId, PartitionId};
pub use kind::{Kind, Record, RecordId, RecordValue, TypedRecord};
pub use lease::{AllocationStatus, Job, PoolChange, PoolUnits, RevocationCause, TenantChange};
pub use level::Level;
pub use link::{Link, LinkEnd, LinkId, LinkReport, LinkState};
pub use name::Name;
pub use notice::{Notice, NoticeKind};
pub use pool::{
    Allocation, AllocationGrant, AllocationState, Holder, Pool, PoolPolicy, Preemption, Tenant,
};
pub use record::{
    Entry, KeptReply, Load, Member, MemberState, Network, NetworkSpec, Owner, Parallelism,
    Partition, PartitionPolicy, PartitionState, PlacedProcess, Process, ProcessEdge, Session,
    Versioned, Window, Worker, WorkerState,
};
pub use rejection::{Reason, Rejection};
pub use replicas::{Replicas, Standby};
pub use reply::{ApplyOutcome, KeyedRecord, OperationReply, Outcome, Reply, TransactionReply};
pub use requirement::Requirement;
pub use resources::Resources;
pub use setting::{SETTINGS, SettingDefinition, Settings};
pub use state::{Identity, State};
pub use status::{OwnerState, PartitionStatus};
pub use sums::{PoolUse, Sums, TenantUse};
pub use throughput::{EdgeThroughput, ProcessThroughput, Throughput};
