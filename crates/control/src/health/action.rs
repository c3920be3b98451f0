//! The recovery actions that the configuration attaches to alerts.

use std::{process::Stdio, time::Duration};

use quorate_core::{
    AlertId, Command, ConnectionId, Name, PartitionId, State,
    internal::{Eviction, policy::PolicyCommand},
};
use quorate_replica::config::RecoveryAction;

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
        RecoveryAction::Cordon => Ok(Command::Policy(PolicyCommand::Cordon(worker_of(id, state)?))),
        _ => {
            let id = ConnectionId::parse(&id.subject).ok_or("its subject is no connection")?;
            Ok(Command::RetryConnection { id })
        }
    }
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
