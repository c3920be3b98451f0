//! Keeps a starved machine from being mistaken for a slow program.
//!
//! Only a finding with a [`Deadline`] can be excused, and it then makes the run unknown, never
//! valid. A wrong result is wrong on any machine.

use std::time::Duration;

use super::{Check, Finding, Verdict, healed_at};
use crate::history::{Line, Nanos, What};

/// A period is spoiled if the machine was starved for this share of it.
const SPOILED_SHARE: f64 = 0.25;
/// Less starvation is not worth a note.
const NOTED_MIN: Duration = Duration::from_secs(3);
const ADVICE: &str = "repeat the run on a quieter machine, or with a release build";

/// The period in which something should have happened, and did not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deadline {
    Between(Nanos, Nanos),
    /// From the end of the faults to the end of the run.
    Recovery,
}

/// Turns the deadlines that were missed on a starved machine into findings about the machine.
pub(crate) fn excuse(lines: &[Line], findings: &mut Vec<Finding>) {
    let end = lines.last().map(|it| it.time).unwrap_or_default();
    for finding in findings.iter_mut() {
        let cause = match finding.deadline {
            Some(Deadline::Between(from, until)) => spoiled(lines, from, until),
            Some(Deadline::Recovery) => spoiled(lines, healed_at(lines).unwrap_or(end), end),
            None => None,
        };
        if let Some(cause) = cause {
            *finding = Finding::unknown(
                Check::Machine,
                format!("{cause}\n    meanwhile: {}", finding.message),
            );
        }
    }
    let is_unexplained =
        |it: &Finding| it.verdict == Verdict::Unknown && it.check != Check::Machine;
    if !findings.is_empty() && findings.iter().all(is_unexplained) {
        findings
            .extend(spoiled(lines, Nanos(0), end).map(|it| Finding::unknown(Check::Machine, it)));
    }
}

/// Says for how long the machine was starved, whether or not that spoiled the run.
pub(crate) fn note(lines: &[Line]) -> Option<String> {
    let end = lines.last()?.time;
    let starved = starved(lines, Nanos(0), end);
    (starved >= NOTED_MIN).then(|| describe(starved, end.since(Nanos(0))))
}

fn spoiled(lines: &[Line], from: Nanos, until: Nanos) -> Option<String> {
    let starved = starved(lines, from, until);
    let period = until.since(from);
    (starved > period.mul_f64(SPOILED_SHARE))
        .then(|| format!("{}; {ADVICE}", describe(starved, period)))
}

fn describe(starved: Duration, period: Duration) -> String {
    format!(
        "this machine was starved of CPU or disk time for {:.0} of {:.0} s",
        starved.as_secs_f64(),
        period.as_secs_f64()
    )
}

fn starved(lines: &[Line], from: Nanos, until: Nanos) -> Duration {
    let overlaps = lines.iter().filter_map(|line| match line.what {
        What::Starved { since } => Some(line.time.min(until).since(since.max(from))),
        _ => None,
    });
    overlaps.sum()
}
