//! Health checks for links between workers. A finding is about a worker, so one cause raises one alert.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_core::{
    Link, LinkId, LinkState, Name, Severity, State,
    internal::{
        link::{DEAD_MS, outgoing, troubled, unknown},
        shard_set::set_of,
    },
};
use quorate_plan::internal::is_outage;

use crate::health::check::{Finding, Findings, HealthContext};

/// With more workers than this to report, there is one finding for all.
const FINDINGS_MAX: usize = 5;
/// The subject of that finding, which is no worker's name.
const MANY: &str = "(many)";

type Found<'a> = (LinkId, &'a Link);

/// Finds the workers whose links stay down or keep breaking.
pub(super) fn failing(context: &HealthContext) -> Findings {
    let (state, now_ms) = (context.state(), context.now_ms().max(context.state().time_ms()));
    // Links that have only just broken count too, so that a finding has its final subject from the start.
    let is_open =
        |found: &Found<'_>| found.1.is_unsteady(now_ms) || is_abandoned(state, found, now_ms);
    let is_failing =
        |found: &Found<'_>| found.1.is_failing(now_ms) || is_abandoned(state, found, now_ms);
    let unsteady = troubled(state).filter(|found| !found.0.is_local() && is_open(found));
    let mut groups = by_culprit(unsteady.collect());
    groups.retain(|(_, links)| links.iter().any(is_failing));
    let counts = |found: &Found<'_>| is_failing(found) || found.1.state() == LinkState::Broken;
    groups.iter_mut().for_each(|(_, links)| links.retain(counts));
    let example = |links: &[Found<'_>]| {
        let worst = links
            .iter()
            .max_by_key(|found| (is_failing(found), found.1.state(), Reverse(&found.0)));
        worst.map(|found| describe(state, found, now_ms)).unwrap_or_default()
    };
    let is_outage = groups.len() > 1 && is_outage(state);
    if is_outage || groups.len() > FINDINGS_MAX {
        let links: Vec<_> = groups.into_iter().flat_map(|(_, links)| links).collect();
        let held = if is_outage { ", so no partition moves because of them" } else { "" };
        return [finding(
            MANY,
            &links,
            format!("{} links fail together{held}; {}", links.len(), example(&links)),
        )]
        .into();
    }
    let findings = groups.iter().map(|(worker, links)| {
        let to = links.iter().filter(|(id, _)| id.to == *worker).count();
        let scope = match (to, links.len() - to) {
            (1, 0) | (0, 1) => String::new(),
            (to, 0) => format!("{to} workers cannot reach worker {worker}; "),
            (0, from) => format!("worker {worker} cannot reach {from} workers; "),
            (to, from) => {
                format!("links of worker {worker} fail, {to} inbound and {from} outbound; ")
            }
        };
        finding(worker.as_str(), links, scope + &example(links))
    });
    findings.collect()
}

/// Returns whether a link of sets was still down when its last connection left, and is avoided since. Nobody observes it then, so
/// without an alert a worker would stand idle unnoticed.
fn is_abandoned(state: &State, (id, link): &Found<'_>, now_ms: u64) -> bool {
    link.state() == LinkState::Unknown
        && link.dead_ms == Some(link.since_ms)
        && link.distrust(now_ms).is_some()
        && state.worker(&id.from).is_some_and(|worker| set_of(worker).is_some())
}

/// Groups links by the worker that has most of those that remain, preferring receivers.
fn by_culprit(mut links: Vec<Found<'_>>) -> Vec<(Name, Vec<Found<'_>>)> {
    let mut groups = Vec::new();
    while !links.is_empty() {
        let mut counts = BTreeMap::<&Name, (usize, usize)>::new();
        for (id, _) in &links {
            counts.entry(&id.from).or_default().0 += 1;
            let (all, inbound) = counts.entry(&id.to).or_default();
            (*all, *inbound) = (*all + 1, *inbound + 1);
        }
        let Some((worker, _)) = counts.into_iter().rev().max_by_key(|(_, count)| *count) else {
            break;
        };
        // The last group takes the rest, which bounds the work.
        let (worker, is_last) = (worker.clone(), groups.len() == 4 * FINDINGS_MAX);
        let own = links
            .extract_if(.., |(id, _)| is_last || id.from == worker || id.to == worker)
            .collect();
        groups.push((worker, own));
    }
    groups
}

fn describe(state: &State, found: &Found<'_>, now_ms: u64) -> String {
    let (id, link) = found;
    let address = &link.to.address;
    match link.error() {
        _ if is_abandoned(state, found, now_ms) => format!(
            "link {id} ({address}) was down when its last connection left it; it is tried again {} h later, or when one of \
             its workers restarts",
            link.avoided_ms() / 3_600_000
        ),
        // Without the error, the message is the same while the link is up for a moment.
        _ if link.is_flapping(now_ms) => {
            format!("link {id} ({address}) keeps breaking: {} times", link.breaks)
        }
        Some(error) => format!("link {id} ({address}) is down: {error}"),
        None => format!("link {id} ({address}) was down until just now"),
    }
}

/// Finds the senders that say nothing about links that carry connections.
pub(super) fn unreported(context: &HealthContext) -> Findings {
    let is_old = |since_ms| context.now_ms().saturating_sub(since_ms) >= DEAD_MS;
    let links: Vec<_> = unknown(context.state())
        .filter(|(from, to, since_ms)| from != to && is_old(*since_ms))
        .collect();
    let message = |links: &[(&str, &str, u64)]| {
        let (from, to, _) = links[0];
        let more =
            if links.len() > 1 { format!(" and {} more", links.len() - 1) } else { String::new() };
        format!(
            "neither end has reported on link {from}->{to}{more}, so a failure there would go unnoticed; custom workers \
             and programs under the sidecar must report on their links"
        )
    };
    let by_sender = || links.chunk_by(|a, b| a.0 == b.0);
    if by_sender().nth(FINDINGS_MAX).is_some() {
        return [finding(MANY, &links, message(&links))].into();
    }
    by_sender().map(|links| finding(links[0].0, links, message(links))).collect()
}

fn finding<T>(subject: &str, links: &[T], message: String) -> (String, Finding) {
    (
        subject.to_owned(),
        Finding { value: links.len() as u64, ..Finding::new(Severity::Warning, message) },
    )
}

/// Returns whether [`failing`] covers what a worker says about processes that it cannot reach.
pub(super) fn explains(state: &State, worker: &str, now_ms: u64) -> bool {
    let is_cause = |(_, it): Found<'_>| {
        it.is_unsteady(now_ms) && (it.is_used() || it.state() == LinkState::Broken)
    };
    Name::new(worker).is_ok_and(|name| outgoing(state, &name).any(is_cause))
}
