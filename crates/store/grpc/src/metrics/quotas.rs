//! Quotas and their usage, and the time of the last backup.

use std::cmp::Reverse;

use prometheus::proto::MetricFamily;
use quorate_core::{
    State,
    internal::{DiskBudget, QuotaUsage, disk_budget, last_backup_ms, prefix_quotas, store_quota},
};

use super::family::{float, gauge, gauge_sample, gauges};

/// Only this many prefixes, the fullest, have series.
const PREFIXES_MAX: usize = 200;

pub(super) fn families(state: &State) -> Vec<MetricFamily> {
    let store = store_quota(state);
    let limit = |quota: &QuotaUsage| quota.bytes_max.unwrap_or(0);
    let mut prefixes: Vec<_> = prefix_quotas(state).collect();
    prefixes.sort_by_key(|it| Reverse(it.used_bytes.saturating_mul(1_000) / limit(it).max(1)));
    prefixes.truncate(PREFIXES_MAX);
    let of_prefixes = |name, help, value: fn(&QuotaUsage) -> u64| {
        let sample = |it: &QuotaUsage| gauge_sample(&[("prefix", &it.prefix)], float(value(it)));
        gauges(name, help, prefixes.iter().map(sample).collect())
    };
    let mut families = vec![
        gauge(
            "quorate_store_used_bytes",
            "Bytes that count against the store quota.",
            float(store.used_bytes),
        ),
        gauge("quorate_store_quota_bytes", "The store quota; 0: none.", float(limit(&store))),
        of_prefixes(
            "quorate_prefix_used_bytes",
            "Bytes that count against the quota of a key prefix.",
            |quota| quota.used_bytes,
        ),
        of_prefixes("quorate_prefix_quota_bytes", "The quota of a key prefix.", limit),
    ];
    families.extend(disk_budget(state).map(DiskBudget::store_bytes_max).map(|bytes| {
        let help = "The largest store that the disks of a majority of the voters can hold.";
        gauge("quorate_store_disk_limit_bytes", help, float(bytes))
    }));
    families.push(gauge(
        "quorate_last_backup_timestamp_seconds",
        "When the cluster's last complete backup was taken, in seconds since 1970; 0: never.",
        float(last_backup_ms(state).unwrap_or(0) / 1_000),
    ));
    families
}
