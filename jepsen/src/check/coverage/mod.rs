//! Measures whether a run could have found a mistake: work before and after the faults, and faults
//! that struck somebody who worked.
//!
//! A [`Tracker`] reads a history incrementally. The run uses one to aim its faults and to wait for
//! missing evidence, and the verdict uses another, so both apply the same rules.

pub(crate) mod activity;
mod chance;
pub(crate) mod stale_reads;
mod stalls;
mod strikes;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{LinkState, MemberId};
use serde::Serialize;

use super::{
    Check, Finding,
    program::{links::Links, service::Service},
};
use crate::{
    history::{Line, Nanos, Start, What, program::ProgramEvent},
    nemesis::fault::Scenario,
};
use activity::{ACT, Activity, READ, Response, Tally};
pub(crate) use strikes::ClassCoverage;
use strikes::Strike;

/// An owner counts as working for this long after its last success.
const WORKING_FOR: Duration = Duration::from_secs(5);

/// What a run has exercised.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Coverage {
    pub(crate) work: BTreeMap<&'static str, Tally>,
    pub(crate) faults: Vec<ClassCoverage>,
    /// What the verdict does not cover, as sentences.
    pub(crate) limits: Vec<String>,
}

/// The state after some lines of a history.
#[derive(Default)]
pub(crate) struct Tracker {
    pub(crate) service: Service,
    pub(crate) links: Links,
    pub(crate) activity: Activity,
    lines_read: usize,
    start: Option<Start>,
    /// In the order of time. A host that owned nothing only forwarded the request, and is left out.
    responses: Vec<Response>,
    responses_with_host: usize,
    strikes: Vec<Strike>,
    reached: Vec<Scenario>,
    /// Whether the run has waited for work after its faults.
    is_observed: bool,
    is_interrupted: bool,
    has_client_ended: bool,
    has_check: bool,
    stalls: Vec<Finding>,
}

/// The successful work of one host since some time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct HostWork {
    pub(crate) total: usize,
    pub(crate) writes: usize,
}

impl Tracker {
    pub(crate) fn of(lines: &[Line]) -> Self {
        let mut tracker = Self::default();
        tracker.update(lines);
        tracker
    }

    /// Reads the lines that were appended since the last call.
    pub(crate) fn update(&mut self, lines: &[Line]) {
        for line in &lines[self.lines_read..] {
            self.apply(line);
        }
        self.lines_read = lines.len();
    }

    /// Whether most responses do not say which owner served them.
    pub(crate) fn has_anonymous_responses(&self) -> bool {
        2 * self.responses_with_host < self.responses.len()
    }

    /// What a host has done as an owner. Work that names no host counts for every owner.
    pub(crate) fn work_of(&self, host: MemberId, since: Nanos) -> HostWork {
        if !self.service.may_own(host) {
            return HostWork::default();
        }
        let acts = self.service.grants_on(host).map(|it| self.service.acts_since(it, since)).sum();
        let mut work = HostWork { total: acts, writes: 0 };
        for response in self.responses_of(Some(host), since) {
            work.total += 1;
            work.writes += usize::from(response.is_write);
        }
        work
    }

    /// Whether an owner has done the most that this program does: written, or else worked at all.
    pub(crate) fn has_worked(&self, host: MemberId, since: Nanos) -> bool {
        let work = self.work_of(host, since);
        match self.activity.last_success() {
            None => self.service.may_own(host),
            Some(_) if self.activity.has_writes() => work.writes > 0,
            Some(_) => work.total > 0,
        }
    }

    /// How often a shard left a live copy, was worked on by another, and returned.
    pub(crate) fn round_trips(&self) -> u64 {
        let worked = self.service.visits().filter(|visit| {
            let mut responses = self.responses_of(visit.holder.host, visit.from.time);
            self.activity.kinds.is_empty()
                || self.service.acts_of(visit).next().is_some()
                || responses.find(|it| it.is_write).is_some_and(|it| Some(it.at) < visit.until)
        });
        worked.count() as u64
    }

    pub(crate) fn coverage(&self) -> Coverage {
        Coverage {
            work: self.activity.kinds.clone(),
            faults: self.classes(),
            limits: self.limits(),
        }
    }

