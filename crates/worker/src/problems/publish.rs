//! Problems in the store: `networks/NETWORK/problems/KIND/PROCESS/WORKER` holds the cause as text.
//! Observations have the same layout below `status/`.
//!
//! The entries are bound to the worker's session, so none outlives the worker that reported it.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::{Client, Error};
use quorate_core::Name;
use quorate_core::internal::network_key;
use tokio::time::sleep;

use super::{ProblemKind, Problems};
use crate::{flow::PeerId, source::Lag, store::read_prefix};

const INTERVAL: Duration = Duration::from_secs(1);

/// A problem that a worker currently reports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReportedProblem {
    /// The affected process.
    pub process: String,
    /// The cause, as human-readable text.
    pub cause: String,
    /// Whether the problem blocks messages.
    pub is_blocking: bool,
}

/// Reads the current problems of a network.
///
/// # Errors
/// Fails if the cluster is unreachable or denies the read.
pub async fn reported_problems(
    client: &Client,
    network: &Name,
) -> Result<Vec<ReportedProblem>, Error> {
    let found = read_prefix(client, &network_key(&network, "problems/")).await?;
    let problems = found.entries.iter().filter_map(|entry| {
        let text = |bytes| String::from_utf8_lossy(bytes).replace(char::is_control, " ");
        let suffix = text(&entry.suffix);
        let mut parts = suffix.split('/');
        let (kind, process) = (parts.next()?, parts.next()?.to_owned());
        let is_blocking = [ProblemKind::Stuck.name(), ProblemKind::Link.name()].contains(&kind);
        Some(ReportedProblem { process, cause: text(&entry.value), is_blocking })
    });
    Ok(problems.collect())
}

/// Reads the lag of a network's sources, by process.
///
/// # Errors
/// Fails if the cluster is unreachable or denies the read.
pub async fn reported_lag(client: &Client, network: &Name) -> Result<BTreeMap<String, Lag>, Error> {
    let found = read_prefix(client, &network_key(&network, "status/lag/")).await?;
    let all = found.entries.iter().filter_map(|entry| {
        let process = str::from_utf8(&entry.suffix).ok()?.split('/').next()?;
        Some((process.to_owned(), Lag::parse(&entry.value)?))
    });
    Ok(all.collect())
}

/// Reconciles the store's entries with the current problems. Never returns.
pub(crate) async fn publish(problems: Problems, client: Client, own: PeerId) {
    // None: the outcome of the last write is unknown.
    let mut published: BTreeMap<String, Option<String>> = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let mut ended = std::mem::take(&mut published);
        for (prefix, text) in problems.entries() {
            let key = prefix + own.worker.as_str();
            let is_stored = ended.remove(&key).flatten().as_ref() == Some(&text) || {
                let written = client.put(key.clone(), text.clone()).bound_to(own.session).await;
                written
                    .inspect_err(|error| tracing::warn!(%error, key, "cannot report a problem"))
                    .is_ok()
            };
            published.insert(key, is_stored.then_some(text));
        }
        for key in ended.into_keys() {
            if client.delete(key.clone()).await.is_err_and(|error| !crate::store::is_denied(&error))
            {
                published.insert(key, None);
            }
        }
    }
}
