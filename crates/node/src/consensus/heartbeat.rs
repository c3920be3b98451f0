//! Sends heartbeats more often than each may take.
//!
//! openraft gives a heartbeat up when the next one is due, so that a link slower than that would lose its
//! leader. Its own interval is therefore how long an answer may take, and this one sets the pace.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{Raft, RoleChanges, confirmed::Confirmed, ticker::Ticker};

/// Sends a heartbeat on every tick while this coordinator leads, with what the members have confirmed. Until `stop`.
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
