//! Announces to the cluster that a caller has messages in flight to a process that has lost its
//! worker.
//!
//! They may have changed saved state, and only the caller can redeliver them. A deployment waits while the key
//! `networks/NETWORK/status/caller/PROCESS/RUN` exists and the process runs nowhere.

use std::time::Duration;

use quorate_client::{Client, Error, SessionOptions};
use quorate_core::internal::network_key;
use tokio::time::sleep;

use crate::flow::{ProcessName, RunId};

const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Keeps the key in the store until this is dropped.
pub(super) async fn announce(client: Client, to: ProcessName, run: RunId) {
    let key = network_key(&to.network, format_args!("status/caller/{}/{:016x}", to.process, run.0));
    loop {
        if let Err(error) = hold(&client, &key).await {
            tracing::debug!(%error, "cannot announce unfinished messages");
        }
        sleep(RETRY_AFTER).await;
    }
}

async fn hold(client: &Client, key: &str) -> Result<(), Error> {
    let session = client.open_session(SessionOptions::default()).await?;
    client.put(key, "").bound_to(session.id()).await?;
    session.lost().await;
    Ok(())
}
