//! Checks whether a caller may send, so that its messages fail with the reason instead of waiting
//! forever.
//!
//! The check is advisory: the receiving worker enforces access.

use std::time::{Duration, SystemTime};

use quorate_client::{
    Client, Error,
    dataflow::senders,
    internal::{Successor, is_denial},
};
use quorate_core::Name;
use tokio::{sync::watch, time::sleep};

use crate::{host::LinkHealth, link::CHECK_TIMEOUT, message::Cause};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Fails unless the client may send to `network`.
pub(super) async fn authorize(
    client: &Client,
    network: &Name,
    timeout: Duration,
) -> Result<(), Error> {
    senders::authorize(client, network).timeout(timeout).await.map(drop)
}

/// Publishes the reason for as long as the caller is denied, and logs a link that keeps failing. A
/// cluster outage leaves the last verdict in place.
pub(super) async fn monitor(
    client: Client,
    network: Name,
    links: LinkHealth,
    denial: watch::Sender<Option<Cause>>,
) {
    let (mut by_cluster, mut logged) = (None, None);
    loop {
        sleep(CHECK_EVERY).await;
        if client.security().is_secured() {
            match authorize(&client, &network, CHECK_TIMEOUT).await {
                Ok(()) => by_cluster = None,
                Err(error) if is_denial(&error) => by_cluster = Some(error.message().to_owned()),
                Err(_) => {}
            }
        }
        let now = restored(&client)
            .or_else(|| expiry(&client))
            .or_else(|| by_cluster.clone())
            .or_else(|| links.denied());
        let now = now.map(Cause::from);
        denial.send_if_modified(|known| std::mem::replace(known, now.clone()) != now);
        let failing = links.failing().pop_first().filter(|_| now.is_none());
        if let Some((peer, why)) = failing.as_ref().filter(|_| failing != logged) {
            tracing::warn!(%network, worker = %peer.worker, why, "messages are waiting: the link keeps failing");
        }
        logged = failing;
    }
}

/// Returns a denial if the cluster was restored, since its workers reject callers of the former
/// cluster.
fn restored(client: &Client) -> Option<String> {
    Successor::seen_by(client).map(|_| "the cluster was restored: restart this client".to_owned())
}

/// Returns a denial if the client certificate has expired. The failing TLS handshake would
/// otherwise look like an outage.
fn expiry(client: &Client) -> Option<String> {
    let credentials = client.security().certificates()?.now();
    let has_expired = credentials.chain().iter().any(|it| it.valid_until <= SystemTime::now());
    has_expired.then(|| "the client certificate has expired".to_owned())
}
