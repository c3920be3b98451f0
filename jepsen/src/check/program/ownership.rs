//! The rules for the program's shards: epochs grow, only the owner acts, and shards are served.
//!
//! The change stream reports a grant after it was committed, so an act that follows the report of a
//! successor, or a logged act of that successor, is certainly stale.

use std::collections::BTreeSet;

use super::service::{Act, Grant, Outage, Point, Service};
use crate::{
    check::{
        Check, Finding, Found, Work, coverage::Tracker, order::FINDINGS_MAX, starvation::Deadline,
    },
    history::Start,
};

const NANOS_PER_MS: u64 = 1_000_000;

/// Acts that were made under a grant after another session had the shard.
pub(crate) struct StaleActs<'a> {
    pub(crate) grant: &'a Grant,
    /// Never empty.
    pub(crate) acts: Vec<&'a Act>,
    successor: &'a Grant,
    /// The first line that shows the successor as the owner.
    proof: Point,
}

pub(super) fn check(tracker: &Tracker, start: Option<&Start>) -> Found {
    let service = &tracker.service;
    let mut findings = check_epochs(service);
    findings.extend(check_acts(service));
    findings.extend(service.unrecovered.iter().map(|unserved| {
        Finding::invalid(Check::Program, format!("after healing, {unserved}"))
            .due(Deadline::Recovery)
    }));

    let length_ms = |it: &Outage| (it.until.time.0 - it.from.time.0) / NANOS_PER_MS;
    let longest = service.outages.iter().max_by_key(|it| length_ms(it));
    let longest_ms = longest.map_or(0, length_ms);
    let limit = start.and_then(|start| start.copies.as_ref()?.unserved_ms_max);
    if let Some(Outage { partition, from, until }) = longest
        && let Some(limit) = limit.filter(|it| longest_ms > *it)
    {
        let message = format!(
            "{partition} was unserved for {longest_ms} ms; --max-unserved allows {limit} ms"
        );
        let finding = Finding::invalid(Check::Program, message).shown_by([from.index, until.index]);
        findings.push(finding.due(Deadline::Between(from.time, until.time)));
    }

    let count = |name, done| Work { name, done, needed: 0 };
    let mut work = vec![count("copies that exited and were restarted", service.exits)];
    let unplaced = service.grants().filter(|it| it.holder.host.is_none()).count() as u64;
    if unplaced > 0 {
        work.push(count(
            "grants to an unknown host, which make the unserved times too low",
            unplaced,
        ));
    }
    if limit.is_some() && (unplaced > 0 || !service.has_shards()) {
        let message =
            "--max-unserved needs shards whose owners register with their {name} or {address}";
        findings.push(Finding::unknown(Check::Program, message));
    }
    if service.has_shards() {
        let ends_sessions = |start: &Start| {
            start.minimum.faults > 0 && start.nemeses.iter().any(|it| it.on_worker().is_some())
        };
        let acts = service.acts.values().flat_map(|it| it.values()).flatten();
        work.extend([
            Work {
                name: "changes of a shard's owner",
                done: tracker.failovers(),
                needed: start.is_some_and(ends_sessions).into(),
            },
            count("acts logged", acts.count() as u64),
            count("shards that returned to a live copy", tracker.round_trips()),
            count("unserved, longest (ms)", longest_ms),
            count(
                "unserved, total (shard-seconds)",
                service.outages.iter().map(length_ms).sum::<u64>() / 1_000,
            ),
        ]);
    }
    Found { findings, work }
}

/// The stale acts of each grant that has some, earliest first.
pub(crate) fn stale_acts(service: &Service) -> Vec<StaleActs<'_>> {
    let mut stale = Vec::new();
    for succession in service.successions.values() {
        let mut grants = succession.iter().map(|id| service.grant(*id));
        while let Some(grant) = grants.next() {
            let is_other = |it: &&Grant| it.holder.session != grant.holder.session;
            let Some(successor) = grants.clone().find(is_other) else { break };
            let proof = service.proof_of(successor);
            let acts: Vec<_> = service.acts_of(grant).filter(|it| it.at > proof.time).collect();
            if !acts.is_empty() {
                stale.push(StaleActs { grant, acts, successor, proof });
            }
        }
    }
    stale.sort_by_key(|it| it.proof);
    stale
}

fn check_epochs(service: &Service) -> Vec<Finding> {
    let pairs = service.successions.values().flat_map(|it| it.windows(2));
    pairs
        .map(|pair| [service.grant(pair[0]), service.grant(pair[1])])
        .filter(|[last, next]| last.holder.epoch >= next.holder.epoch)
        .map(|[last, next]| {
            let message =
                format!("the epoch of {} did not grow with its new owner", next.partition);
            Finding::invalid(Check::Ownership, message).shown_by([last.from.index, next.from.index])
        })
        .collect()
}

fn check_acts(service: &Service) -> Vec<Finding> {
    let mut findings = Vec::new();
    for StaleActs { grant, acts, successor, proof } in stale_acts(service) {
        let message = format!(
            "{} acted for {} after it was granted to {}",
            grant.holder.name(),
            grant.partition,
            successor.holder.name()
        );
        findings.push(
            Finding::invalid(Check::Ownership, message)
                .shown_by([proof.index, acts[0].logged.index]),
        );
    }

    let granted: BTreeSet<_> = service
        .grants()
        .flat_map(|it| service.names_of(it).map(|name| (it.holder.epoch, name)))
        .collect();
    // An interrupted run can end before the registry has reported a grant.
    for (epoch, shards) in service.acts.iter().filter(|_| service.recovered.is_some()) {
        for (shard, acts) in shards.iter().filter(|(it, _)| !granted.contains(&(*epoch, it))) {
            let message = format!(
                "a copy acted for shard {shard} with token {}, which was never granted",
                epoch.token()
            );
            findings
                .push(Finding::invalid(Check::Ownership, message).shown_by([acts[0].logged.index]));
        }
    }
    findings.truncate(FINDINGS_MAX);
    findings
}
