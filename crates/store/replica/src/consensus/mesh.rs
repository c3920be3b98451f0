//! Keeps this member connected to those that it may need after the next election.
//!
//! A failover then needs no name server, no handshake and no new connection through a firewall. Voters keep every lane
//! open to each other, except that of checkpoints. A voter and a learner keep only the control lane, since a cluster
//! can have many learners: that shows the other's address.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::MemberId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::membership::Members;
use crate::transport::{Lane, PeerError};
use quorate_platform::log;

/// The interval at which broken connections are reopened, if no call does it sooner.
const INTERVAL: Duration = Duration::from_secs(5);
/// A member that could not be dialed for this long is logged.
const LOG_AFTER: Duration = Duration::from_secs(10);

/// Since when each member could not be dialed, and whether that was logged.
type Failing = BTreeMap<MemberId, (Instant, bool)>;

/// Runs until `stop`.
pub(crate) async fn keep(members: Members, stop: CancellationToken) {
    let keeping = async {
        let (mut roles, mut failing) = (members.raft.roles(), Failing::new());
        loop {
            tokio::select! {
                biased;
                is_running = roles.next() => if !is_running { return },
                () = members.ticker.every(INTERVAL) => {}
            }
            // An election needs only the control lane, and other handshakes would compete with it.
            if !members.contact.regained().await {
                return;
            }
            failing = report(connect_all(&members).await, &failing);
        }
    };
    stop.run_until_cancelled(keeping).await;
}

async fn connect_all(members: &Members) -> Vec<(MemberId, Result<(), PeerError>)> {
    let stored = members.raft.server_metrics().borrow_watched().membership_config.clone();
    let votes = |id: u64| stored.voter_ids().any(|voter| voter == id);
    let me = members.me.get();
    let connecting = stored.nodes().filter(|(id, _)| **id != me).map(|(id, address)| {
        let lanes: &[Lane] = match (votes(me), votes(*id)) {
            (true, true) => &[Lane::Control, Lane::Append, Lane::Forward],
            (false, false) => &[],
            _ => &[Lane::Control],
        };
        async move { (MemberId(*id), connect(members, MemberId(*id), &address.peer, lanes).await) }
    });
    join_all(connecting).await
}

async fn connect(
    members: &Members,
    id: MemberId,
    address: &str,
    lanes: &[Lane],
) -> Result<(), PeerError> {
    for lane in lanes {
        members.transport.peer(id, address, *lane).connect().await?;
    }
    Ok(())
}

/// Logs the beginning and the end of each lasting failure.
fn report(results: Vec<(MemberId, Result<(), PeerError>)>, before: &Failing) -> Failing {
    let mut failing = Failing::new();
    for (member, result) in results {
        let (since, was_logged) = before.get(&member).copied().unwrap_or((Instant::now(), false));
        match result {
            Ok(()) if was_logged => log::info!(%member, "connected to a member again"),
            Ok(()) => {}
            Err(error) => {
                let is_lasting = since.elapsed() >= LOG_AFTER;
                if is_lasting && !was_logged {
                    log::warn!(%member, cause = error.message, "cannot connect to a member");
                }
                failing.insert(member, (since, is_lasting));
            }
        }
    }
    failing
}
