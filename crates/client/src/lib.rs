//! The client library of Quorate.
//!
//! [`Client`] calls a cluster through several coordinators, one at a time: it moves on when one
//! does not answer, waits when it is told to, and stops at the deadline.
//!
//! What callers may rely on:
//!
//! - A read is linearizable unless [`Call::local`] or [`Call::at_least`] says otherwise, and never
//!   from before what the client has seen, through whichever coordinator.
//! - A write is applied at most once, however often it must be sent
//!   ([`ClientConfig::exactly_once`]), and one that fails says whether it was applied
//!   ([`Error::outcome`]).
//! - A [`Session`] says that it is lost before anybody else can take what it holds.
//! - A [`Watch`] goes on over lost connections and coordinators, without gap or repeat.
//! - An answer from another cluster, or from before a restore, is an error.
//!
//! Owns endpoints, retries and what was seen. Must not know how coordinators work.

pub mod access;
pub mod alerts;
mod authorized;
pub mod balance;
pub mod call;
pub mod client;
pub mod cluster;
mod compat;
pub mod config;
pub mod connections;
pub mod definition;
mod deployment;
mod endpoint_pool;
pub mod error;
pub mod evictions;
mod exactly_once;
#[doc(hidden)]
pub mod internal;
mod left_behind;
pub mod locks;
pub mod network;
pub mod network_file;
pub mod ownership;
mod pipeline;
pub mod plan;
pub mod pools;
pub mod quotas;
pub mod records;
pub mod reshape;
#[doc(hidden)]
pub mod roster;
pub mod scale;
pub mod security;
#[doc(hidden)]
pub mod senders;
mod sent_mark;
pub mod session;
pub mod sessions;
pub mod snapshot;
mod token_file;
pub mod transaction;
#[doc(hidden)]
pub mod vitals;
pub mod watch;
mod watermark;
pub mod workers;

pub use access::{Caller, FoundAccess};
pub use alerts::FoundAlert;
pub use balance::BalanceOutcome;
pub use call::{Call, Response};
pub use client::Client;
pub use cluster::{Member, MemberContact, MemberState, MemberStatus, Members, Removal, Role};
pub use config::{Backoff, ClientConfig, Endpoint, FirstEndpoint};
pub use connections::{FoundConnection, ReportedConnections};
pub use error::{Error, ErrorKind};
pub use locks::{Leader, LeaderWatch, Leadership, Lock, LockError, LockLoss};
pub use network::{AppliedNetwork, DeletedNetwork, FoundNetwork, FoundPartition};
pub use ownership::{OwnedPartition, Ownership, OwnershipEvent};
pub use plan::{PlannedNetwork, SupposedWorker};
pub use pools::{AllocationPage, FoundAllocation, FoundPool, FoundTenant};
pub use quorate_proto::{
    Reason, WriteOutcome,
    convert::{Consistency, Header, NetworkNumbers, ResumeToken, Start, WatchEvent, WatchedChange},
};
pub use records::{DeletedRecords, FoundRecord, IntoKey, IntoRange, KeyPage, Page};
pub use session::{Session, SessionLoss, SessionOptions};
pub use sessions::FoundSession;
pub use snapshot::{SnapshotDownload, SnapshotPart};
pub use tonic::Code;
pub use transaction::{Previous, TransactionBuilder, entries};
pub use watch::{Position, Watch, WatchOptions};
pub use workers::{FoundWorker, WorkerProfile};

pub use compat::flow_options::{self, FlowOptions};
#[expect(deprecated, reason = "released paths")]
pub use compat::{Balanced, Deleted, Gone, Lost, NotTaken, recipe};
