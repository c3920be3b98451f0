//! The recovery actions that the configuration attaches to alerts.

use std::{path::Path, process::Stdio, time::Duration};

use quorate_core::{
    AlertId, Command, ConnectionId, Name, PartitionId, State, Worker,
    internal::{Eviction, policy::is_cordoned, room::safe_cordon},
};
use quorate_replica::config::RecoveryAction;

use super::Checks;

/// Returns the command that carries out an action on the cluster.
///
/// # Errors
/// Fails if the action does not apply to the alert's subject.
pub(super) fn command_of(
    action: &RecoveryAction,
    id: &AlertId,
    state: &State,
) -> Result<Command, String> {
    match action {
        RecoveryAction::Evict => Ok(Command::Evict(Eviction::Worker(worker_of(id, state)?))),
        RecoveryAction::Cordon => {
            let worker = worker_of(id, state)?;
            can_be_spared(&worker, state)?;
            safe_cordon(state, &worker).map(Command::Policy).map_err(|refusal| refusal.message)
        }
        _ => {
            let id = ConnectionId::parse(&id.subject).ok_or("its subject is no connection")?;
            Ok(Command::RetryConnection { id })
        }
    }
}

/// Each cordon adds load to the other workers, and so may raise the next alert. This ends such a chain.
fn can_be_spared(name: &Name, state: &State) -> Result<(), String> {
    let Some(worker) = state.worker(name) else { return Ok(()) };
    let is_peer = |(_, other): &(Name, &Worker)| abilities(other).eq(abilities(worker));
    let (mut peers, mut cordoned) = (0, 0);
    for (other, _) in state.all::<Worker>().filter(is_peer) {
        peers += 1;
        cordoned += usize::from(other == *name || is_cordoned(state, &other));
    }
    match 2 * cordoned <= peers {
        true => Ok(()),
        false => {
            Err(format!("more than half of the {peers} workers like {name} would be cordoned"))
        }
    }
}

/// Returns the labels that declare a worker's components, networks and shard sets.
fn abilities(worker: &Worker) -> impl Iterator<Item = &String> {
    worker.labels.keys().filter(|it| it.contains(':'))
}

/// Returns why an action cannot work for the built-in checks, if so.
#[must_use]
pub fn why_unusable(check: &Name, action: &RecoveryAction) -> Option<String> {
    let is_of_server = ["security", "history_short"].contains(&check.as_str());
    if !is_of_server && !Checks::builtin(Path::new("")).iter().any(|it| it.name() == *check) {
        return Some("there is no such check".to_owned());
    }
    let (check, is_retry) = (check.as_str(), *action == RecoveryAction::Retry);
    let applies = match check {
        _ if matches!(action, RecoveryAction::Command(_)) => true,
        "connection_unusable" => is_retry,
        "partition_unowned" | "partition_failed" | "worker_mass_loss" => false,
        _ => !is_retry && (check.starts_with("worker_") || check.starts_with("partition_")),
    };
    (!applies).then(|| format!("the action {action} does not apply to the subjects of this alert"))
}

/// Returns the worker that an alert is about, or the owner of its partition.
fn worker_of(id: &AlertId, state: &State) -> Result<Name, String> {
    let worker = match PartitionId::parse(&id.subject) {
        Some(partition) => {
            state.partition(&partition).and_then(|it| Some(it.owner.as_ref()?.worker.clone()))
        }
        None => Name::new(&id.subject).ok().filter(|name| state.worker(name).is_some()),
    };
    worker.ok_or_else(|| "its subject is neither a worker nor an owned partition".to_owned())
}

/// Runs a program, without a shell and with the alert in its environment.
///
/// # Errors
/// Fails if it cannot be started, fails, or takes too long.
pub(super) async fn run_program(
    arguments: &[String],
    (id, message): (&AlertId, &str),
    limit: Duration,
) -> Result<(), String> {
    let (program, arguments) = arguments.split_first().ok_or("no program is named")?;
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    command
        .env("ALERT_CHECK", id.check.as_str())
        .env("ALERT_SUBJECT", &id.subject)
        .env("ALERT_MESSAGE", message);
    match tokio::time::timeout(limit, command.status()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(status.to_string()),
        Ok(Err(error)) => Err(format!("cannot start {program}: {error}")),
        Err(_) => {
            Err(format!("it was killed after {} ms (health_check_ms_max)", limit.as_millis()))
        }
    }
}
