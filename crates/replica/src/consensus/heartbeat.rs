//! Sends heartbeats at an interval shorter than their timeout.
//!
//! openraft abandons a heartbeat when the next one is due, so a follower on a link slower than the
//! interval would lose its leader. openraft's interval therefore serves only as the response
//! timeout, and this task sets the rate.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{Raft, RoleChanges, confirmed::Confirmed, ticker::Ticker};

/// Sends a heartbeat on every tick while this coordinator leads, until `stop`. Heartbeats carry the
/// positions that the members have acknowledged.
pub(crate) async fn keep(
    raft: Raft,
    confirmed: Arc<Confirmed>,
    ticker: Ticker,
    stop: CancellationToken,
) {
    let mut roles = RoleChanges::new(&raft);
    let beating = async {
        while roles.next().await {
            while raft.is_leader() {
                confirmed.learn(&raft);
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
                ticker.tick().await;
            }
        }
    };
    stop.run_until_cancelled(beating).await;
}
