//! The gRPC services on the client address.
//!
//! Handlers decode, make one call on the [`Coordinator`], and encode. Request semantics are in
//! `core`, and the wire format is in `proto`. This module enforces size limits and checks what a
//! caller may request.
//!
//! Must not depend on how a write is committed or how a view's freshness is ensured.

mod access;
mod allocations;
pub mod call;
pub mod cluster;
mod connections;
mod dataflow;
pub mod keys;
mod registry;
mod routes;
pub mod sessions;
mod streams;

use std::sync::Arc;

use quorate_control::coordinator::Coordinator;
use quorate_replica::config::Config;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::metrics::Metrics;

pub use cluster::forming::{WaitsFor, forming_routes};
pub use cluster::health::is_serving;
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
    /// The memory for decoded requests, which the JSON gateways share with the services.
    pub decoding: call::decoding::Decoding,
    /// Tracks the tasks that the services spawn.
    pub tasks: TaskTracker,
    /// Cancels those tasks and ends every change stream.
    pub shutdown: CancellationToken,
}
