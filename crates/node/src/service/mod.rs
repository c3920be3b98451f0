//! The gRPC services on the client address.
//!
//! Handlers decode, make one call on the [`Coordinator`], and encode: what a request means is in
//! `core`, what it looks like is in `proto`. Owns limits on sizes and what a caller may ask for.
//!
//! Must not know how a write is committed or how fresh a view is.

pub(crate) mod call_places;
pub(crate) mod connection_limit;
pub(crate) mod page;
pub(crate) mod request_memory;
pub(crate) mod request_size;

mod access;
mod admission;
mod audit;
mod call;
mod caller;
mod cluster;
mod connections;
mod definition;
mod deploy;
mod drawing;
#[cfg(feature = "etcd")]
mod etcd;
mod evictions;
mod forming;
mod health;
mod load_reports;
mod network;
mod partitions;
mod pipeline;
mod placement;
mod quotas;
mod read;
mod resources;
mod roster;
mod routes;
mod scaling;
mod scans;
mod senders;
mod served_body;
mod sessions;
mod snapshot;
mod split_merge;
mod store;
mod workers;
mod write;

use std::sync::Arc;

use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{config::Config, coordinator::Coordinator, metrics::Metrics};

pub(crate) use forming::{WaitsFor, forming_routes};
pub use health::is_serving;
pub use routes::client_routes;
pub(crate) use routes::routes_with;

/// What the services work with. A clone is cheap.
#[derive(Clone)]
pub struct Context {
    /// Through which they read and write.
    pub coordinator: Coordinator,
    /// Limits and names.
    pub config: Arc<Config>,
    /// What they count.
    pub metrics: Metrics,
    /// Owns the tasks that they start.
    pub tasks: TaskTracker,
    /// Ends those tasks, and every change stream.
    pub shutdown: CancellationToken,
}
