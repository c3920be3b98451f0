//! The rules for the user's program: of its shards in `ownership`, of their units in `units`, of the connection map in
//! `links`, and of the operations that it logged in `objects`.

pub(crate) mod links;
mod list;
mod objects;
pub(crate) mod ownership;
pub(crate) mod service;
#[cfg(test)]
mod tests;
mod units;

use std::ops::Range;

use super::{
    Check, Finding, Found, Work, counter,
    coverage::Tracker,
    healed_at,
    order::{self, Place},
    starvation::Deadline,
};
use crate::history::{
    Line, What,
    pair::{self, Malformed, Paired},
    program::{LoggedAnswer, LoggedCall, ProgramEvent, STABLE_FOR},
};

/// All rules.
pub(crate) fn check(
    lines: &[Line],
    tracker: &Tracker,
    registers: &[Place<'_>],
) -> Result<Found, Malformed> {
    let operations = pair::events(lines, |what| match what {
        What::Logged(event) => Some(event),
        _ => None,
    })?;
    let service = &tracker.service;
    let start = lines.iter().find_map(|line| match &line.what {
        What::Start(start) => Some(start),
        _ => None,
    });
    let mut is_observed = service.has_shards() || !operations.is_empty();
    let Found { mut findings, mut work } = ownership::check(tracker, start);
    for found in [units::check(service), tracker.links.found()] {
        findings.extend(found.findings);
        work.extend(found.work);
    }
    findings.extend(objects::check(&operations));
    work.extend(objects::unconfirmed_counts(&operations).map(counter::hidden_duplicates));
    findings.extend(order::check(registers));
    findings.extend(degraded(lines, &operations));
    for line in lines {
        let What::Program(event) = &line.what else { continue };
        is_observed |= matches!(event, ProgramEvent::Checked { .. });
        findings.push(match event {
            ProgramEvent::Checked { error: Some(error) } => Finding::invalid(Check::Program, error),
            ProgramEvent::Handoff { partition, error: Some(error) } => Finding::invalid(
                Check::Program,
                format!("{partition} was not handed off, without any fault: {error}"),
            )
            .due(Deadline::Between(service.recovered.unwrap_or_default(), line.time)),
            _ => continue,
        });
    }
    if service.has_shards() {
        let is_handoff = |it: &&Line| {
            matches!(it.what, What::Program(ProgramEvent::Handoff { error: None, .. }))
        };
        work.push(Work {
            name: "handoffs checked",
            done: lines.iter().filter(is_handoff).count() as u64,
            needed: 0,
        });
    }
    if !is_observed {
        let message = "nothing to check: the program owned no shards and logged nothing, and there is no --check";
        findings.push(Finding::unknown(Check::Program, message));
    }
    if let Some(healed) = healed_at(lines).filter(|_| !operations.is_empty()) {
        let late = operations.iter().filter(|it| it.invoked > healed && it.answered().is_some());
        work.push(Work {
            name: "logged operations that succeeded after healing",
            done: late.count() as u64,
            needed: 1,
        });
    }
    Ok(Found { findings, work })
}

/// Finds a program that holds its shards after the faults, but no longer serves many of them. Some
/// failures are normal for a client, so it is compared with itself before the faults.
fn degraded(lines: &[Line], operations: &[Paired<LoggedCall, LoggedAnswer>]) -> Option<Finding> {
    let first_fault = lines.iter().find(|it| matches!(it.what, What::Fault(_)))?.time;
    let recovered = lines.iter().find(|it| it.what == What::Program(ProgramEvent::Recovered))?.time;
    // The operations that succeeded, and all, in these seconds.
    let count = |seconds: Range<f64>| {
        let all = operations.iter().filter(|it| seconds.contains(&it.invoked.seconds()));
        (all.clone().filter(|it| it.answered().is_some()).count() as f64, all.count() as f64)
    };
    let (ok_before, all_before) = count(0.0..first_fault.seconds());
    let (ok_after, all_after) =
        count(recovered.seconds() - STABLE_FOR.as_secs_f64()..recovered.seconds());
    let (before, after, pooled) = (
        ok_before / all_before,
        ok_after / all_after,
        (ok_before + ok_after) / (all_before + all_after),
    );
    // A two-proportion z-test, so that chance explains fewer than one finding in a thousand runs.
    let error = (pooled * (1.0 - pooled) * (1.0 / all_before + 1.0 / all_after)).sqrt();
    let message = format!(
        "only {:.0}% of the operations succeeded after the recovery, and {:.0}% before the faults",
        100.0 * after,
        100.0 * before
    );
    (before - after > (3.3 * error).max(0.2)).then(|| Finding::unknown(Check::Program, message))
}
