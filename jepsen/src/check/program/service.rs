//! Replays who owned and served each shard, and checks the program's acts against it.
//!
//! The change stream reports a grant after it was committed, so an act that follows the report of a
//! successor is certainly stale. A shard is unserved while the registry says so, and also while its
//! owner is dead, paused or cut off, which the registry learns only later.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Epoch, MemberId};

use crate::{
    check::{Check, Finding, Found, Work, order::FINDINGS_MAX},
    history::{
        FaultEvent, FaultId, Line, LineIndex, Nanos, Start, What,
        program::{Holder, ProgramEvent, Shard},
    },
    nemesis::fault::{FaultClass, FaultKind},
};

const NANOS_PER_MS: u64 = 1_000_000;

/// The state after some lines of a history.
#[derive(Default)]
pub(crate) struct Service<'a> {
    start: Option<&'a Start>,
    shards: BTreeMap<&'a str, &'a Shard>,
    /// By partition, in the order of their epochs.
    grants: BTreeMap<&'a str, Vec<(&'a Holder, &'a Line)>>,
    acts: Vec<(&'a str, Epoch, Nanos, LineIndex)>,
    /// Sessions whose process has ended.
    dead: BTreeSet<&'a str>,
    stalled: BTreeMap<FaultId, &'a [MemberId]>,
    is_measuring: bool,
    has_ended: bool,
    unserved_since: BTreeMap<&'a str, &'a Line>,
    /// The partition, and the lines at which its outage began and ended.
    pub(crate) outages: Vec<(&'a str, &'a Line, &'a Line)>,
    owner_changes: u64,
    exits: u64,
    handoffs: u64,
    findings: Vec<Finding>,
}

impl<'a> Service<'a> {
    pub(crate) fn of(lines: &'a [Line]) -> Self {
        let mut service = Self::default();
        for line in lines {
            if service.apply(line) {
                service.measure(line);
            }
        }
        service
    }

    pub(crate) fn has_shards(&self) -> bool {
        !self.grants.is_empty() || !self.shards.is_empty()
    }

    /// The shards that are served, with their owners.
    pub(crate) fn served(&self) -> impl Iterator<Item = (&'a str, &'a Holder)> {
        let served = self.shards.iter().filter(|(_, shard)| self.why_unserved(shard).is_none());
        served.filter_map(|(id, shard)| Some((*id, shard.holder.as_ref()?)))
    }

    /// Describes the shards that are not served, if any.
    pub(crate) fn unserved(&self) -> Option<String> {
        let mut unserved =
            self.shards.iter().filter_map(|(id, it)| Some((id, self.why_unserved(it)?)));
        let (first, reason) = unserved.next()?;
        Some(format!(
            "{} of {} shards are unserved, such as {first}: {reason}",
            unserved.count() + 1,
            self.shards.len()
        ))
    }

    fn why_unserved(&self, shard: &'a Shard) -> Option<&'a str> {
        let is_stalled = |host| self.stalled.values().any(|hosts| hosts.contains(&host));
        shard.not_served.as_deref().or_else(|| match &shard.holder {
            None => Some("it has no owner"),
            Some(holder) if self.dead.contains(&*holder.session) => Some("its owner is dead"),
            Some(holder) => {
                holder.host.is_some_and(is_stalled).then_some("its owner is paused or cut off")
            }
        })
    }

    /// Returns whether the line can change what is served.
    fn apply(&mut self, line: &'a Line) -> bool {
        match &line.what {
            What::Start(start) => self.start = Some(start),
            What::Fault(fault) => self.strike(fault),
            What::Over(over) => drop(self.stalled.remove(&over.id)),
            What::Ended(end) if self.start.is_some_and(|start| end.node.get() > start.nodes) => {
                self.exits += 1;
                self.bury(&[end.node]);
            }
            What::Program(ProgramEvent::Registry { partition, now: None }) => {
                self.shards.remove(&**partition);
            }
            What::Program(ProgramEvent::Registry { partition, now: Some(shard) }) => {
                self.shards.insert(partition, shard);
                shard.holder.iter().for_each(|holder| self.grant(partition, holder, line));
            }
            What::Program(ProgramEvent::Started) => self.is_measuring = true,
            What::Program(ProgramEvent::Recovered) => {
                (self.is_measuring, self.has_ended) = (false, true);
                let unserved = self.unserved().map(|it| format!("after healing, {it}"));
                self.findings.extend(unserved.map(|it| Finding::invalid(Check::Program, it)));
            }
            What::Program(ProgramEvent::Handoff { error: None, .. }) => self.handoffs += 1,
            What::Program(ProgramEvent::Act { shard, epoch, at }) => {
                self.acts.push((shard, *epoch, *at, line.index));
                return false;
            }
            _ => return false,
        }
        true
    }

    fn strike(&mut self, fault: &'a FaultEvent) {
        match (fault.fault.class(), fault.fault) {
            (FaultClass::Kill, _) => self.bury(&fault.nodes),
            (FaultClass::Pause, _) | (FaultClass::Partition, FaultKind::Worker(_)) => {
                self.stalled.insert(fault.id, &fault.nodes);
            }
            _ => {}
        }
    }

    fn bury(&mut self, hosts: &[MemberId]) {
        let holders = self.shards.values().filter_map(|shard| shard.holder.as_ref());
        let on_hosts = holders.filter(|it| it.host.is_some_and(|host| hosts.contains(&host)));
        self.dead.extend(on_hosts.map(|it| &*it.session));
    }

    fn grant(&mut self, partition: &'a str, holder: &'a Holder, line: &'a Line) {
        let grants = self.grants.entry(partition).or_default();
        if let Some((last, granted)) = grants.last() {
            if (last.epoch, &last.session) == (holder.epoch, &holder.session) {
                return;
            }
            if last.epoch >= holder.epoch {
                let message = format!("the epoch of {partition} did not grow with its new owner");
                self.findings.push(
                    Finding::invalid(Check::Ownership, message)
                        .shown_by([granted.index, line.index]),
                );
            }
            self.owner_changes += u64::from(self.is_measuring && last.session != holder.session);
        }
        grants.push((holder, line));
    }

    fn measure(&mut self, line: &'a Line) {
        let changed: Vec<&str> = match &line.what {
            What::Program(ProgramEvent::Registry { partition, .. }) => vec![partition],
            _ => self.shards.keys().copied().collect(),
        };
        for id in changed {
            if self.is_measuring
                && self.shards.get(id).is_some_and(|it| self.why_unserved(it).is_some())
            {
                self.unserved_since.entry(id).or_insert(line);
            } else if let Some(since) = self.unserved_since.remove(id) {
                self.outages.push((id, since, line));
            }
        }
    }

    /// The first stale act of each grant.
    fn check_acts(&self) -> Vec<Finding> {
        // For each grant, the next one to another session.
        let mut successors = BTreeMap::new();
        for (&partition, grants) in &self.grants {
            let number = partition.rsplit('/').next().unwrap_or(partition);
            for (at, (holder, _)) in grants.iter().enumerate() {
                let next = grants[at..].iter().find(|(other, _)| other.session != holder.session);
                successors.extend(
                    [partition, number]
                        .map(|name| ((name, holder.epoch), (partition, *holder, next))),
                );
            }
        }
        let mut first_acts = BTreeMap::new();
        for &(shard, epoch, at, line) in &self.acts {
            let first = first_acts.entry((shard, epoch)).or_insert((at, line));
            *first = (at, line).min(*first);
        }
        let mut findings = BTreeMap::new();
        for &(shard, epoch, at, line) in &self.acts {
            let (message, shown) = match successors.get(&(shard, epoch)) {
                // An interrupted run can end before the registry has reported a grant.
                None if !self.has_ended => continue,
                None => (
                    format!(
                        "a copy acted for shard {shard} in epoch {epoch}, which was never granted"
                    ),
                    vec![line],
                ),
                Some((partition, holder, Some((next, granted)))) => {
                    let reported = (granted.time, granted.index);
                    let (since, proof) = first_acts
                        .get(&(shard, next.epoch))
                        .map_or(reported, |it| reported.min(*it));
                    if at <= since {
                        continue;
                    }
                    let (stale, next) = (&holder.worker, &next.worker);
                    (
                        format!("{stale} acted for {partition} after it was granted to {next}"),
                        vec![proof, line],
                    )
                }
                Some(_) => continue,
            };
            findings
                .entry((epoch, shard))
                .or_insert_with(|| Finding::invalid(Check::Ownership, message).shown_by(shown));
        }
        findings.into_values().take(FINDINGS_MAX).collect()
    }

    pub(super) fn judge(mut self) -> Found {
        self.findings.extend(self.check_acts());
        let length_ms =
            |(_, from, until): &(&str, &Line, &Line)| (until.time.0 - from.time.0) / NANOS_PER_MS;
        let longest = self.outages.iter().max_by_key(|it| length_ms(it));
        let longest_ms = longest.map_or(0, length_ms);
        let limit = self.start.and_then(|start| start.copies.as_ref()?.unserved_ms_max);
        if let (Some((partition, from, until)), Some(limit)) =
            (longest, limit.filter(|it| longest_ms > *it))
        {
            let message = format!(
                "{partition} was unserved for {longest_ms} ms; --max-unserved allows {limit} ms"
            );
            self.findings.push(
                Finding::invalid(Check::Program, message).shown_by([from.index, until.index]),
            );
        }
        let count = |name, done| Work { name, done, needed: 0 };
        let mut work = vec![count("copies that exited and were restarted", self.exits)];
        let unplaced =
            self.grants.values().flatten().filter(|(holder, _)| holder.host.is_none()).count()
                as u64;
        if unplaced > 0 {
            work.push(count(
                "grants to an unknown host, which make the unserved times too low",
                unplaced,
            ));
        }
        if limit.is_some() && (unplaced > 0 || !self.has_shards()) {
            let message =
                "--max-unserved needs shards whose owners register with their {name} or {address}";
            self.findings.push(Finding::unknown(Check::Program, message));
        }
        if self.has_shards() {
            let ends_sessions = |start: &Start| {
                start.minimum.faults > 0 && start.nemeses.iter().any(|it| it.on_worker().is_some())
            };
            work.extend([
                Work {
                    name: "changes of a shard's owner",
                    done: self.owner_changes,
                    needed: self.start.is_some_and(ends_sessions).into(),
                },
                count("acts logged", self.acts.len() as u64),
                count("handoffs checked", self.handoffs),
                count("unserved, longest (ms)", longest_ms),
                count(
                    "unserved, total (shard-seconds)",
                    self.outages.iter().map(length_ms).sum::<u64>() / 1_000,
                ),
            ]);
        }
        Found { findings: self.findings, work }
    }
}
