//! The rule that the connection map becomes true: each link is in the state that its sender has last observed.
//!
//! The observations are the sends in the program's log, not its reports to the cluster. The rule applies only when the harness has
//! waited for the map without any fault that could hold up a report.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::LinkState;

use super::service::{Grant, Point, Service};
use crate::{
    check::{Check, Finding, Found, Work, order::FINDINGS_MAX, starvation::Deadline},
    history::{
        Line, Nanos, What,
        program::{LoggedGrant, ProgramEvent},
    },
};

/// How long the map may differ from a worker's observation. Longer than the interval of heartbeats, and than a session's TTL.
pub(crate) const TRUE_WITHIN: Duration = Duration::from_secs(15);

/// The sends and the links up to some line of a history.
#[derive(Default)]
pub(crate) struct Links {
    /// In the order of time. A send can be read before its grants.
    sends: Vec<LoggedSend>,
    /// By the names of the two workers.
    records: BTreeMap<(String, String), LinkRecord>,
    /// The observation of each comparison that was made.
    compared: Vec<LinkState>,
    findings: Vec<Finding>,
}

struct LoggedSend {
    from: LoggedGrant,
    to: LoggedGrant,
    observed: LinkState,
    logged: Point,
}

struct LinkRecord {
    /// `None`: the link was deleted.
    state: Option<LinkState>,
    since: Point,
}

/// What one worker has last observed of another.
pub(crate) struct Observation<'a> {
    pub(crate) from: &'a Grant,
    pub(crate) to: &'a Grant,
    pub(crate) state: LinkState,
    /// The first send from which on all have had this result.
    since: Point,
    pub(crate) last: Point,
}

impl Links {
    pub(crate) fn apply(&mut self, line: &Line, service: &Service) {
        let What::Program(event) = &line.what else { return };
        let point = Point { time: line.time, index: line.index };
        match event {
            ProgramEvent::Send { from, to, error } => {
                let observed = if error.is_some() { LinkState::Broken } else { LinkState::Up };
                self.sends.push(LoggedSend {
                    from: from.clone(),
                    to: to.clone(),
                    observed,
                    logged: point,
                });
            }
            ProgramEvent::Link { from, to, state } => {
                let id = (from.clone(), to.clone());
                if self.records.get(&id).is_none_or(|record| record.state != *state) {
                    self.records.insert(id, LinkRecord { state: *state, since: point });
                }
            }
            ProgramEvent::LinksAwaited { since } => {
                let observations = self.observations(service);
                self.compared.extend(observations.iter().map(|observation| observation.state));
                if line.time.since(*since) >= TRUE_WITHIN {
                    let wrong = self.mismatches(service, *since).into_iter();
                    self.findings
                        .extend(wrong.map(|it| it.due(Deadline::Between(*since, line.time))));
                }
            }
            _ => {}
        }
    }

    pub(crate) fn has_sends(&self) -> bool {
        !self.sends.is_empty()
    }

    /// Returns whether a link was compared with such an observation.
    pub(crate) fn has_compared(&self, observed: LinkState) -> bool {
        self.compared.contains(&observed)
    }

    /// Returns the last observation for each pair of workers, if the two shards that it is about still have these owners.
    pub(crate) fn observations<'a>(&self, service: &'a Service) -> Vec<Observation<'a>> {
        let mut grants = BTreeMap::new();
        for grant in service.grants() {
            grants.extend(service.names_of(grant).map(|name| ((grant.holder.epoch, name), grant)));
        }
        let grant_of = |logged: &LoggedGrant| grants.get(&(logged.epoch, &*logged.shard)).copied();

        let mut pairs = BTreeMap::<_, Observation<'_>>::new();
        for send in &self.sends {
            let Some((from, to)) = grant_of(&send.from).zip(grant_of(&send.to)) else { continue };
            let pair = [from, to].map(|grant| (&grant.holder.worker, &grant.holder.session));
            let unchanged = pairs.get(&pair).filter(|previous| previous.state == send.observed);
            let since = unchanged.map_or(send.logged, |previous| previous.since);
            let state = send.observed;
            pairs.insert(pair, Observation { from, to, state, since, last: send.logged });
        }

        // A worker need not report on itself.
        pairs.retain(|[from, to], it| {
            from != to && it.from.until.is_none() && it.to.until.is_none()
        });
        pairs.into_values().collect()
    }

    /// Describes the links that have differed from their observations all the time from `since` on.
    pub(crate) fn mismatches(&self, service: &Service, since: Nanos) -> Vec<Finding> {
        let mut findings = Vec::new();
        for observation in self.observations(service) {
            let from = &observation.from.holder.worker;
            let to = &observation.to.holder.worker;
            let record = self.records.get(&(from.clone(), to.clone()));
            let state = record.and_then(|record| record.state);
            let points: Vec<_> =
                record.iter().map(|it| it.since).chain([observation.since]).collect();
            if state == Some(observation.state) || points.iter().any(|point| point.time > since) {
                continue;
            }

            let result = if observation.state == LinkState::Up { "succeed" } else { "fail" };
            let shown = match state {
                Some(state) => format!("shows their link as {}", state.as_str()),
                None => {
                    "has no such link; report the peers, and connect the sets with `quorate shards connect`".to_owned()
                }
            };
            let message =
                format!("the sends from {from} to {to} {result}, but the connection map {shown}");
            let lines = points.iter().map(|point| point.index);
            findings.push(Finding::invalid(Check::Connection, message).shown_by(lines));
        }
        findings
    }

    pub(super) fn found(&self) -> Found {
        let findings = self.findings.iter().take(FINDINGS_MAX).cloned().collect();
        let name = "links compared with the connection map";
        let compared = Work { name, done: self.compared.len() as u64, needed: 1 };
        Found { findings, work: self.has_sends().then_some(compared).into_iter().collect() }
    }
}
