//! Health checks for workers that are down, overloaded or own too many partitions.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use quorate_core::{
    Key, Kind, LoadId, Name, Record, Severity, State, Worker, WorkerState,
    internal::{
        owned_by,
        policy::{Lifetime, lifetime, service_labels},
        timing::PATIENCE_MS,
    },
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// Finds workers that have been down for longer than `health_down_ms_max`, and were not replaced.
pub(super) fn down(context: &HealthContext, ages: &mut Ages) -> Findings {
    let max = context.state().settings().health_down_ms_max;
    let replaced = replaced(context.state());
    let mut findings = Findings::new();
    for (key, record) in context.state().records_of(Kind::Worker) {
        let Record::Worker(worker) = &record.value else { continue };
        if worker.state != WorkerState::Down {
            continue;
        }
        let age_ms = ages.of(context, record);
        if age_ms > max && key.id::<Worker>().is_none_or(|name| !replaced.contains(&name)) {
            let name = key.text();
            let message = format!(
                "it is down; start it again, or remove it with `quorate worker leave {name}`"
            );
            let finding = Finding { value: age_ms, ..Finding::new(Severity::Warning, message) };
            findings.insert(name.into_owned(), finding);
        }
    }
    findings
}

/// Returns the workers that are down, and for each of which a worker of the same service has joined under a new name.
fn replaced(state: &State) -> BTreeSet<Name> {
    let mut deaths = Vec::new();
    for (name, worker) in state.all::<Worker>().filter(|(_, it)| it.state == WorkerState::Down) {
        // A replacement may start shortly before the death, whose time is also known only roughly after an election. One that
        // has started along with the worker is its peer.
        let Lifetime { joined_ms, died_ms, .. } = lifetime(state, &name);
        let Some(died_ms) = died_ms else { continue };
        let earliest_ms = died_ms.saturating_sub(PATIENCE_MS).max(joined_ms + PATIENCE_MS);
        deaths.push((earliest_ms.min(died_ms), name, worker));
    }
    if deaths.is_empty() {
        return BTreeSet::new();
    }

    let mut joins = BTreeMap::<Vec<&str>, BinaryHeap<u64>>::new();
    for (name, worker) in state.all::<Worker>().filter(|(_, it)| it.state != WorkerState::Down) {
        joins.entry(service_labels(worker)).or_default().push(lifetime(state, &name).joined_ms);
    }

    // The latest join stands in for the latest death before it.
    deaths.sort_unstable_by_key(|(at_ms, ..)| std::cmp::Reverse(*at_ms));
    let mut replaced = BTreeSet::new();
    for (earliest_ms, name, worker) in deaths {
        let Some(times_ms) = joins.get_mut(&service_labels(worker)) else { continue };
        if times_ms.peek().is_some_and(|joined_ms| *joined_ms > earliest_ms) {
            // It may have been a replacement itself.
            times_ms.pop();
            times_ms.push(lifetime(state, &name).joined_ms);
            replaced.insert(name);
        }
    }
    replaced
}

/// Finds workers whose own report of their utilization exceeds `health_load_ppm_max`.
pub(super) fn load(context: &HealthContext, _: &mut Ages) -> Findings {
    let max = context.state().settings().health_load_ppm_max;
    let mut findings = Findings::new();
    for (name, _) in workers(context) {
        let load = context.state().get(&Key::load(&LoadId::Worker(name.clone())));
        if let Some(Record::Load(load)) = load.map(|record| &record.value)
            && load.load_ppm > max
        {
            let percent = load.load_ppm / 10_000;
            let message = format!("it reports that it uses {percent}% of its CPU");
            let severity = Severity::Warning;
            let finding = Finding { value: load.load_ppm, ..Finding::new(severity, message) };
            findings.insert(name.to_string(), finding);
        }
    }
    findings
}

/// Finds workers that own more than `worker_partitions_max` partitions, which happens when the
/// setting is lowered.
pub(super) fn partitions(context: &HealthContext, _: &mut Ages) -> Findings {
    let state = context.state();
    let max = state.settings().worker_partitions_max;
    // The records of a worker's session include its partitions.
    let records = |worker: &Worker| Some(state.bound_to(worker.session?)?.len() as u64);
    workers(context)
        .filter(|(_, worker)| records(worker).is_some_and(|count| count > max))
        .map(|(name, _)| (name.clone(), owned_by(state, &name).count() as u64))
        .filter(|(_, count)| *count > max)
        .map(|(name, count)| {
            let message =
                format!("it has {count} partitions, more than worker_partitions_max = {max}");
            let severity = Severity::Warning;
            (name.to_string(), Finding { value: count, ..Finding::new(severity, message) })
        })
        .collect()
}

/// Iterates over the workers that are not down.
fn workers(context: &HealthContext) -> impl Iterator<Item = (Name, &Worker)> {
    context.state().records_of(Kind::Worker).filter_map(|(key, record)| {
        let name = key.id::<Worker>()?;
        match &record.value {
            Record::Worker(worker) if worker.state != WorkerState::Down => {
                Some((name, worker.as_ref()))
            }
            _ => None,
        }
    })
}
