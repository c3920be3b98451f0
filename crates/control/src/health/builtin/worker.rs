//! Health checks for workers that are down, overloaded or own too many partitions.

use quorate_core::{
    Key, Kind, LoadId, Name, Record, Severity, Worker, WorkerState, internal::owned_by,
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// Finds workers that have been down for longer than `health_down_ms_max`.
pub(super) fn down(context: &HealthContext, ages: &mut Ages) -> Findings {
    let max = context.state().settings().health_down_ms_max;
    let mut findings = Findings::new();
    for (key, record) in context.state().records_of(Kind::Worker) {
        let Record::Worker(worker) = &record.value else { continue };
        if worker.state != WorkerState::Down {
            continue;
        }
        let age_ms = ages.of(context, key, record);
        if age_ms > max {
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

/// Finds workers whose load exceeds `health_load_ppm_max`.
pub(super) fn load(context: &HealthContext, _: &mut Ages) -> Findings {
    let max = context.state().settings().health_load_ppm_max;
    let mut findings = Findings::new();
    for (name, _) in workers(context) {
        let load = context.state().get(&Key::load(&LoadId::Worker(name.clone())));
        if let Some(Record::Load(load)) = load.map(|record| &record.value)
            && load.load_ppm > max
        {
            let percent = load.load_ppm / 10_000;
            let message = format!("its load is {percent} % of its capacity");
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
