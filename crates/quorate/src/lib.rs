//! An embedded, consensus-backed cluster store: shards, singleton jobs, locks and live configuration
//! for a service that runs on several machines, without an external coordination service.
//!
//! ```no_run
//! # #[cfg(feature = "coordinator-core")]
//! # async fn example() -> Result<(), quorate::Error> {
//! use quorate::{Node, Route};
//!
//! let node = Node::builder("shop", "/var/lib/shop")
//!     .listen("10.0.0.7:7201")
//!     .seeds(["10.0.0.7:7201", "10.0.0.8:7201", "10.0.0.9:7201"])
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
//! | none | [`Client::connect`]: shards, routers, singletons, locks and the store, on an existing cluster |
//! | `coordinator` (default) | `Node`: a coordinator in this process |
//! | `etcd` | `NodeBuilder::listen_etcd`: the node also serves etcd's v3 API |
//! | `worker` | the module `worker`: runs the processes of dataflow networks |
//!
//! Consensus and keep-alives run on threads of their own, so a host that blocks its runtime does not
//! disturb the cluster. Nothing here ends the process. Logs go to [`tracing`](https://docs.rs/tracing).

mod background;
mod error;
mod follow;
mod handle;
mod host;
mod mirror;
#[cfg(feature = "coordinator-core")]
mod node;
mod session;
mod shards;
mod singleton;
#[cfg(feature = "worker")]
pub mod worker;

pub use self::{
    error::Error,
    follow::Followed,
    handle::Client,
    session::Session,
    shards::{Route, Router, Shard, ShardEvent, ShardGuard, ShardSet, Shards, WarmUp, WarmUps},
    singleton::{JobError, Singleton, SingletonContext},
};
#[cfg(feature = "coordinator-core")]
pub use node::{Node, NodeBuilder};
#[cfg(feature = "coordinator-core")]
pub use quorate_node_core::config;

pub mod store {
    //! The types that the store's calls take and return. [`Client`](crate::Client) dereferences to
    //! [`RawClient`], which has those calls.

    pub use bytes::Bytes;
    pub use quorate_client::{
        Call, Client as RawClient, ClientConfig, Error as CallError, ErrorKind, IntoKey, IntoRange,
        Leader, LeaderWatch, Leadership, Lock, LockError, LockLoss, Reason, Response, Role,
        Session as RawSession, SessionLoss, SessionOptions, Start, TransactionBuilder, Watch,
        WatchEvent, WatchOptions, WriteOutcome, entries, network_file,
        security::{Files, Security},
    };
    pub use quorate_core::{
        Epoch, Filter, Key, KeyRange, Kind, MemberId, Name, OperationReply, PartitionId, Record,
        Revision, SessionId, Versioned,
    };
}

/// For the Python package and the sidecar only. Not part of the released API.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        handle::{from_raw, with_probe},
        host::Probe,
        shards::external::{OwnerMap, PartitionOwner, enroll, exists, shard_number},
    };
}
