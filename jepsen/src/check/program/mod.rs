//! The rules for the user's program: of its shards in `service`, and of the operations that it logged in `objects`.

mod objects;
pub(crate) mod service;
#[cfg(test)]
mod tests;

use super::{
    Check, Finding, Found, Work, healed_at,
    order::{self, Place},
};
use crate::history::{
    Line, Stage, What,
    pair::{self, Malformed},
    program::ProgramEvent,
};
use service::Service;

/// All rules.
pub(crate) fn check(lines: &[Line], registers: &[Place<'_>]) -> Result<Found, Malformed> {
    let operations = pair::events(lines, |what| match what {
        What::Logged(event) => Some(event),
        _ => None,
    })?;
    let service = Service::of(lines);
    let mut is_observed = service.has_shards() || !operations.is_empty();
    let Found { mut findings, mut work } = service.judge();
    findings.extend(objects::check(&operations));
    findings.extend(order::check(registers));
    findings.extend(degraded(lines));
    for line in lines {
        let What::Program(event) = &line.what else { continue };
        is_observed |= matches!(event, ProgramEvent::Checked { .. });
        findings.push(match event {
            ProgramEvent::Broken { error } => Finding::unknown(Check::Program, error),
            ProgramEvent::Checked { error: Some(error) } => Finding::invalid(Check::Program, error),
            ProgramEvent::Handoff { partition, error: Some(error) } => Finding::invalid(
                Check::Program,
                format!("{partition} was not handed off, without any fault: {error}"),
            ),
            _ => continue,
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
fn degraded(lines: &[Line]) -> Option<Finding> {
    let percent_ok = |lines: &[Line]| {
        let stages = lines
            .iter()
            .filter(|it| matches!(it.what, What::Logged(_)))
            .filter_map(|it| Some(it.what.operation()?.stage));
        let count = |stage| stages.clone().filter(|it| *it == stage).count();
        let invoked = count(Stage::Invoke);
        (invoked >= 10).then(|| 100 * count(Stage::Ok) / invoked)
    };
    let first_fault = lines.iter().position(|it| matches!(it.what, What::Fault(_)))?;
    let recovered =
        lines.iter().position(|it| it.what == What::Program(ProgramEvent::Recovered))?;
    let (before, after) = (percent_ok(&lines[..first_fault])?, percent_ok(&lines[recovered..])?);
    let message = format!(
        "only {after}% of the operations succeeded after the recovery, and {before}% before the faults"
    );
    (after + 50 < before).then(|| Finding::unknown(Check::Program, message))
}
