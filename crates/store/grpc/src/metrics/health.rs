//! Metrics of logged events, health check results and active alerts.

use std::collections::BTreeMap;

use prometheus::proto::MetricFamily;
use quorate_control::activity::{CheckCounts, HealthCounts};
use quorate_core::{Alert, Kind, NoticeKind, Record, Severity, State};

use super::family::{counter, counters, float, gauge_sample, gauges};

/// Returns the event, check and webhook metrics. Every event type is exported, even at 0, so that
/// rates exist from the start.
pub(super) fn families(health: &HealthCounts) -> Vec<MetricFamily> {
    let labels: Vec<_> = NoticeKind::ALL.iter().map(|kind| [("type", kind.as_str())]).collect();
    let count = |kind| health.events.get(kind).copied().unwrap_or(0);
    let events = NoticeKind::ALL.iter().zip(&labels);
    let results = |(name, runs): (_, &CheckCounts)| {
        let all = [("passed", runs.passed), ("found", runs.found), ("failed", runs.failed)];
        all.map(|(result, count)| ([("check", name), ("result", result)], count))
    };
    let checks: Vec<_> =
        health.checks.iter().flat_map(|(name, runs)| results((name.as_str(), runs))).collect();
    // A check that has not run yet has no duration.
    let took = health
        .checks
        .iter()
        .filter(|(_, runs)| runs.passed + runs.found + runs.failed > 0)
        .map(|(name, runs)| gauge_sample(&[("check", name.as_str())], runs.took.as_secs_f64()));
    vec![
        counters(
            "quorate_events_total",
            "Events that this coordinator logged as the leader, by type.",
            events.map(|(kind, labels)| (labels.as_slice(), count(kind))),
        ),
        counters(
            "quorate_health_checks_total",
            "Runs of health checks on this coordinator, by check and result.",
            checks.iter().map(|(labels, count)| (labels.as_slice(), *count)),
        ),
        gauges(
            "quorate_health_check_seconds",
            "Duration of the last run of a health check, in seconds.",
            took.collect(),
        ),
        counter(
            "quorate_alerts_dropped_total",
            "Alerts that were not raised because of the setting alerts_max.",
            health.dropped,
        ),
        counter(
            "quorate_health_webhook_sent_total",
            "Alerts that this coordinator posted to health.webhook_url.",
            health.webhook.sent,
        ),
        counter(
            "quorate_health_webhook_failed_total",
            "Alerts that were not posted because every attempt failed.",
            health.webhook.failed,
        ),
        counter(
            "quorate_health_webhook_dropped_total",
            "Alerts that were not posted because too many were waiting.",
            health.webhook.dropped,
        ),
    ]
}

/// Counts active alerts by check and severity. Each of this coordinator's checks is exported from
/// the start, at 0. Cardinality is bounded by the number of checks.
pub(super) fn alerts(state: &State, health: &HealthCounts) -> MetricFamily {
    let known = health.checks.keys();
    let known = known.flat_map(|check| Severity::ALL.map(|it| ((check.to_string(), it), 0)));
    let mut counts: BTreeMap<(String, Severity), u64> = known.collect();
    for (key, record) in state.records_of(Kind::Alert) {
        let id = key.id::<Alert>();
        if let (Some(id), Record::Alert(alert)) = (id, &record.value) {
            *counts.entry((id.check.to_string(), alert.severity)).or_default() += 1;
        }
    }
    let sample = |((check, severity), count): (&(String, Severity), &u64)| {
        gauge_sample(&[("check", check), ("severity", severity.as_str())], float(*count))
    };
    let help = "Alerts that are raised in the cluster, by check and severity.";
    gauges("quorate_alerts", help, counts.iter().map(sample).collect())
}
