//! Metrics of connections on the client address.

use prometheus::{IntCounter, IntGauge, Registry};

use super::register;

/// Counters of client connections.
#[derive(Debug, Clone)]
pub struct ConnectionMetrics {
    /// Currently open connections.
    pub open: IntGauge,
    /// Connections closed immediately because of `limits.connections_max`.
    pub refused: IntCounter,
}

impl ConnectionMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            open: register(
                registry,
                IntGauge::new("quorate_client_connections", "Open client connections."),
            ),
            refused: register(
                registry,
                IntCounter::new(
                    "quorate_client_connections_refused_total",
                    "Client connections refused because of limits.connections_max.",
                ),
            ),
        }
    }
}
