//! Health checks for crash loops, mass losses, and partitions that their owners do not run.

use std::collections::BTreeMap;

use quorate_core::{
    Key, LoadId, Name, Network, Partition, PartitionState, Severity, Worker,
    internal::{policy::names_networks, shard_set::ShardSet, shell_word},
    registry::component::{lacked_component, names_components},
};
use quorate_plan::internal::{Holds, MassLoss};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// An owner that runs a partition reports on it within this time of the grant.
const SILENT_MS_MAX: u64 = 30_000;

/// Finds partitions whose owners keep dying, and networks whose workers die whatever they own.
pub(super) fn crash_loops(context: &HealthContext, _: &mut Ages) -> Findings {
    let Holds { crash_loops, crashing, .. } = Holds::of(context.state(), context.now_ms());
    let partitions = crash_loops.into_iter().map(|(id, crashes)| {
        let message = format!(
            "{crashes} owners in a row died with it; it is tried on each worker that restarts. After a fix, `quorate partition resume {}` ends its probation",
            shell_word(&id.to_string())
        );
        (id.to_string(), Finding { value: crashes.into(), ..Finding::new(Severity::Critical, message) })
    });
    let networks = crashing.into_iter().map(|name| {
        let message =
            "its workers keep dying, and no single partition explains it; none is held back";
        (name.to_string(), Finding::new(Severity::Critical, message))
    });
    partitions.chain(networks).collect()
}

/// Finds fleets that have lost most of their workers.
pub(super) fn mass_losses(context: &HealthContext, _: &mut Ages) -> Findings {
    let finding = |MassLoss { network, lost, workers, cap, .. }| {
        let message = format!(
            "{lost} of its {workers} workers were lost and not replaced, so each survivor takes at most {cap} partitions for now; \
             `quorate partition holds` shows what waits"
        );
        (
            network.to_string(),
            Finding { value: lost as u64, ..Finding::new(Severity::Critical, message) },
        )
    };
    Holds::of(context.state(), context.now_ms()).mass_losses.into_iter().map(finding).collect()
}

/// Finds partitions whose owner lacks their components. If the owner does not say what it runs, the evidence is that other
/// workers declare those components, and that the owner reports nothing about the partition.
pub(super) fn not_run(context: &HealthContext, ages: &mut Ages) -> Findings {
    let state = context.state();
    let workers = state.all::<Worker>().map(|(_, worker)| worker);
    let declaring: Vec<&Worker> = workers.filter(|it| names_components(&it.labels)).collect();
    let (mut findings, mut is_declared) = (Findings::new(), BTreeMap::<Name, bool>::new());
    let networks = state.all::<Network>().take_while(|_| !declaring.is_empty());
    let dataflows: Vec<_> =
        networks.filter(|(name, _)| ShardSet::get(state, name).is_none()).collect();
    let partitions = dataflows.iter().flat_map(|(name, network)| {
        state.all_in::<Partition>(name).map(move |(id, partition)| (network, id, partition))
    });
    for (network, id, partition) in partitions {
        let Some((owner, epoch)) = partition.owner.as_ref().zip(partition.epoch) else { continue };
        let Some(worker) = state.worker(&owner.worker) else { continue };
        let key = &Key::partition(&id);
        let lacks =
            |worker: &Worker| lacked_component(&worker.labels, &network.spec, &partition.processes);
        let (name, reports) =
            (&owner.worker, [Key::throughput(&id), Key::load(&LoadId::Partition(id.clone()))]);
        let message = if let Some(component) = lacks(worker) {
            format!("its owner {name} has no component {component}")
        } else if !names_components(&worker.labels)
            && !names_networks(&worker.labels)
            && !reports
                .iter()
                .any(|key| state.get(key).is_some_and(|it| it.modified > epoch.revision))
            && *is_declared
                .entry(id.network)
                .or_insert_with(|| declaring.iter().any(|it| lacks(it).is_none()))
        {
            format!(
                "its owner {name} declares neither components nor networks, and reports nothing about it; if {name} is \
                 another service, let it name the networks that it serves"
            )
        } else {
            continue;
        };
        let value = ages.since(context, epoch.revision);
        if value >= SILENT_MS_MAX && partition.state == PartitionState::Assigned {
            findings.insert(
                key.text().into_owned(),
                Finding { value, ..Finding::new(Severity::Warning, message) },
            );
        }
    }
    findings
}
