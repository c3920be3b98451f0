//! The gRPC services on the client address.
//!
//! Handlers decode, make one call on the [`Coordinator`], and encode. Request semantics are in
//! `core`, and the wire format is in `proto`. This module enforces size limits and checks what a
//! caller may request.
//!
//! Must not depend on how a write is committed or how a view's freshness is ensured.

pub mod call_slots;
pub mod connection_limit;
pub(crate) mod page;
pub mod request_memory;
pub mod request_size;

mod access;
mod acquire;
pub mod admission;
pub mod audit;
pub mod call;
pub mod caller;
mod cluster;
mod coalescing;
mod connections;
mod definition;
mod deploy;
pub mod direct;
mod dispatch;
mod drawing;
mod etcd_connection;
mod evictions;
mod expiry;
mod export;
mod forming;
mod health;
mod holders;
mod lists;
mod load_reports;
mod network;
mod ownership;
mod partitions;
mod pipeline;
mod placement;
mod pools;
mod quotas;
pub mod read;
mod replicas;
mod resources;
mod roster;
mod routes;
mod scaling;
mod scans;
mod senders;
pub mod served_body;
pub mod sessions;
mod slow;
mod snapshot;
mod split_merge;
pub mod startup;
mod store;
mod tokens;
mod workers;
pub mod write;

use std::sync::Arc;

use quorate_control::coordinator::Coordinator;
use quorate_replica::config::Config;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::metrics::Metrics;

pub use forming::{WaitsFor, forming_routes};
pub use health::is_serving;
pub use routes::client_routes;
pub use routes::{OwnServices, SharedServices, routes_with};

/// The shared dependencies of the services. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// The handle through which the services read and write.
    pub coordinator: Coordinator,
    /// The configuration, for limits and names.
    pub config: Arc<Config>,
    /// The metrics that the services update.
    pub metrics: Metrics,
    /// Tracks the tasks that the services spawn.
    pub tasks: TaskTracker,
    /// Cancels those tasks and ends every change stream.
    pub shutdown: CancellationToken,
}
