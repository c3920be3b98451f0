//! Metrics of leader changes, as seen by this coordinator.

use prometheus::{IntCounter, Registry};
use quorate_control::coordinator::Coordinator;
use tokio_util::sync::CancellationToken;

use super::register;

/// Counters of leader changes.
#[derive(Debug, Clone)]
pub struct LeaderMetrics {
    /// Number of new leaders seen, including the first.
    pub changes: IntCounter,
    /// Number of times the leader was lost before a new one was known.
    pub lost: IntCounter,
}

impl LeaderMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let counter = |name: &str, help: &str| register(registry, IntCounter::new(name, help));
        Self {
            changes: counter(
                "quorate_leader_changes_total",
                "Changes of the leader that this coordinator saw, including the first leader.",
            ),
            lost: counter(
                "quorate_leader_lost_total",
                "Number of times this coordinator lost its leader.",
            ),
        }
    }

    /// Counts leader changes until `shutdown`.
    pub async fn follow(self, coordinator: Coordinator, shutdown: CancellationToken) {
        let mut known = None;
        loop {
            let next = tokio::select! {
                biased;
                next = coordinator.next_leader(known) => next,
                () = shutdown.cancelled() => return,
            };
            match next {
                Some(Some(_)) => self.changes.inc(),
                Some(None) => self.lost.inc(),
                None => return,
            }
            known = next.flatten();
        }
    }
}
