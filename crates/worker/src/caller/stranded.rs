//! Announces to the cluster that a caller has messages in flight to a process that has lost its
//! worker. Only release 0.5 and earlier need this: their workers do not record callers (`host::callers`), and their leaders
//! do not read such records.
//!
//! The messages may have changed saved state, and only the caller can redeliver them. While the key
//! `networks/NETWORK/status/caller/PROCESS/RUN` exists, the leader does not end a drain, and a new owner accepts callers.
//! The caller keeps the key until it has reached the new owner.

use std::time::Duration;

use quorate_client::{Client, Error, SessionOptions};
use quorate_core::internal::{logical_id, network_key, timing::PATIENCE_MS};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::{
    flow::{ProcessName, RunId},
    store::read_prefix,
};

pub(super) const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long a caller has to reach a new owner. It may reach the cluster but not that worker, and must not block deployments.
pub(super) const RECONNECT_MAX: Duration = Duration::from_millis(PATIENCE_MS);
/// How long callers have to redeliver: from a process's start, or from when the last announced one has reached it.
const REDELIVERY_MAX: Duration = Duration::from_secs(2);

/// Keeps the key in the store until this is dropped.
pub(super) async fn announce(client: Client, to: ProcessName, run: RunId) {
    let key = format!("{}{:016x}", prefix(&to), run.0);
    loop {
        if let Err(error) = hold(&client, &key).await {
            tracing::debug!(%error, "cannot announce unfinished messages");
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Waits until callers have redelivered what the last run of a process left unfinished.
pub(crate) async fn redelivered(client: &Client, to: &ProcessName, started_at: Instant) {
    let limit = started_at + RECONNECT_MAX;
    if Instant::now() >= limit {
        return;
    }

    let mut since = started_at;
    let arrived = async {
        while !read_prefix(client, &prefix(to)).await.is_ok_and(|it| it.entries.is_empty()) {
            sleep(RETRY_AFTER).await;
            since = Instant::now();
        }
    };
    if timeout_at(limit, arrived).await.is_err() {
        let ProcessName { network, process } = to;
        tracing::warn!(%network, %process, "draining without the callers that have not reconnected");
    }
    sleep_until(since + REDELIVERY_MAX).await;
}

fn prefix(to: &ProcessName) -> String {
    network_key(&to.network, format_args!("status/caller/{}/", logical_id(&to.process)))
}

async fn hold(client: &Client, key: &str) -> Result<(), Error> {
    let session = client.open_session(SessionOptions::default()).await?;
    client.put(key, "").bound_to(session.id()).await?;
    session.lost().await;
    Ok(())
}
