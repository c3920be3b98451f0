//! Turns findings into raised and cleared alerts. Pure.
//!
//! Invariants: an alert is raised after enough consecutive findings, and cleared after enough
//! consecutive runs without one. A new evaluator counts from zero and leaves active alerts in place
//! until then.

use std::collections::BTreeMap;

use quorate_core::{AlertContent, AlertId, Name, Severity};

use super::check::{Finding, Findings, Pace, Recovery};

/// Tracks the consecutive results of one check.
#[derive(Debug, Default)]
pub(super) struct Evaluator {
    counts: BTreeMap<AlertId, Count>,
}

/// Consecutive failures and successes of one alert.
#[derive(Debug, Default)]
struct Count {
    failures: u64,
    successes: u64,
    /// Whether recovery was run or scheduled. It runs once per alert, even if the alert cannot be
    /// raised.
    acted: bool,
    /// A recovery action postponed to the next run.
    deferred: Option<Recovery>,
    /// The last message, without its numbers.
    cause: Option<String>,
}

/// The actions that result from one run of a check.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Recovery actions, to run first: if the leader fails before raising the alert, the next
    /// leader runs them again.
    pub(super) recover: Vec<(AlertId, Recovery, String)>,
    /// Alerts to raise, or whose severity or cause changed. A changed number in the message is not
    /// a new cause, so a fluctuating measurement causes no writes.
    pub(super) raise: Vec<(AlertId, AlertContent)>,
    /// Alerts to clear.
    pub(super) clear: Vec<AlertId>,
}

impl Verdict {
    /// Raises an alert with the outcome of its action before the message, which records the action as an event.
    pub(super) fn annotate(&mut self, id: AlertId, finding: &Finding, outcome: &str) {
        let message =
            cut(format!("{outcome}; {}", finding.message), AlertContent::MESSAGE_BYTES_MAX);
        self.raise.retain(|(raised, _)| *raised != id);
        self.raise
            .push((id, AlertContent { severity: finding.severity, message, value: finding.value }));
    }
}

impl Evaluator {
    /// Resets all counts.
    pub(super) fn reset(&mut self) {
        self.counts.clear();
    }

    /// Evaluates a run. `standing` holds the check's active alerts.
    pub(super) fn evaluate(
        &mut self,
        check: &Name,
        findings: Findings,
        standing: &BTreeMap<AlertId, Severity>,
        pace: Pace,
    ) -> Verdict {
        let mut verdict = Verdict::default();
        let findings: BTreeMap<AlertId, Finding> = findings
            .into_iter()
            .filter(|(subject, _)| AlertId::is_subject(subject))
            .map(|(subject, finding)| (AlertId { check: check.clone(), subject }, finding))
            .collect();
        self.counts.retain(|id, _| findings.contains_key(id) || standing.contains_key(id));
        for id in standing.keys().filter(|id| !findings.contains_key(id)) {
            let count = self.counts.entry(id.clone()).or_default();
            *count = Count { successes: count.successes + 1, ..Count::default() };
            if count.successes >= pace.successes {
                verdict.clear.push(id.clone());
            }
        }
        for (id, finding) in findings {
            let count = self.counts.entry(id.clone()).or_default();
            (count.failures, count.successes) = (count.failures + 1, 0);
            let raised = standing.get(&id);
            let Finding { severity, message, value, recovery } = finding;
            let recovery = match raised {
                None if count.failures < pace.failures => None,
                None if !count.acted => {
                    count.acted = true;
                    Some(recovery)
                }
                _ => count.deferred.take(),
            };
            if let Some(recovery) = recovery.filter(|recovery| *recovery != Recovery::None) {
                verdict.recover.push((id.clone(), recovery, message.clone()));
            }
            let cause = message.replace(|it: char| !it.is_alphabetic(), "");
            let has_changed = count.cause.replace(cause.clone()).is_some_and(|it| it != cause);
            let is_news = count.failures >= pace.failures && raised != Some(&severity);
            if is_news || has_changed && raised == Some(&severity) {
                let message = cut(message, AlertContent::MESSAGE_BYTES_MAX);
                verdict.raise.push((id, AlertContent { severity, message, value }));
            }
        }
        verdict
    }

    /// Postpones a recovery action to the next run.
    pub(super) fn defer(&mut self, id: &AlertId, recovery: Recovery) {
        if let Some(count) = self.counts.get_mut(id) {
            count.deferred = Some(recovery);
        }
    }
}

