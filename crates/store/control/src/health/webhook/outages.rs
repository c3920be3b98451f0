//! Decides when a coordinator posts the outages that the cluster cannot record, because raising an alert needs a write. No IO.
//!
//! Each coordinator reports what it sees itself, with its id as the subject, and at the pace of the health checks.

use quorate_core::{Alert, Severity};

use crate::health::check::Pace;

/// The coordinator is in contact with no leader that has a quorum.
pub(super) const NO_QUORUM: &str = "no_quorum";
/// Its log entries reach no quorum, it receives none, or its disk hangs.
pub(super) const REPLICATION_STALLED: &str = "replication_stalled";

/// One kind of outage on one coordinator.
#[derive(Debug, Default)]
pub(super) struct Outage {
    firing: Option<Alert>,
    /// How many observations in a row have contradicted `firing`.
    streak: u64,
}

/// A change of an outage that must be posted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Transition {
    Began(Alert),
    Ended(Alert),
}

impl Outage {
    /// Records one observation: the cause of the outage, or `None` if there is no outage.
    pub(super) fn observe(
        &mut self,
        cause: Option<String>,
        pace: Pace,
        now_ms: u64,
    ) -> Option<Transition> {
        if cause.is_some() == self.firing.is_some() {
            self.streak = 0;
            return None;
        }

        self.streak += 1;
        let needed = if cause.is_some() { pace.failures } else { pace.successes };
        if self.streak < needed {
            return None;
        }

        self.streak = 0;
        let Some(message) = cause else { return self.firing.take().map(Transition::Ended) };
        let alert = Alert { severity: Severity::Critical, message, value: 0, since_ms: now_ms };
        self.firing = Some(alert.clone());
        Some(Transition::Began(alert))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Settings;

    use super::*;

    #[test]
    fn an_outage_is_posted_once_it_lasts_and_again_once_it_stays_over() {
        let pace = Pace { failures: 3, successes: 2, ..Pace::of(&Settings::default()) };
        let mut outage = Outage::default();
        let observe = |(now_ms, seen)| match outage.observe(
            (seen == 'x').then(|| "cause".to_owned()),
            pace,
            now_ms,
        ) {
            None => ' ',
            Some(Transition::Began(alert)) if alert.since_ms == 5 => 'B',
            Some(Transition::Ended(alert)) if alert.since_ms == 5 => 'E',
            Some(other) => panic!("{other:?}"),
        };
        let posted: String = (0..).zip("xx.xxxx.x...".chars()).map(observe).collect();
        assert_eq!(posted, "     B    E ");
    }
}
