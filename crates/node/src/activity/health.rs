//! What health checks found, which events were logged, and how posting alerts went.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::{Name, NoticeKind};

/// What the health checks of this coordinator found, and which events it logged. A clone is another
/// handle.
#[derive(Debug, Clone, Default)]
pub struct HealthActivity(Arc<Mutex<HealthCounts>>);

/// The same since this coordinator started, in numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthCounts {
    /// Events that it logged while it led, by kind.
    pub events: BTreeMap<NoticeKind, u64>,
    /// Its checks, by name.
    pub checks: BTreeMap<Name, CheckCounts>,
    /// Alerts that were not raised, because as many as the settings allow were.
    pub dropped: u64,
    /// What the webhook did.
    pub webhook: WebhookCounts,
}

/// How posting alerts went.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WebhookCounts {
    /// Posts that were taken.
    pub sent: u64,
    /// Posts that were given up.
    pub failed: u64,
    /// Posts that were not tried, because too many waited.
    pub dropped: u64,
}

/// How a check went.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckCounts {
    /// Runs that found nothing.
    pub passed: u64,
    /// Runs that found something.
    pub found: u64,
    /// Runs without an answer: they failed, or took too long.
    pub failed: u64,
    /// How long the last run took.
    pub took: Duration,
}

impl HealthActivity {
    /// The numbers so far.
    #[must_use]
    pub fn counts(&self) -> HealthCounts {
        self.0.lock().clone()
    }

    pub(crate) fn event(&self, kind: NoticeKind) {
        *self.0.lock().events.entry(kind).or_default() += 1;
    }

    /// There is such a check, though it did not run yet.
    pub(crate) fn known(&self, name: Name) {
        self.0.lock().checks.entry(name).or_default();
    }

    /// A check ran. `found`: the number of findings; None: it did not answer.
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
