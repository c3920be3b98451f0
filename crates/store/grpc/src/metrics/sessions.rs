//! Metrics of the session keep-alives that this coordinator's clients send.

use prometheus::{IntCounter, IntGauge, Registry};

use super::register;

/// Counters of keep-alives.
#[derive(Debug, Clone)]
pub struct SessionMetrics {
    /// Open keep-alive streams.
    pub streams: IntGauge,
    /// Keep-alive requests served.
    pub requests: IntCounter,
    /// Keep-alives served, one for each session in a request.
    pub keep_alives: IntCounter,
    /// Streams ended because this coordinator had no leader or quorum, or shut down.
    pub ended: IntCounter,
}

impl SessionMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let counter = |name: &str, help: &str| register(registry, IntCounter::new(name, help));
        Self {
            streams: register(
                registry,
                IntGauge::new("quorate_session_streams", "Open keep-alive streams."),
            ),
            requests: counter(
                "quorate_session_keep_alive_requests_total",
                "Keep-alive requests served; each can renew many sessions.",
            ),
            keep_alives: counter(
                "quorate_session_keep_alives_total",
                "Sessions in the keep-alive requests served.",
            ),
            ended: counter(
                "quorate_session_streams_ended_total",
                "Keep-alive streams that this coordinator ended because it had no leader or quorum, or shut down.",
            ),
        }
    }
}
