//! Why messages do not finish, for commands that wait for them.

use std::time::Duration;

use quorate_client::{Client, Error, internal::deployment_status};
use quorate_core::{Name, internal::logical_id};
use quorate_worker::{Caller, internal::reported_problems};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::output;

const INTERVAL: Duration = Duration::from_secs(3);
/// An unchanged cause is printed again after this many intervals.
const REPEAT_EVERY: u32 = 10;

/// Prints what the caller waits for whenever it makes no progress, until the handle is dropped.
pub(super) fn explain_stalls(
    client: Client,
    caller: Caller,
    network: Name,
    process: Name,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let (mut oldest, mut printed, mut repeats) = (None, String::new(), 0);
        loop {
            sleep(INTERVAL).await;
            let before = std::mem::replace(&mut oldest, caller.oldest_unfinished());
            if oldest.is_none() || oldest != before {
                continue;
            }
            let cause = cause(&client, &caller, &network, &process).await;
            let cause = cause.unwrap_or_else(|error| format!("the cluster: {error}"));
            repeats = if cause == printed { repeats + 1 } else { 0 };
            if repeats % REPEAT_EVERY == 0 {
                output::note(&format!("waiting for {cause}"));
            }
            printed = cause;
        }
    }))
}

async fn cause(
    client: &Client,
    caller: &Caller,
    network: &Name,
    process: &Name,
) -> Result<String, Error> {
    if let Some(error) = caller.link_error() {
        return Ok(format!("process {process}: {error}"));
    }
    let partitions = client.list_partitions(Some(network)).await?.value;
    let mut placed = partitions.iter().flat_map(|(_, it)| &it.value.processes);
    if !placed.any(|it| logical_id(&it.id) == process.as_str()) {
        return Ok(format!("process {process}, which was removed from network {network}"));
    }
    if let Some((id, partition)) = partitions.iter().find(|(_, it)| it.value.owner.is_none()) {
        let names: Vec<_> =
            partition.value.processes.iter().take(3).map(|it| it.id.as_str()).collect();
        return Ok(format!(
            "a worker to run {}: partition {id} has no owner (see `quorate partition explain {id}`)",
            names.join(", ")
        ));
    }
    let status = deployment_status(client, network).await?.unwrap_or_default();
    if status.paused {
        return Ok(format!(
            "network {network}, which is paused (see `quorate network resume {network}`)"
        ));
    }
    let problems = reported_problems(client, network).await?;
    Ok(match problems.iter().find(|problem| problem.is_blocking) {
        Some(problem) => format!("process {}: {}", problem.process, problem.cause),
        None if status.pending_revision > 0 => {
            format!("a change of network {network}, which drains")
        }
        None => format!(
            "process {process} or a process downstream of it (see `quorate network top {network}`)"
        ),
    })
}
