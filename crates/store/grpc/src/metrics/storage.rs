//! Exports the storage layer's counters to Prometheus.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use prometheus::{
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_storage::metrics::{BUCKETS, Histogram};

use super::family::{counter, desc, float, gauge, histogram};

const BARRIER: (&str, &str) = (
    "quorate_storage_barrier_seconds",
    "Time to make new log entries durable (fdatasync), in seconds.",
);

/// Prometheus collector for the storage layer's metrics.
pub struct StorageCollector {
    storage: Arc<quorate_storage::Metrics>,
    desc: Desc,
}

impl StorageCollector {
    /// Creates a collector that reads `storage` at each scrape.
    #[must_use]
    pub fn new(storage: Arc<quorate_storage::Metrics>) -> Self {
        Self { storage, desc: desc(BARRIER.0, BARRIER.1) }
    }
}

impl Collector for StorageCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let storage = &*self.storage;
        let total = |name: &str, help: &str, value: &AtomicU64| {
            counter(name, help, value.load(Ordering::Relaxed))
        };
        let now = |name: &str, help: &str, value: &AtomicU64| {
            gauge(name, help, float(value.load(Ordering::Relaxed)))
        };
        vec![
            times(BARRIER.0, BARRIER.1, &storage.barrier),
            times(
                "quorate_storage_checkpoint_seconds",
                "Time to build and write a checkpoint, in seconds.",
                &storage.checkpoint,
            ),
            times(
                "quorate_storage_apply_seconds",
                "Time to apply a batch of committed log entries, in seconds.",
                &storage.apply,
            ),
            total("quorate_storage_entries_total", "Log entries written.", &storage.entries),
            total(
                "quorate_storage_entry_bytes_total",
                "Bytes of log entries written.",
                &storage.entry_bytes,
            ),
            total(
                "quorate_storage_tail_misses_total",
                "Reads of log entries from disk, because they were no longer in memory.",
                &storage.tail_misses,
            ),
            total("quorate_storage_commands_total", "Commands applied.", &storage.commands),
            total(
                "quorate_storage_installs_total",
                "Checkpoints received from the leader and installed.",
                &storage.installs,
            ),
            total(
                "quorate_storage_checkpoint_written_bytes_total",
                "Bytes written for checkpoints.",
                &storage.checkpoint_bytes_written,
            ),
            now(
                "quorate_storage_tail_bytes",
                "Memory used for the newest log entries, in bytes.",
                &storage.tail_bytes,
            ),
            now("quorate_storage_log_blocks", "Log blocks on disk.", &storage.log_blocks),
            now(
                "quorate_storage_checkpoint_bytes",
                "Size of the newest checkpoint, in bytes.",
                &storage.checkpoint_bytes,
            ),
        ]
    }
}

fn times(name: &str, help: &str, times: &Histogram) -> MetricFamily {
    histogram(name, help, &BUCKETS, &times.buckets(), times.sum_seconds())
}
