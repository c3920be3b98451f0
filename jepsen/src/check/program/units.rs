//! The rule that no named unit has two users at a time, judged by the acts that name their units.
//!
//! A shard has its units from its grant on. So an act with a unit is a violation if it happens after another shard that uses this
//! unit was granted, with the same or a higher token.

use std::collections::{BTreeMap, BTreeSet};

use super::service::{Act, Grant, Service};
use crate::{
    check::{Check, Finding, Found, Work, order::FINDINGS_MAX},
    history::Nanos,
};

/// A unit's name is unique only within its resource and its provider, which is a pool or a worker.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Unit<'a> {
    provider: String,
    resource: &'a str,
    name: &'a str,
}

/// The acts with one unit under one grant.
struct Use<'a> {
    grant: &'a Grant,
    /// Never empty.
    acts: Vec<&'a Act>,
    /// The latest time of these.
    until: Nanos,
}

pub(super) fn check(service: &Service) -> Found {
    let mut uses = uses(service);
    let mut findings = Vec::new();
    for (unit, uses) in &mut uses {
        uses.sort_by_key(|used| used.grant.holder.epoch);
        findings.extend(find_second_user(service, unit, uses));
    }
    findings.sort_by_key(Finding::rank);
    findings.truncate(FINDINGS_MAX);

    let mut work = Vec::new();
    if !uses.is_empty() {
        let done = uses.values().map(|uses| uses.len() as u64 - 1).sum();
        work.push(Work { name: "changes of a unit's user", done, needed: 0 });
    }
    Found { findings, work }
}

fn uses(service: &Service) -> BTreeMap<Unit<'_>, Vec<Use<'_>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for grant in service.grants() {
        let mut of_grant = BTreeMap::new();
        for act in service.acts_of(grant) {
            for (resource, names) in &act.units {
                for name in names {
                    let unused = Use { grant, acts: Vec::new(), until: act.at };
                    let used = of_grant.entry((resource, name)).or_insert(unused);
                    used.acts.push(act);
                    used.until = used.until.max(act.at);
                }
            }
        }

        for ((resource, name), used) in of_grant {
            let provider = match service.pool_of(&grant.partition, resource) {
                Some(pool) => format!("pool {pool}"),
                None => format!("worker {}", grant.holder.worker),
            };
            all.entry(Unit { provider, resource, name }).or_default().push(used);
        }
    }
    all
}

/// `uses` are in the order of their tokens.
fn find_second_user(service: &Service, unit: &Unit<'_>, uses: &[Use<'_>]) -> Option<Finding> {
    for (at, next) in uses.iter().enumerate() {
        let granted = service.proof_of(next.grant);
        // Two owners of one shard are a finding of `ownership`.
        let mut others = uses[..at].iter().filter(|it| it.grant.partition != next.grant.partition);
        let Some(former) = others.find(|other| other.until > granted.time) else { continue };

        let Unit { provider, resource, name } = unit;
        let message = format!(
            "{resource} {name} of {provider} had two users: {} on {}, and {} on {}",
            former.grant.partition,
            former.grant.holder.name(),
            next.grant.partition,
            next.grant.holder.name(),
        );
        let late = former.acts.iter().find(|act| act.at > granted.time)?;
        let lines = BTreeSet::from([granted.index, next.acts[0].logged.index, late.logged.index]);
        return Some(Finding::invalid(Check::Allocation, message).shown_by(lines));
    }
    None
}
