//! Applies a definition and follows its drain, for the `quorate` command and the Python package.

use std::time::Duration;

use quorate_core::{ApplyOutcome, Name, digest, internal::deployment::deploy_prefix};
use quorate_platform::log;
use quorate_proto::{convert::required, rpc::definition, v1};
use tokio::time::{Instant, sleep};

use crate::{
    Client, Error, ErrorKind, Response,
    call::Call,
    dataflow::definition::{AppliedDefinition, NetworkDefinition, found},
};

/// A drain without progress for this long has stalled. Longer than it takes to replace a lost worker.
pub const STALLED_AFTER: Duration = Duration::from_secs(20);
const REPORT_EVERY: Duration = Duration::from_secs(2);
const POLL_MIN: Duration = Duration::from_millis(50);

/// The outcome of waiting for a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Waited {
    /// The awaited switch or pause has completed.
    Done,
    /// There was no progress for [`STALLED_AFTER`]. The text completes the phrase "waiting for".
    /// The cluster keeps waiting.
    Stalled(String),
    /// The switch or pause will not complete, for the given reason.
    Failed(String),
}

/// A definition with its status.
type Deployed = (NetworkDefinition, v1::DeploymentStatus);

fn get(client: &Client, name: &Name) -> Call<definition::Get, Deployed> {
    let request = v1::GetNetworkRequest { name: name.to_string(), read: None };
    Call::read(client, definition::Get(request)).decode(|mut response| {
        let status = required(response.status.take(), "status")?;
        Ok((found(response)?, status))
    })
}

/// Returns a network's deployment status, or `None` if the network does not exist.
///
/// # Errors
/// Fails if the cluster is unavailable or denies the read.
pub async fn status(client: &Client, name: &Name) -> Result<Option<v1::DeploymentStatus>, Error> {
    match get(client, name).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => Ok(Some(found?.value.1)),
    }
}

/// Applies a definition, and returns as soon as it is in effect or pending.
///
/// # Errors
/// Fails if the cluster is unavailable or rejects the definition.
pub async fn submit(
    client: &Client,
    name: &Name,
    definition: &NetworkDefinition,
    force: bool,
) -> Result<Response<AppliedDefinition>, Error> {
    let mut call = client.apply_definition(name, definition.clone());
    call.operation.0.force = force;
    call.operation.0.no_wait = true;
    call.await
}

/// Waits until a submitted definition is in effect, and updates `applied`. `report` receives
/// descriptions of what the drain is waiting for.
///
/// # Errors
/// Fails if the cluster stays unavailable or the network is deleted.
pub async fn await_switch(
    client: &Client,
    definition: &NetworkDefinition,
    applied: &mut Response<AppliedDefinition>,
    report: impl FnMut(&str),
) -> Result<Waited, Error> {
    if !applied.value.is_pending {
        return Ok(Waited::Done);
    }
    let (name, accepted) = (applied.value.network.name.clone(), applied.revision().get());
    let check = |found: &Response<(NetworkDefinition, _)>, status: &v1::DeploymentStatus| {
        Some(match status.pending_revision {
            0 if !status.failure.is_empty() => Waited::Failed(status.failure.clone()),
            0 if has_same_processes(&found.value.0, definition) => {
                (applied.header, applied.value.is_pending) = (found.header, false);
                Waited::Done
            }
            pending if (1..=accepted).contains(&pending) => return None,
            _ => Waited::Failed("a later apply has replaced this one".into()),
        })
    };
    follow(client, &name, report, check).await
}

/// Waits until a paused network has no message in flight.
///
/// # Errors
/// Fails if the cluster stays unavailable or the network is deleted.
pub async fn await_pause(
    client: &Client,
    name: &Name,
    report: impl FnMut(&str),
) -> Result<Waited, Error> {
    let check = |_: &_, status: &v1::DeploymentStatus| match status.paused {
        true => status.waits_for.is_empty().then_some(Waited::Done),
        false => Some(Waited::Failed("it was resumed meanwhile".into())),
    };
    follow(client, name, report, check).await
}

async fn follow(
    client: &Client,
    name: &Name,
    mut report: impl FnMut(&str),
    mut check: impl FnMut(&Response<Deployed>, &v1::DeploymentStatus) -> Option<Waited>,
) -> Result<Waited, Error> {
    let began = Instant::now();
    let (mut progress, mut reported) = ((0, began), (String::new(), began));
    loop {
        let found = match get(client, name).await {
            Err(error) if error.is_retryable() && progress.1.elapsed() < STALLED_AFTER => continue,
            found => found?,
        };
        let status = &found.value.1;
        if let Some(waited) = check(&found, status) {
            return Ok(waited);
        }
        let waits_for =
            Some(status.waits_for.as_str()).filter(|it| !it.is_empty()).unwrap_or("the leader");
        if status.progress_revision > progress.0 {
            progress = (status.progress_revision, Instant::now());
        } else if progress.1.elapsed() >= STALLED_AFTER {
            return Ok(Waited::Stalled(waits_for.to_owned()));
        }
        if reported.1.elapsed() >= REPORT_EVERY && reported.0 != waits_for {
            report(waits_for);
            reported = (waits_for.to_owned(), Instant::now());
        }
        sleep(POLL_MIN.max(began.elapsed().min(REPORT_EVERY) / 8)).await;
    }
}

/// Compares everything except the policy, whose defaults the coordinators fill in.
fn has_same_processes(stored: &NetworkDefinition, sent: &NetworkDefinition) -> bool {
    let mut spec = quorate_core::internal::logical_spec(&sent.spec);
    spec.canonicalize();
    (&stored.spec.processes, &stored.spec.connections, stored.options.encode())
        == (&spec.processes, &spec.connections, sent.options.encode())
}

/// Submits a program's built-in definition unless it was submitted before: a worker that restarts
/// with old code must not undo a later change. Returns `None` if the submission was skipped, which
/// leaves the network unchanged.
///
/// # Errors
/// Fails if the cluster is unavailable or rejects the definition.
pub async fn submit_once(
    client: &Client,
    name: &Name,
    definition: &NetworkDefinition,
    rollback: bool,
) -> Result<Option<Response<AppliedDefinition>>, Error> {
    let mut spec = definition.spec.clone();
    spec.canonicalize();
    let key = format!(
        "{}applied/{:016x}",
        deploy_prefix(name),
        digest(&(spec, definition.options.encode()))
    );
    if !rollback
        && client.get(&key).await?.value.is_some()
        && client.count(quorate_core::Key::network(name)).await?.value > 0
    {
        return Ok(None);
    }
    let applied = submit(client, name, definition, false).await?;
    // Not fatal: running the worker may be what frees a full quota.
    if let Err(error) = client.put(key, "").await {
        log::warn!(%error, "cannot record the definition: a restart will apply it again");
    }
    Ok(Some(applied))
}

/// Returns whether the network has no pending change and applying `definition` would change it.
pub async fn is_outdated(client: &Client, name: &Name, definition: &NetworkDefinition) -> bool {
    let planned = client.plan_definition(name, definition.clone(), Vec::new()).await;
    planned.is_ok_and(|it| {
        it.value.options_changed || it.value.plan.outcome != ApplyOutcome::Unchanged
    }) && !status(client, name).await.is_ok_and(|it| it.is_some_and(|it| it.pending_revision > 0))
}
