//! An embedded, consensus-backed cluster store. It keeps a linearizable partition registry,
//! allocations, connection maps and your own keys, and workers subscribe to its committed changes.
//! Shards, dataflow and etcd's API are built on it.
//!
//! ```no_run
//! # #[cfg(feature = "coordinator-core")]
//! # async fn example() -> Result<(), quorate::Error> {
//! use quorate::{Node, Route};
//!
//! let node = Node::builder("shop", "/var/lib/shop")
//!     .listen("10.0.0.7:7201")
//!     .seeds(["10.0.0.7:7201", "10.0.0.8:7201", "10.0.0.9:7201"])
//!     .tls("ca.pem", "coordinator.pem", "coordinator.key", ["coordinator"])
//!     .start()
//!     .await?;
//! let carts = node.client().shards("carts", 64).serve_at("10.0.0.7:8080").await?;
//! match carts.router().route("cart/17").await? {
//!     Route::Local(shard) => drop(shard.put("cart/17", "two books").await?),
//!     Route::Remote(address) => println!("forward to {address}"),
//! }
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! | feature | adds |
//! | --- | --- |
//! | none | [`Client::connect`]: shards, routers, singletons, locks, pools and the store, on an existing cluster |
//! | `coordinator` (default) | `Node`: a coordinator in this process |
//! | `etcd` | `NodeBuilder::listen_etcd`: the node also serves etcd's v3 API |
//! | `worker` | the module `worker`: runs the processes of dataflow networks |
//!
//! Consensus and keep-alives run on threads of their own, so a host that blocks its runtime does not
//! disturb the cluster. Nothing here ends the process. Logs go to [`tracing`](https://docs.rs/tracing).

mod background;
mod blob;
pub mod calls;
pub mod cluster;
mod error;
mod follow;
mod handle;
mod host;
mod metrics;
#[cfg(feature = "coordinator-core")]
mod node;
mod pause;
mod session;
mod shards;
mod singleton;
mod user_value;
mod values;
pub mod views;
#[cfg(feature = "worker")]
pub mod worker;

pub use self::{
    error::Error,
    follow::Followed,
    handle::Client,
    metrics::Metrics,
    session::Session,
    shards::{
        Peer, Route, Router, Shard, ShardEvent, ShardGuard, ShardId, ShardSet, Shards, Standby,
        StatefulShardSet, StatefulShards, WarmUp, WarmUps,
    },
    singleton::{JobError, Singleton, SingletonContext},
    values::{FollowedMap, ValueEvent, Values, ValuesTransaction, ValuesWatch},
};
#[cfg(feature = "coordinator-core")]
pub use node::{Node, NodeBuilder, StartError, StartErrorKind};
#[cfg(feature = "coordinator-core")]
pub use quorate_node::config;

pub mod pools {
    //! Fair, fenced semaphores. Start with [`RawClient::pool`](crate::store::RawClient::pool).

    pub use quorate_client::allocations::leases::{
        Acquire, AcquireError, PoolGrant, PoolHandle, RevocationNotice, Waiting,
    };
    pub use quorate_core::{
        AllocationId, PoolChange, RevocationCause, TenantChange, internal::lease::Units,
    };
}

pub mod store {
    //! The types that the store's calls take and return. [`Client`](crate::Client) dereferences to
    //! [`RawClient`], which has those calls.

    pub use bytes::Bytes;

    pub use quorate_client::IntoValue;
    pub use quorate_client::{
        Backoff, Call, Client as RawClient, ClientConfig, Code, Consistency, DeletedRecords,
        Endpoint, Error as CallError, ErrorKind, FirstEndpoint, FoundRecord, Header, IntoKey,
        IntoRange, KeyPage, Leader, LeaderWatch, Leadership, Lock, LockError, LockLoss, Page,
        Position, Previous, Reason, Response, ResumeToken, Role, Session as RawSession,
        SessionLoss, SessionOptions, Start, TransactionBuilder, Watch, WatchEvent, WatchOptions,
        WatchedChange, WriteOutcome,
        access::security::{Certificate, Certificates, Credentials, Files, Security, TlsError},
        dataflow::network_file,
        entries,
        keys::{records::Range, transaction::Commit},
        sessions::session::Clock,
    };
    pub use quorate_core::{
        Attribution, Change, ClusterId, Entry, Epoch, Filter, Guard, InvalidPartitionName, Key,
        KeyRange, KeyedRecord, Kind, LogIndex, MemberId, Name, Notice, NoticeKind, Operation,
        OperationReply, Origin, PartitionId, Precondition, Reason as RejectionReason, Record,
        RecordId, RecordValue, Rejection, RestoreEpoch, Revision, SessionId, Term, Test,
        Transaction, TransactionReply, Versioned,
        base::{key::UnknownKind, name::InvalidName},
    };
}

/// For the Python package, the sidecar and the simulation only.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "coordinator-core")]
    pub use crate::node::{kill, wrap_transport};
    pub use crate::{
        handle::{from_raw, on_current_runtime, with_probe},
        host::Probe,
        shards::external::{enroll, find_set, units_of},
        shards::map::destination,
        shards::refusal::{Refusal, is_lasting_rejection},
        shards::router::{guard_holding, number_of_key, route_holding},
        shards::shard::{guard_of, lease_ends, loaded_in, task_released},
        shards::stateful::{paced_by, state_of},
    };
}
