//! Metrics of change streams and their traffic.

use prometheus::{IntCounter, IntGauge, Registry};

use super::register;

/// Counters of change streams.
#[derive(Debug, Clone)]
pub struct StreamMetrics {
    /// Open streams.
    pub watchers: IntGauge,
    /// Changes sent, counted once per subscriber.
    pub changes: IntCounter,
    /// Messages sent.
    pub messages: IntCounter,
    /// Bytes of messages sent.
    pub bytes: IntCounter,
    /// Messages encoded. The other messages sent reused another subscriber's encoding.
    pub encoded: IntCounter,
    /// Subscribers that fell behind the history and got a new snapshot.
    pub resyncs: IntCounter,
    /// Subscribers that fell behind the history and were ended with an error.
    pub compacted: IntCounter,
    /// Streams that were ended because this coordinator lost contact or stopped.
    pub ended: IntCounter,
    /// Streams rejected because of `limits.watchers_max`.
    pub refused: IntCounter,
}

impl StreamMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let counter = |name: &str, help: &str| register(registry, IntCounter::new(name, help));
        Self {
            watchers: register(registry, IntGauge::new("quorate_watchers", "Open watches.")),
            changes: counter(
                "quorate_watch_changes_sent_total",
                "Changes sent to watches, counted for each watch.",
            ),
            messages: counter("quorate_watch_messages_sent_total", "Messages sent to watches."),
            bytes: counter("quorate_watch_sent_bytes_total", "Bytes sent to watches."),
            encoded: counter(
                "quorate_watch_messages_encoded_total",
                "Messages for watches that were encoded. The others were shared between watches.",
            ),
            resyncs: counter(
                "quorate_watch_resyncs_total",
                "Watches that fell behind the history and restarted from a snapshot.",
            ),
            compacted: counter(
                "quorate_watch_compacted_total",
                "Watches that fell behind the history and were ended.",
            ),
            ended: counter(
                "quorate_watch_ended_total",
                "Watches ended because this coordinator lost the quorum or shut down.",
            ),
            refused: counter(
                "quorate_watch_refused_total",
                "Watches refused because of limits.watchers_max.",
            ),
        }
    }
}
