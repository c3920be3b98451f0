//! Problems of running networks: what workers report, and partitions that are not released.
//!
//! Workers write `networks/NETWORK/problems/CHECK/PROCESS/WORKER` only for problems that have
//! persisted or are final, so these checks raise an alert at the first finding.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_core::{
    Key, KeyRange, Kind, Name, Network, PartitionState, Record, Settings, Severity, State,
    internal::network_key,
    internal::{deployment::pending_key, shard_set::ShardSet, started_unsettled},
};

use super::{
    age::Ages,
    link,
    partition::{Overdue, findings},
};
use crate::{
    health::check::{Finding, Findings, HealthCheck, HealthContext, Pace},
    network::deployment,
};

/// The names of `ProblemKind` in the worker.
const REPORTED: [&str; 8] = [
    "process_stuck",
    "source_failing",
    LINK,
    "dead_letters_growing",
    "input_skipped",
    "output_dropped",
    "state_corrupt",
    LAGGING,
];
const LAGGING: &str = "source_lagging";
const LINK: &str = "link_failing";
const UNKNOWN_LINK: &str = "link_unknown";
/// Twice a worker's default `move_max`.
const RELEASING_MS_MAX: u64 = 10_000;
/// Longer than it takes to replace a lost worker.
const STALLED_MS_MAX: u64 = 20_000;
/// Keeps a client with write access to a network's keys from exhausting `alerts_max`.
const PER_NETWORK_MAX: usize = 100;

pub(super) fn checks() -> impl Iterator<Item = Arc<dyn HealthCheck>> {
    REPORTED
        .into_iter()
        .chain([UNKNOWN_LINK])
        .map(|name| -> Arc<dyn HealthCheck> { Arc::new(Reported(name)) })
}

struct Reported(&'static str);

#[async_trait]
impl HealthCheck for Reported {
    fn name(&self) -> Name {
        Name::new(self.0).expect("the names of checks are valid")
    }

    fn pace(&self, settings: &Settings) -> Pace {
        Pace { failures: 1, ..Pace::of(settings) }
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let state = context.state();
        Ok(match self.0 {
            UNKNOWN_LINK => link::unreported(context),
            LINK => {
                let is_news = |worker: &str| !link::explains(state, worker, context.now_ms());
                link::failing(context).into_iter().chain(reported(state, LINK, is_news)).collect()
            }
            check => reported(state, check, |_| true),
        })
    }
}

/// Returns the problems of one kind that the `wanted` workers report.
fn reported(state: &State, check: &str, wanted: impl Fn(&str) -> bool) -> Findings {
    let hot_keys = if check == LAGGING { entries(state, "status/hot_key") } else { Vec::new() };
    let finding = |(network, suffix, mut cause): (String, String, String)| {
        let (process, worker) = suffix.split_once('/').filter(|(_, worker)| wanted(worker))?;
        if let Some((_, at, key)) = hot_keys.iter().find(|(of, ..)| *of == network) {
            let at = at.split('/').next()?;
            cause += &format!("; most messages that wait for process {at} have {key}");
        }
        let message =
            format!("process {process} of network {network}, on worker {worker}: {cause}");
        Some((format!("{network}/{process}"), Finding::new(Severity::Warning, message)))
    };
    entries(state, &format!("problems/{check}")).into_iter().filter_map(finding).collect()
}

/// Returns (network, key suffix, value) for the entries below `networks/NETWORK/AREA/`, as
/// printable text.
fn entries(state: &State, area: &str) -> Vec<(String, String, String)> {
    let text = |bytes: &[u8]| {
        String::from_utf8_lossy(&bytes[..bytes.len().min(512)]).replace(char::is_control, " ")
    };
    let mut found = Vec::new();
    for (network, _) in state.records_of(Kind::Network) {
        let prefix = network_key(&network.text(), format_args!("{area}/"));
        let range = KeyRange::Prefix(Kind::Entry, prefix.clone().into());
        for (key, record) in state.range(&range).take(PER_NETWORK_MAX) {
            if let Record::Entry(entry) = &record.value {
                found.push((
                    network.text().into_owned(),
                    text(&key.bytes[prefix.len()..]),
                    text(&entry.value),
                ));
            }
        }
    }
    found
}

/// Finds pending definitions that were rejected, or whose drain makes no progress.
pub(super) fn deployments(context: &HealthContext, ages: &mut Ages) -> Findings {
    let state = context.state();
    let finding = |(name, _): (Name, &Network)| {
        state.get(&Key::entry(pending_key(&name)))?;
        let status = deployment::status(state, &name);
        let value = ages.since(context, deployment::progress(state, &name));
        let message = if !status.failure.is_empty() {
            format!("network {name} was not changed: {}", status.failure)
        } else if status.pending_revision > 0 && value >= STALLED_MS_MAX {
            format!(
                "network {name} is held for a change, and waits for {}. Apply it with --force to switch now, or apply the \
                 former definition to cancel",
                status.waits_for
            )
        } else {
            return None;
        };
        Some((name.to_string(), Finding { value, ..Finding::new(Severity::Warning, message) }))
    };
    state.all::<Network>().filter_map(finding).collect()
}

/// Finds partitions that their owners were asked to release but still hold.
pub(super) fn releasing(context: &HealthContext, ages: &mut Ages) -> Findings {
    let state = context.state();
    let mut overdue = Vec::new();
    for (key, record, partition) in started_unsettled(state) {
        if matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted)
            && let age_ms @ RELEASING_MS_MAX.. = ages.of(context, record)
            && let Some(id) = key.as_partition()
            // As in a move, a failing save raises `partition_failed`. An eviction would lose the state of the worker's other partitions.
            && !quorate_core::internal::policy::of_partition(state, &id)
                .is_some_and(|facts| facts.must_release && facts.failures.is_unsaved)
        {
            overdue.push(Overdue { id, partition, age_ms });
        }
    }

    findings(state, &overdue, Severity::Warning, |Overdue { id, partition, .. }| {
        let worker = partition.owner.as_ref().map_or("", |owner| owner.worker.as_str());
        let processes: Vec<_> =
            partition.processes.iter().take(10).map(|it| it.id.as_str()).collect();
        let step = match processes.is_empty() || ShardSet::get(state, &id.network).is_some() {
            true => "saved and released it".to_owned(),
            false => format!("stopped its processes ({})", processes.join(", ")),
        };
        format!("partition {id} is stuck in releasing: worker {worker} has not {step}")
    })
}
