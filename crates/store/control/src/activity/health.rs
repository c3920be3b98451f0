//! Counters of health check results, logged events and alert webhook deliveries.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::{Name, NoticeKind};

/// Counters of this coordinator's health checks and logged events. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct HealthActivity(Arc<Mutex<HealthCounts>>);

/// Health counters since this coordinator started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthCounts {
    /// Number of events logged while this coordinator was the leader, by kind.
    pub events: BTreeMap<NoticeKind, u64>,
    /// Counters of each health check, by name.
    pub checks: BTreeMap<Name, CheckCounts>,
    /// Number of alerts not raised because the cluster's alert limit was reached.
    pub dropped: u64,
    /// Delivery counters of the alert webhook.
    pub webhook: WebhookCounts,
}

/// Delivery counters of the alert webhook.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WebhookCounts {
    /// Posts that the receiver accepted.
    pub sent: u64,
    /// Posts that failed and are no longer retried.
    pub failed: u64,
    /// Posts dropped without an attempt because the queue was full.
    pub dropped: u64,
}

/// Counters of one health check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckCounts {
    /// Runs without findings.
    pub passed: u64,
    /// Runs with at least one finding.
    pub found: u64,
    /// Runs that failed or timed out.
    pub failed: u64,
    /// Duration of the last run.
    pub took: Duration,
}

impl HealthActivity {
    /// Returns a copy of the current counters.
    #[must_use]
    pub fn counts(&self) -> HealthCounts {
        self.0.lock().clone()
    }

    pub(crate) fn event(&self, kind: NoticeKind) {
        *self.0.lock().events.entry(kind).or_default() += 1;
    }

    /// Registers a check, so that it has counters before its first run.
    pub(crate) fn known(&self, name: Name) {
        self.0.lock().checks.entry(name).or_default();
    }

    /// Records a run of a check. `found` is the number of findings, or `None` if the run failed or
    /// timed out.
    pub(crate) fn checked(&self, name: &Name, found: Option<usize>, took: Duration) {
        let mut counts = self.0.lock();
        let check = counts.checks.entry(name.clone()).or_default();
        check.took = took;
        match found {
            Some(0) => check.passed += 1,
            Some(_) => check.found += 1,
            None => check.failed += 1,
        }
    }

    pub(crate) fn dropped(&self, count: usize) {
        self.0.lock().dropped += u64::try_from(count).unwrap_or(u64::MAX);
    }

    pub(crate) fn webhook(&self, count: impl FnOnce(&mut WebhookCounts)) {
        count(&mut self.0.lock().webhook);
    }
}
