//! The client library of Quorate, an embedded, consensus-backed cluster store.
//!
//! Programs use it through the crate `quorate`. The items that `quorate` does not export are internal, and
//! can change in any release.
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
pub mod allocations;
pub mod call;
pub mod client;
pub mod cluster;
pub mod config;
pub mod connections;
pub mod dataflow;
pub mod error;
#[doc(hidden)]
pub mod internal;
pub mod keys;
pub mod registry;
pub mod sessions;
pub mod streams;

pub use access::{Caller, FoundAccess};
pub use allocations::leases::{AcquireError, PoolGrant, PoolHandle, RevocationNotice};
pub use allocations::pools::{AllocationPage, FoundAllocation, FoundPool, FoundTenant};
pub use call::{Call, Response};
pub use client::Client;
pub use cluster::alerts::FoundAlert;
pub use cluster::snapshot::{SnapshotDownload, SnapshotPart};
pub use cluster::{Member, MemberContact, MemberState, MemberStatus, Members, Removal, Role};
pub use config::{Backoff, ClientConfig, Endpoint, FirstEndpoint};
pub use connections::{FoundConnection, ReportedConnections};
pub use error::{Error, ErrorKind};
pub use keys::records::{DeletedRecords, FoundRecord, IntoKey, IntoRange, KeyPage, Page};
pub use keys::transaction::{Previous, TransactionBuilder, entries};
pub use keys::value::IntoValue;
pub use quorate_proto::{
    Reason, WriteOutcome,
    convert::{Consistency, Header, NetworkNumbers, ResumeToken, Start, WatchEvent, WatchedChange},
};
pub use registry::balance::BalanceOutcome;
pub use registry::network::{AppliedNetwork, DeletedNetwork, FoundNetwork, FoundPartition};
pub use registry::ownership::{IncomingPartition, OwnedPartition, Ownership, OwnershipEvent};
pub use registry::plan::{PlannedNetwork, SupposedWorker};
pub use registry::workers::{FoundWorker, WorkerProfile};
pub use sessions::FoundSession;
pub use sessions::locks::{Leader, LeaderWatch, Leadership, Lock, LockError, LockLoss};
pub use sessions::session::{Session, SessionLoss, SessionOptions};
pub use streams::watch::{Position, Watch, WatchOptions};
pub use tonic::Code;
