//! Metrics of writes from this coordinator's clients.

use prometheus::{IntCounterVec, IntGauge, Opts, Registry};
use quorate_proto::Reason;

use super::register;

/// The reasons for which a write can fail without an outcome. Exported from the start, so that
/// their rates exist.
const REASONS: [Reason; 3] = [Reason::NoQuorum, Reason::Overloaded, Reason::LimitExceeded];

/// Counters of writes.
#[derive(Debug, Clone)]
pub struct WriteMetrics {
    /// Writes in flight.
    pub pending: IntGauge,
    /// Writes that failed without an outcome, by reason. Rejected writes are not counted.
    pub failed: IntCounterVec,
}

impl WriteMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let failed: IntCounterVec = register(
            registry,
            IntCounterVec::new(
                Opts::new(
                    "quorate_proposals_failed_total",
                    "Writes that failed without an outcome, by reason. Rejected writes do not count.",
                ),
                &["reason"],
            ),
        );
        for reason in REASONS {
            failed.with_label_values(&[reason.as_str()]);
        }
        Self {
            pending: register(
                registry,
                IntGauge::new("quorate_proposals_pending", "Writes in flight."),
            ),
            failed,
        }
    }
}