    /// Work that has stopped, and evidence that is missing.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        if self.is_interrupted {
            return self.stalls.clone();
        }
        let mut missing = Vec::new();
        // Built-in workloads of older releases did not wait for this evidence.
        if self.is_observed || self.is_of_program() {
            for (kind, tally) in self.activity.kinds.iter().filter(|(_, it)| !it.has_succeeded()) {
                missing.push(format!(
                    "no {kind} succeeded in the whole run; {} failed or had an unknown outcome",
                    tally.unsuccessful
                ));
            }
            let before = self.activity.missing_before();
            missing.extend(before.map(|kind| format!("no {kind} succeeded before the faults")));
            let after = self.activity.missing_after();
            missing.extend(after.map(|kind| format!("no {kind} succeeded after the faults")));
        }
        missing.extend(self.missing_strikes());
        let missing = missing.into_iter().map(|it| Finding::unknown(Check::Coverage, it));
        self.stalls.iter().cloned().chain(missing).collect()
    }

    fn is_of_program(&self) -> bool {
        self.start.as_ref().is_some_and(|it| it.copies.is_some())
    }

    fn responses_of(
        &self,
        host: Option<MemberId>,
        since: Nanos,
    ) -> impl Iterator<Item = &Response> {
        let recent = &self.responses[self.responses.partition_point(|it| it.at < since)..];
        let is_anybody = host.is_none() || self.has_anonymous_responses();
        recent.iter().filter(move |it| is_anybody || it.host == host)
    }

    fn limits(&self) -> Vec<String> {
        if !self.is_of_program() || self.is_interrupted {
            return Vec::new();
        }
        let kinds: Vec<&str> = self.activity.kinds.keys().copied().collect();
        let mut limits = Vec::new();
        match kinds[..] {
            [] if !self.service.has_shards() => {}
            [] if self.has_check => limits.push("only ownership and --check were checked: the program logged nothing to $JEPSEN_LOG"),
            [] => limits.push("only ownership was checked: the program logged nothing to $JEPSEN_LOG (--min-ops 0 accepts that)"),
            [READ] | [ACT, READ] => limits.push("no data was checked: the log has reads, but no writes"),
            ["write"] | [ACT, "write"] => limits.push("no data was checked: the log has writes, but no reads"),
            _ => {}
        }
        if !self.service.has_shards() {
            limits.push("ownership was not checked: the program has no shards");
        }
        if self.links.has_sends() && !self.links.has_compared(LinkState::Broken) {
            limits.push("no dead link was compared with the connection map: that takes the class partition, and a send that fails");
        }
        if self.has_client_ended {
            limits.push("the --client exited before the run ended; it should send load until it gets SIGTERM");
        }
        if self.has_anonymous_responses() {
            limits.push("most results do not name an owner as their `host`, so they count as the work of every owner");
        }
        limits.into_iter().map(str::to_owned).chain(self.unreached_scenarios()).collect()
    }

    fn unreached_scenarios(&self) -> Option<String> {
        let unreached = Scenario::ALL.iter().filter(|it| !self.reached.contains(it));
        let names: Vec<&str> = unreached.map(|scenario| scenario.heading()).collect();
        (!names.is_empty()).then(|| format!("scenarios not reached: {}", names.join(", ")))
    }

    fn apply(&mut self, line: &Line) {
        match &line.what {
            What::Start(start) => self.start = Some(start.clone()),
            What::Fault(fault) if !fault.bootstrap => self.begin_strike(fault, line.time),
            What::Over(over) => self.end_strike(over.id, line.time),
            What::Observed(observation) => {
                self.is_observed = true;
                self.stalls.extend(self.judge_stalls(*observation, line.time));
            }
            What::Interrupted => self.is_interrupted = true,
            What::Program(ProgramEvent::ClientEnded) => self.has_client_ended = true,
            What::Program(ProgramEvent::Reached { scenario }) => self.reached.push(*scenario),
            What::Program(ProgramEvent::Checked { .. }) => self.has_check = true,
            _ => {}
        }
        self.service.apply(line);
        self.links.apply(line, &self.service);
        if let Some(mut response) = self.activity.apply(line, &self.service) {
            response.host = response.host.filter(|host| self.service.may_own(*host));
            self.responses_with_host += usize::from(response.host.is_some());
            self.responses.push(response);
        }
    }
}
