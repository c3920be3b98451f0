//! The rules of the workload `shards`:
//! - each cart is a linearizable counter, including the reads that its owner serves locally;
//! - there is one cluster, and it never has fewer voters than seeds;
//! - after healing, every cart is served, every copy owns shards, and the membership is complete.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorate_core::{ClusterId, MemberId};

use super::{
    Check, Finding, Found, Work,
    counter::{self, Counted, by_count},
    healed_at, liveness,
    order::{self, FINDINGS_MAX, Place},
    starvation::Deadline,
};
use crate::{
    history::{
        Line, LineIndex, Nanos, Stage, Start, What,
        pair::{self, Malformed, Paired},
        shards::{CartAnswer, CartCall, SEEDS, SHARDS},
    },
    nemesis::fault::FaultClass,
};

type Request = Paired<CartCall, CartAnswer>;

impl Counted for Request {
    fn is_read(&self) -> bool {
        matches!(self.call, CartCall::Read { .. })
    }

    fn count(&self) -> Option<u64> {
        self.answer().map(|(CartAnswer::Counted { count }, _)| *count)
    }
}

/// All rules.
pub(crate) fn check<'a>(lines: &'a [Line], registers: Vec<Place<'a>>) -> Result<Found, Malformed> {
    let requests = pair::events(lines, |what| match what {
        What::Cart(event) => Some(event),
        _ => None,
    })?;
    let mut carts: BTreeMap<u32, Vec<&Request>> = BTreeMap::new();
    for request in &requests {
        carts.entry(request.call.cart()).or_default().push(request);
    }
    let mut findings = Vec::from_iter(one_cluster(lines));
    let mut wrong: Vec<Finding> =
        carts.values().filter_map(|cart| counter::check(Check::Shards, cart)).collect();
    wrong.sort_by_key(Finding::rank);
    findings.extend(wrong.into_iter().take(FINDINGS_MAX));
    findings.extend(enough_voters(lines));
    findings.extend(order::check(&registers));
    let Some(What::Start(start)) = lines.first().map(|line| &line.what) else {
        return Ok(Found { findings, work: Vec::new() });
    };
    if let Some(healed) = healed_at(lines) {
        let copies = usize::try_from(start.nodes).unwrap_or(usize::MAX);
        findings.extend(all_served(&requests, healed, copies));
        findings.extend(complete_at_the_end(lines, healed, copies));
    }
    Ok(Found { findings, work: work(lines, start, &carts) })
}

/// Whether each copy owns at least half of an even share. `owners` has one cart of each shard.
pub(crate) fn is_spread(owners: &BTreeMap<u32, MemberId>, copies: usize) -> bool {
    let shares = shares(owners);
    shares.len() == copies && shares.values().all(|share| 2 * share * copies >= owners.len())
}

fn shares(owners: &BTreeMap<u32, MemberId>) -> BTreeMap<u64, usize> {
    let mut shares = BTreeMap::new();
    for host in owners.values() {
        *shares.entry(host.get()).or_default() += 1;
    }
    shares
}

fn served_by(request: &Request) -> Option<MemberId> {
    request.answer().map(|(_, stamp)| stamp.member)
}

/// An unfinished founding may be abandoned, but not once it had a leader or acknowledged a write.
fn one_cluster(lines: &[Line]) -> Option<Finding> {
    let mut is_written = false;
    let mut first: Option<(LineIndex, MemberId, ClusterId)> = None;
    for line in lines {
        is_written |= line.what.operation().is_some_and(|part| part.stage == Stage::Ok);
        let (node, cluster) = match &line.what {
            What::Status(status) if is_written || status.leads => (status.node, status.cluster),
            What::Stranded(seed) => (seed.node, seed.cluster),
            _ => continue,
        };
        let Some(cluster) = cluster else { continue };
        let (index, host, known) = *first.get_or_insert((line.index, node, cluster));
        if cluster != known {
            let message = format!("two clusters: {known} on host{host}, {cluster} on host{node}");
            return Some(Finding::invalid(Check::Shards, message).shown_by([index, line.index]));
        }
    }
    None
}

fn enough_voters(lines: &[Line]) -> Option<Finding> {
    lines.iter().find_map(|line| match &line.what {
        What::Roster(roster) if roster.voters() < SEEDS => {
            let message = format!("fewer voters than seeds: {:?}", roster.members);
            Some(Finding::invalid(Check::Shards, message).shown_by([line.index]))
        }
        _ => None,
    })
}

fn all_served(requests: &[Request], healed: Nanos, copies: usize) -> Option<Finding> {
    let last = requests.iter().filter(|it| it.invoked > healed && !it.is_read());
    let was_swept = last.clone().next().is_some();
    let owners: BTreeMap<_, _> =
        last.filter_map(|it| Some((it.call.cart(), served_by(it)?))).collect();
    let message = if !was_swept {
        format!("after healing the resize to {SHARDS} shards did not end")
    } else if owners.len() < SHARDS as usize {
        format!("after healing only {} of {SHARDS} shards are served", owners.len())
    } else if !is_spread(&owners, copies) {
        format!("after healing the shards are not spread over all hosts: {:?}", shares(&owners))
    } else {
        return None;
    };
    Some(Finding::invalid(Check::Shards, message).due(Deadline::Recovery))
}

fn complete_at_the_end(lines: &[Line], healed: Nanos, copies: usize) -> Option<Finding> {
    let last = lines.iter().rev().find_map(|line| match &line.what {
        What::Roster(roster) if line.time > healed => Some(roster),
        _ => None,
    });
    let message = match last {
        Some(roster) if roster.is_complete(copies) => return None,
        Some(roster) => format!("after healing the membership is incomplete: {:?}", roster.members),
        None => "after healing no copy lists the members".to_owned(),
    };
    Some(Finding::invalid(Check::Shards, message).due(Deadline::Recovery))
}

fn work(lines: &[Line], start: &Start, carts: &BTreeMap<u32, Vec<&Request>>) -> Vec<Work> {
    let refused = |line: &&Line| matches!(&line.what, What::Stranded(it) if it.cluster.is_none());
    // Shards also move for balance, so a change counts only if a fault hit the former owner meanwhile.
    let faults = liveness::faults(lines);
    let is_move = |pair: &&[(u64, Nanos, &Request)]| {
        let former = served_by(pair[0].2);
        let mut meanwhile =
            faults.iter().filter(|it| it.from <= pair[1].1.0 && pair[0].2.invoked.0 <= it.until);
        former != served_by(pair[1].2)
            && meanwhile.any(|it| {
                !it.fault.bootstrap && former.is_some_and(|host| it.fault.nodes.contains(&host))
            })
    };
    let moves = carts.values().map(|cart| by_count(cart).windows(2).filter(is_move).count() as u64);
    let wipes = start.nemeses.iter().any(|it| matches!(it, FaultClass::Wipe | FaultClass::Mixed));
    // A hold is shorter than the session TTL, so owners should keep their shards.
    let only_holds = start.nemeses == [FaultClass::Hold];
    vec![
        Work {
            name: "changes of a cart's owner",
            done: moves.sum(),
            needed: if only_holds { 0 } else { start.minimum.leader_changes.min(1) },
        },
        Work {
            name: "stranded seeds that founded no cluster",
            done: lines.iter().filter(refused).count() as u64,
            needed: if wipes { SEEDS as u64 - 1 } else { 0 },
        },
        counter::hidden_duplicates(carts.values().map(|cart| counter::unconfirmed(cart)).sum()),
    ]
}