fn cut(mut text: String, max: usize) -> String {
    while text.len() > max {
        text.pop();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const PACE: Pace = Pace {
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        failures: 3,
        successes: 2,
    };

    /// An evaluator, and the alerts as the log would have them.
    #[derive(Default)]
    struct Alerts {
        evaluator: Evaluator,
        standing: BTreeMap<AlertId, Severity>,
    }

    fn id() -> AlertId {
        AlertId { check: Name::new("load").unwrap(), subject: "w".into() }
    }

    fn finding(severity: Severity) -> Finding {
        let worker = Name::new("w").unwrap();
        Finding { recovery: Recovery::DrainWorker(worker), ..Finding::new(severity, "busy") }
    }

    impl Alerts {
        /// A run: how many were recovered, raised, cleared.
        fn run(&mut self, severity: Option<Severity>) -> [usize; 3] {
            let findings = severity.map(|severity| ("w".to_owned(), finding(severity)));
            let findings = findings.into_iter().collect();
            let verdict = self.evaluator.evaluate(&id().check, findings, &self.standing, PACE);
            for (id, raised) in &verdict.raise {
                self.standing.insert(id.clone(), raised.severity);
            }
            for id in &verdict.clear {
                self.standing.remove(id);
            }
            [verdict.recover.len(), verdict.raise.len(), verdict.clear.len()]
        }
    }

    impl Alerts {
        fn raise(&mut self) {
            let runs = [WARNING; 3].map(|bad| self.run(bad));
            assert_eq!(runs[2], [1, 1, 0]);
        }
    }

    const WARNING: Option<Severity> = Some(Severity::Warning);

    #[test]
    fn it_takes_so_many_in_a_row() {
        let mut alerts = Alerts::default();
        for bad in [WARNING, WARNING, None, WARNING, WARNING] {
            assert_eq!(alerts.run(bad), [0, 0, 0]);
        }
        assert_eq!(alerts.run(WARNING), [1, 1, 0]);
        assert_eq!(alerts.run(WARNING), [0, 0, 0], "it is raised and was seen to");
        for good in [None, WARNING, None] {
            assert_eq!(alerts.run(good), [0, 0, 0]);
        }
        assert_eq!(alerts.run(None), [0, 0, 1]);
        assert_eq!(alerts.run(None), [0, 0, 0]);
    }

    #[test]
    fn severity_is_brought_up_to_date() {
        let mut alerts = Alerts::default();
        alerts.raise();
        assert_eq!(alerts.run(Some(Severity::Critical)), [0, 1, 0]);
        assert_eq!(alerts.standing[&id()], Severity::Critical);
    }

    #[test]
    fn another_cause_replaces_the_message_and_another_number_does_not() {
        let (mut evaluator, standing) = (Evaluator::default(), [(id(), Severity::Warning)].into());
        let raised = ["9.5 s late", "10 s late", "no such file", "no such file"].map(|message| {
            let findings = [("w".to_owned(), Finding::new(Severity::Warning, message))].into();
            evaluator.evaluate(&id().check, findings, &standing, PACE).raise.len()
        });
        assert_eq!(raised, [0, 0, 1, 0]);
    }

    #[test]
    fn a_new_evaluator_raises_and_clears_nothing_at_once() {
        let mut alerts = Alerts::default();
        alerts.raise();
        alerts.evaluator = Evaluator::default();
        assert_eq!(alerts.run(None), [0, 0, 0], "one run without it does not clear it");
        assert_eq!(alerts.run(None), [0, 0, 1]);
        alerts.run(WARNING);
        alerts.run(WARNING);
        alerts.evaluator.reset();
        assert_eq!(alerts.run(WARNING), [0, 0, 0], "what another leader counted does not count");
    }

    #[test]
    fn what_was_deferred_is_done_later_while_it_lasts() {
        let mut alerts = Alerts::default();
        alerts.raise();
        alerts.evaluator.defer(&id(), Recovery::Custom);
        assert_eq!(alerts.run(WARNING), [1, 0, 0]);
        assert_eq!(alerts.run(WARNING), [0, 0, 0]);
        alerts.evaluator.defer(&id(), Recovery::Custom);
        alerts.run(None);
        assert_eq!(alerts.run(WARNING), [0, 0, 0], "it was over meanwhile");
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        assert_eq!(cut("ä".repeat(300), 511).len(), 510);
    }
}
