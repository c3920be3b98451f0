//! The client library of Quorate, an embedded, consensus-backed cluster store.
//!
//! [`Client`] calls a cluster through several coordinators, one at a time. It fails over when one
//! does not respond, backs off when asked to, and gives up at the deadline.
//!
//! Guarantees:
//!
//! - A read is linearizable unless it uses [`Call::local`] or [`Call::at_least`]. Reads are monotonic
//!   across coordinators: none returns state older than the client has seen.
//! - A write is applied at most once, however often it is retried ([`ClientConfig::exactly_once`]).
//!   A failed write reports whether it was applied ([`Error::outcome`]).
//! - A [`Session`] reports its loss before anyone else can acquire what it holds.
//! - A [`Watch`] resumes after a lost connection or coordinator, without gaps or duplicates.
//! - A response from another cluster, or from before a restore, is an error.
//!
//! This crate owns endpoints, retries and the highest revision seen. It must not know how
//! coordinators work.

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
pub mod expiry;
mod export;
mod in_flight;
#[doc(hidden)]
pub mod internal;
pub mod leases;
mod left_behind;
mod links;
mod loads;
pub mod locks;
mod log_limit;
mod mirror;
pub mod network;
pub mod network_file;
pub mod ownership;
mod pipeline;
pub mod plan;
pub mod policies;
pub mod pools;
pub mod quotas;
pub mod records;
mod replicas;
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
mod silence;
pub mod snapshot;
mod token_file;
mod tokens;
pub mod transaction;
pub mod views;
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
pub use leases::{AcquireError, PoolGrant, PoolHandle, RevocationNotice};
pub use locks::{Leader, LeaderWatch, Leadership, Lock, LockError, LockLoss};
pub use network::{AppliedNetwork, DeletedNetwork, FoundNetwork, FoundPartition};
pub use ownership::{IncomingPartition, OwnedPartition, Ownership, OwnershipEvent};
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
