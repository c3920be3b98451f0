//! The largest key prefixes, whether or not they have a quota.

use std::{cmp::Reverse, collections::BTreeMap};

use prometheus::proto::MetricFamily;
use quorate_core::{
    KeyRange, Kind, State,
    internal::{record_bytes, usage_prefix},
};

use super::{
    family::{float, gauge_sample, gauges},
    state::OTHERS,
};

/// Only this many prefixes have series of their own.
const PREFIXES_MAX: usize = 20;
const LABEL_BYTES_MAX: usize = 200;

/// Scans all entries.
pub(super) fn families(state: &State) -> Vec<MetricFamily> {
    let (all, mut sums) = (KeyRange::all(Kind::Entry), BTreeMap::<&[u8], [u64; 2]>::new());
    for (key, record) in state.range(&all) {
        let sum = sums.entry(usage_prefix(&key.bytes, 0)).or_default();
        *sum = [sum[0] + record_bytes(key, &record.value), sum[1] + 1];
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, sum)| Reverse(*sum));
    let mut shown = BTreeMap::<&str, [u64; 2]>::new();
    for (rank, (prefix, [bytes, keys])) in sums.into_iter().enumerate() {
        let is_shown = |it: &&str| rank < PREFIXES_MAX && (1..=LABEL_BYTES_MAX).contains(&it.len());
        let sum = shown
            .entry(str::from_utf8(prefix).ok().filter(is_shown).unwrap_or(OTHERS))
            .or_default();
        *sum = [sum[0] + bytes, sum[1] + keys];
    }
    let samples = |at: usize| {
        shown.iter().map(|(it, sum)| gauge_sample(&[("prefix", it)], float(sum[at]))).collect()
    };
    vec![
        gauges(
            "quorate_key_prefix_bytes",
            "Bytes below each of the largest key prefixes.",
            samples(0),
        ),
        gauges(
            "quorate_key_prefix_keys",
            "Keys below each of the largest key prefixes.",
            samples(1),
        ),
    ]
}
