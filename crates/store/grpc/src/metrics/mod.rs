//! A coordinator's Prometheus metrics.
//!
//! Defines the metric names and their rendering. Each coordinator has its own registry, since a
//! process may hold several. Values already in the state or the status are not counted again but
//! read at scrape time ([`StateCollector`], [`StorageCollector`]).
//!
//! Must not know about HTTP.

mod callers;
mod certificate;
mod connections;
mod controllers;
mod family;
mod health;
mod lag;
mod leaders;
mod peers;
mod pools;
mod prefixes;
mod quotas;
mod resources;
mod rpc;
mod sampled;
mod sessions;
mod shedding;
mod state;
mod storage;
mod streams;
mod tenants;
mod tokens;
mod writes;

use prometheus::{Encoder as _, Registry, TextEncoder, core::Collector};

pub(crate) use callers::CallerMetrics;
pub use certificate::CertificateCollector;
pub use connections::ConnectionMetrics;
pub use leaders::LeaderMetrics;
pub use resources::ResourceCollector;
pub(crate) use resources::process_families;
pub use rpc::RpcMetrics;
pub use sessions::SessionMetrics;
pub use shedding::{Resource, Shedding};
pub use state::StateCollector;
pub use storage::StorageCollector;
pub use streams::StreamMetrics;
pub use tokens::TokenCollector;
pub use writes::WriteMetrics;

/// The metrics of one coordinator.
#[derive(Debug, Clone)]
pub struct Metrics {
    registry: Registry,
    /// Calls on the client address.
    pub rpc: RpcMetrics,
    /// Change streams.
    pub streams: StreamMetrics,
    /// Writes from this coordinator's clients.
    pub writes: WriteMetrics,
    /// Keep-alives of sessions.
    pub sessions: SessionMetrics,
    /// Client connections.
    pub connections: ConnectionMetrics,
    /// Changes of leader.
    pub leaders: LeaderMetrics,
    /// Requests that were shed.
    pub(crate) shedding: Shedding,
    pub(crate) callers: CallerMetrics,
}

/// Gives our crates the counters of shed load. A public field would be public API; this trait is not
/// exported.
pub trait HasShedding {
    /// Returns the counters.
    fn shedding(&self) -> &Shedding;
}

impl HasShedding for Metrics {
    fn shedding(&self) -> &Shedding {
        &self.shedding
    }
}

impl Metrics {
    /// Creates a registry with all counters registered.
    #[must_use]
    pub fn new() -> Self {
        let registry = Registry::new();
        Self {
            rpc: RpcMetrics::new(&registry),
            streams: StreamMetrics::new(&registry),
            writes: WriteMetrics::new(&registry),
            sessions: SessionMetrics::new(&registry),
            connections: ConnectionMetrics::new(&registry),
            leaders: LeaderMetrics::new(&registry),
            shedding: Shedding::new(&registry),
            callers: CallerMetrics::new(&registry),
            registry,
        }
    }

    /// Registers an additional collector, such as [`StateCollector`].
    ///
    /// # Errors
    /// Fails if one of its metric names is already registered.
    pub fn add(&self, collector: impl Collector + 'static) -> Result<(), prometheus::Error> {
        self.registry.register(Box::new(collector))
    }

    /// Returns the registry, so that an embedder can add its own metrics.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Renders all metrics in Prometheus's text format.
    ///
    /// # Errors
    /// Fails if a metric cannot be encoded.
    pub fn render(&self) -> Result<String, prometheus::Error> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        String::from_utf8(text).map_err(|error| prometheus::Error::Msg(error.to_string()))
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// Registers a built-in metric and returns it. Panics on an invalid or duplicate name.
fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    metric: prometheus::Result<C>,
) -> C {
    let metric = metric.expect("names and labels are literals that keep Prometheus's rules");
    registry.register(Box::new(metric.clone())).expect("each name is registered once per registry");
    metric
}

#[cfg(test)]
mod tests;
