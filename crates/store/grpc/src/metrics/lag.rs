//! How far sources are behind their input, as workers report it in `networks/NETWORK/status/lag/PROCESS/WORKER`.

use std::collections::BTreeMap;

use prometheus::proto::MetricFamily;
use quorate_core::{Name, Network, State, internal::deployment::below, internal::network_key};

use super::family::{float, gauge_sample, gauges};

/// Only this many sources have series.
const SOURCES_MAX: usize = 500;

pub(super) fn families(state: &State) -> Vec<MetricFamily> {
    let reports = state.all::<Network>().flat_map(|(network, _)| {
        below(state, network_key(&network, "status/lag/")).filter_map(move |(suffix, found)| {
            let process = Name::new(str::from_utf8(suffix).ok()?.split('/').next()?).ok()?;
            let (amount, unit) = str::from_utf8(&found.entry.value).ok()?.split_once(' ')?;
            Some(((unit, network.clone(), process), amount.parse::<u64>().ok()?))
        })
    });
    // During a move, two workers may report the same source.
    let reports: BTreeMap<_, _> = reports.take(SOURCES_MAX).collect();
    let family = |(unit, help)| {
        let of_unit = reports.iter().filter(|((of, ..), _)| *of == unit);
        let samples = of_unit.map(|((_, network, process), amount)| {
            gauge_sample(
                &[("network", network.as_str()), ("process", process.as_str())],
                float(*amount),
            )
        });
        let samples: Vec<_> = samples.collect();
        (!samples.is_empty()).then(|| gauges(&format!("quorate_source_lag_{unit}"), help, samples))
    };
    let units = [
        ("bytes", "Input of a file source that is unread or in flight."),
        ("messages", "Messages of a stream that its source has not read, or has in flight."),
    ];
    units.into_iter().filter_map(family).collect()
}
