//! Health check for unowned partitions.

use std::{borrow::Cow, iter, sync::Arc};

use quorate_core::{
    Key, Kind, Partition, PartitionState, Record, Severity, State, Worker, WorkerState,
    dataflow::definition::Spread,
    internal::{
        policy::{ownership_options, serves},
        replicas,
        shard_set::ShardSet,
        unsettled,
    },
    registry::component::{Declarers, components, lacked_component, names_components},
};
use quorate_plan::internal::Holds;

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// Finds partitions that have had no owner for too long, each with the reason.
pub(super) fn unowned(context: &HealthContext, ages: &mut Ages) -> Findings {
    let state = context.state();
    let max = state.settings().health_unowned_ms_max;
    let (mut findings, holds) = (Findings::new(), Holds::of(state, context.now_ms()));
    let mut declarers = None;
    for (key, record, partition) in unsettled::<Partition>(state) {
        // The keys of a new shard are served by its parent, until that has split.
        let parent = || replicas::of_partition(state, &key.as_partition()?)?.parent;
        if partition.state != PartitionState::Unassigned || parent().is_some() {
            continue;
        }
        let age_ms = ages.of(context, key, record);
        let held = key.as_partition().and_then(|id| holds.held.get(&id));
        // The other holds have alerts of their own, and a restart grace is intended.
        if age_ms > max && held.is_none() {
            let declarers = declarers.get_or_insert_with(|| Declarers::of(state));
            let message = format!("it has no owner: {}", why(state, declarers, key, partition));
            let finding = Finding { value: age_ms, ..Finding::new(Severity::Critical, message) };
            findings.insert(key.text().into_owned(), finding);
        }
    }
    findings
}

/// Explains why no worker can take the partition.
fn why(
    state: &State,
    declarers: &Declarers<'_>,
    key: &Key,
    partition: &Partition,
) -> Cow<'static, str> {
    let network = key.as_partition().and_then(|id| state.get(&Key::network(&id.network)));
    let mut active = state.records_of(Kind::Worker).filter_map(|(_, record)| match &record.value {
        Record::Worker(worker) if worker.state == WorkerState::Active => Some(worker),
        _ => None,
    });
    let Some(first) = active.next() else { return "no worker accepts partitions".into() };
    let active: Vec<&Worker> = iter::once(first).chain(active).map(Arc::as_ref).collect();
    let has_labels = |labels: &std::collections::BTreeMap<String, String>| {
        partition.requires.iter().all(|(label, value)| labels.get(label) == Some(value))
    };
    let name = key.as_partition().map(|id| id.network);
    if !active.iter().any(|worker| has_labels(&worker.labels)) {
        if name.as_ref().is_some_and(|name| ShardSet::find(state, name).is_ok()) {
            return "no worker of its shard set accepts shards".into();
        }
        return "no worker has the labels that it requires".into();
    }
    if name.as_ref().is_some_and(|name| !active.iter().any(|worker| serves(state, worker, name))) {
        return "no worker serves its network".into();
    }
    if name.as_ref().is_some_and(|name| !active.iter().any(|worker| state.may_run(worker, name))) {
        return "no worker's account may run its network".into();
    }
    if let Some(Record::Network(network)) = network.map(|record| &record.value) {
        let lacks = |worker: &&Worker| {
            if names_components(&worker.labels) {
                return lacked_component(&worker.labels, &network.spec, &partition.processes);
            }
            let name = name.as_ref()?;
            components(&network.spec, &partition.processes)
                .find(|component| declarers.declare(component, name))
        };
        let lacked: Option<Vec<&str>> = active.iter().map(lacks).collect();
        if let Some(component) = lacked.and_then(|lacked| lacked.first().copied()) {
            return format!("no worker has its components, such as {component}").into();
        }
    }
    let id = key.text();
    let spread = name.map(|name| ownership_options(state, &name).spread);
    if spread == Some(Spread::Required) && !partition.apart.is_empty() {
        return format!(
            "its group needs a zone for each member; see `quorate partition explain {id}`"
        )
        .into();
    }
    format!("no worker has capacity for it; `quorate partition explain {id}` shows what is missing")
        .into()
}
