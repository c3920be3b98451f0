//! Health checks for what owners report: partitions that are not served or not saved, and workers that cannot load.

use std::collections::BTreeMap;

use quorate_core::{
    Name, OwnerState, Partition, PartitionId, PartitionStatus, Severity,
    internal::{
        policy::{breaker, is_served, of_partition, suspects},
        unsettled,
    },
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// A partition that this many owners in a row have given back is in trouble, even if it is served just now.
const FAILURES_MAX: u32 = 3;
/// A load that takes longer is reported.
const LOADING_MS_MAX: u64 = 300_000;
/// Likewise, while no partition of its set or network is served.
const LOADING_ALL_MS_MAX: u64 = 60_000;
/// The most partitions that a message names.
const NAMED_MAX: usize = 5;

/// Finds the networks with partitions that fail, cannot be saved, or load for too long. A bad release fails them all, so
/// there is one finding for each network.
pub(super) fn partitions(context: &HealthContext, ages: &mut Ages) -> Findings {
    let (state, mut troubles) = (context.state(), BTreeMap::<Name, Vec<_>>::new());
    let mut served = BTreeMap::<Name, bool>::new();
    let mut has_served = |network: &Name| {
        let find = || state.all_in::<Partition>(network).any(|(id, _)| is_served(state, &id));
        *served.entry(network.clone()).or_insert_with(find)
    };
    for (key, record, status) in unsettled::<PartitionStatus>(state) {
        let Some(id) = key.id::<PartitionStatus>() else { continue };
        let is_serving = status.state == OwnerState::Serving;
        let error = &status.error;
        let worker = status.worker.as_ref().map(Name::as_str).unwrap_or_default();
        let loading_ms = match status.state {
            OwnerState::Loading => ages.of(context, record),
            _ => 0,
        };
        let trouble = if status.failures >= FAILURES_MAX {
            (Severity::Critical, format!("keeps failing: {error}"))
        } else if is_serving && of_partition(state, &id).is_some_and(|it| it.failures.is_unsaved) {
            (Severity::Warning, format!("stays on worker {worker}: {error}"))
        } else if of_partition(state, &id).is_some_and(|it| it.failures.is_task_failing) {
            (Severity::Warning, format!("is served on worker {worker}, but its {error}"))
        } else if loading_ms > LOADING_ALL_MS_MAX && !has_served(&id.network) {
            let text = format!(
                "has been loading on worker {worker} for over a minute, and no partition of {} is served",
                id.network
            );
            (Severity::Warning, text)
        } else if loading_ms > LOADING_MS_MAX {
            (
                Severity::Warning,
                format!("has been loading on worker {worker} for over five minutes"),
            )
        } else {
            continue;
        };
        troubles.entry(id.network.clone()).or_default().push((id, trouble));
    }

    let mut findings = Findings::new();
    for (network, troubles) in troubles {
        let mut finding = finding(troubles);
        if let Some(breaker) = breaker(state, &network, context.now_ms()) {
            let what = if breaker.fails_saves(context.now_ms()) { "saves" } else { "loads" };
            finding.message +=
                &format!(". No {what} succeed, so one move at a time is tried until one does");
        }
        findings.insert(network.to_string(), finding);
    }
    findings
}

/// Describes the worst of a network's troubles, of which there is at least one.
fn finding(mut troubles: Vec<(PartitionId, (Severity, String))>) -> Finding {
    troubles.sort_by_key(|(id, (severity, _))| (*severity != Severity::Critical, id.clone()));
    let (id, (severity, text)) = &troubles[0];
    let others: Vec<String> =
        troubles[1..].iter().take(NAMED_MAX - 1).map(|it| it.0.to_string()).collect();
    let others = match troubles.len().saturating_sub(NAMED_MAX) {
        _ if others.is_empty() => String::new(),
        0 => format!("; also {}", others.join(", ")),
        more => format!("; also {} and {more} more", others.join(", ")),
    };
    Finding {
        value: troubles.len() as u64,
        ..Finding::new(*severity, format!("{id} {text}{others}"))
    }
}

/// Finds the workers whose loads or tasks fail while those of others succeed.
pub(super) fn workers(context: &HealthContext, _: &mut Ages) -> Findings {
    let mut findings = Findings::new();
    for suspect in suspects(context.state(), context.now_ms()) {
        let what = if suspect.has_failing_tasks { "run the tasks of" } else { "load" };
        let message =
            format!("it cannot {what} partitions, so others keep them: {}", suspect.error);
        let finding = Finding::new(Severity::Critical, message);
        findings.insert(
            suspect.worker.to_string(),
            Finding { value: suspect.failed_loads.into(), ..finding },
        );
    }
    findings
}
