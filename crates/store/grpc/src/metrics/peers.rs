//! Metrics of each other member, as this one sees it.

use prometheus::proto::MetricFamily;
use quorate_replica::store::Store;
use quorate_storage::{Histogram, metrics::BUCKETS};

use super::family::{counters, float, gauge_sample, gauges, histogram_sample, histograms};

/// Only this many members, voters first, have series.
const PEERS_MAX: usize = 32;

pub(super) fn families(store: &Store) -> Vec<MetricFamily> {
    let reports = store.peer_reports();
    let ids: Vec<_> = reports.iter().take(PEERS_MAX).map(|it| it.id.to_string()).collect();
    let labels: Vec<_> = ids.iter().map(|id| [("peer", id.as_str())]).collect();
    let peers = || labels.iter().map(<[_; 1]>::as_slice).zip(&reports);
    let sample =
        |peer, it: &Histogram| histogram_sample(peer, &BUCKETS, &it.buckets(), it.sum_seconds());
    vec![
        gauges(
            "quorate_replication_stalled",
            "1 while heartbeats pass, but log entries do not: from this leader to a quorum, or to this follower.",
            vec![gauge_sample(&[], float(u64::from(store.is_stalled())))],
        ),
        histograms(
            "quorate_peer_round_trip_seconds",
            "Time from this leader's heartbeat to a member's response, in seconds.",
            peers().map(|(peer, it)| sample(peer, &it.latencies.heartbeat)).collect(),
        ),
        histograms(
            "quorate_peer_append_seconds",
            "Time until a member acknowledges this leader's log entries, including its fsync, in seconds.",
            peers().map(|(peer, it)| sample(peer, &it.latencies.append)).collect(),
        ),
        gauges(
            "quorate_peer_lag_entries",
            "Entries in this leader's log that a member has not acknowledged.",
            peers()
                .filter_map(|(peer, it)| Some(gauge_sample(peer, float(it.lag_entries?))))
                .collect(),
        ),
        counters(
            "quorate_peer_failed_dials_total",
            "Failed attempts to connect to a member: name lookup, TCP or TLS.",
            peers().map(|(peer, it)| (peer, it.failed_dials)),
        ),
    ]
}
