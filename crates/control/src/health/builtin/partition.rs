//! Health check for unowned partitions.

use std::{borrow::Cow, iter, sync::Arc};

use quorate_core::{
    Key, Kind, Partition, PartitionId, PartitionState, Record, Severity, State, Worker,
    WorkerState,
    dataflow::definition::Spread,
    internal::{
        policy::{ownership_options, serves},
        replicas,
        shard_set::ShardSet,
        shell_word, unsettled,
    },
    registry::component::{Declarers, components, lacked_component, names_components},
};
use quorate_plan::internal::Holds;

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// If more partitions of one set have the same problem, they raise a single alert, which leaves `alerts_max` to other problems.
const FINDINGS_PER_SET_MAX: usize = 4_096;

/// A partition that has had a problem for `age_ms`.
pub(super) struct Overdue<'a> {
    pub(super) id: PartitionId,
    pub(super) partition: &'a Partition,
    pub(super) age_ms: u64,
}

/// Finds partitions that have had no owner for too long, each with the reason.
pub(super) fn unowned(context: &HealthContext, ages: &mut Ages) -> Findings {
    let state = context.state();
    let max = state.settings().health_unowned_ms_max;
    let holds = Holds::of(state, context.now_ms());
    let mut overdue = Vec::new();
    for (key, record, partition) in unsettled::<Partition>(state) {
        let Some(id) = key.as_partition() else { continue };
        // The keys of a new shard are served by its parent, until that has split.
        let parent = || replicas::of_partition(state, &id)?.parent;
        if partition.state != PartitionState::Unassigned || parent().is_some() {
            continue;
        }
        let age_ms = ages.of(context, key, record);
        // The other holds have alerts of their own, and a restart grace is intended.
        if age_ms > max && !holds.held.contains_key(&id) {
            overdue.push(Overdue { id, partition, age_ms });
        }
    }

    let mut declarers = None;
    findings(state, &overdue, Severity::Critical, |one| {
        let declarers = declarers.get_or_insert_with(|| Declarers::of(state));
        format!("it has no owner: {}", why(state, declarers, &one.id, one.partition))
    })
}

/// Returns a finding for each partition, or one for a set that has too many. `overdue` must be grouped by set.
pub(super) fn findings(
    state: &State,
    overdue: &[Overdue<'_>],
    severity: Severity,
    mut describe: impl FnMut(&Overdue<'_>) -> String,
) -> Findings {
    let mut findings = Findings::new();
    for group in overdue.chunk_by(|a, b| a.id.network == b.id.network) {
        let first = &group[0];
        let set = &first.id.network;
        if group.len() > FINDINGS_PER_SET_MAX && ShardSet::get(state, set).is_some() {
            let count = group.len();
            let message = format!("{count} partitions are like {}: {}", first.id, describe(first));
            let finding = Finding { value: first.age_ms, ..Finding::new(severity, message) };
            findings.insert(set.to_string(), finding);
            continue;
        }
        for one in group {
            let finding = Finding { value: one.age_ms, ..Finding::new(severity, describe(one)) };
            findings.insert(one.id.to_string(), finding);
        }
    }
    findings
}

/// Explains why no worker can take the partition.
fn why(
    state: &State,
    declarers: &Declarers<'_>,
    id: &PartitionId,
    partition: &Partition,
) -> Cow<'static, str> {
    let name = &id.network;
    let is_set = ShardSet::get(state, name).is_some();
    let network = state.get(&Key::network(name)).filter(|_| !is_set);
    let mut active = state.records_of(Kind::Worker).filter_map(|(_, record)| match &record.value {
        Record::Worker(worker) if worker.state == WorkerState::Active => Some(worker),
        _ => None,
    });
    let Some(first) = active.next() else { return "no worker accepts partitions".into() };
    let active: Vec<&Worker> = iter::once(first).chain(active).map(Arc::as_ref).collect();
    let has_labels = |labels: &std::collections::BTreeMap<String, String>| {
        partition.requires.iter().all(|(label, value)| labels.get(label) == Some(value))
    };
    let is_member = |worker: &&Worker| has_labels(&worker.labels) && serves(state, worker, name);
    if is_set && !active.iter().any(is_member) {
        return "no worker of its shard set accepts shards".into();
    }
    if !active.iter().any(|worker| has_labels(&worker.labels)) {
        return "no worker has the labels that it requires".into();
    }
    if !active.iter().any(|worker| serves(state, worker, name)) {
        return "no worker serves its network".into();
    }
    if !active.iter().any(|worker| state.may_run(worker, name)) {
        let kind = if is_set { "shard set" } else { "network" };
        return format!("no worker's account may run its {kind}").into();
    }
    if let Some(Record::Network(network)) = network.map(|record| &record.value) {
        let lacks = |worker: &&Worker| {
            if names_components(&worker.labels) {
                return lacked_component(&worker.labels, &network.spec, &partition.processes);
            }
            components(&network.spec, &partition.processes)
                .find(|component| declarers.declare(component, name))
        };
        let lacked: Option<Vec<&str>> = active.iter().map(lacks).collect();
        if let Some(component) = lacked.and_then(|lacked| lacked.first().copied()) {
            return format!("no worker has its components, such as {component}").into();
        }
    }
    let id = shell_word(&id.to_string());
    if !partition.apart.is_empty() && ownership_options(state, name).spread == Spread::Required {
        return format!(
            "its group needs a zone for each member; see `quorate partition explain {id}`"
        )
        .into();
    }
    format!("no worker has capacity for it; `quorate partition explain {id}` shows what is missing")
        .into()
}
