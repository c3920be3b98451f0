//! Sends the leader's heartbeats on the common tick.
//!
//! openraft's own timer would add a wakeup to each interval, and reports every response that takes longer than an
//! interval as a failure. So that timer is off, and openraft's interval serves only as the response timeout.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{Raft, confirmed::Confirmed, ticker::Ticker};

/// Sends a heartbeat on every tick while this coordinator leads, until `stop`. Heartbeats carry the
/// positions that the members have acknowledged.
pub(crate) async fn keep(
    raft: Raft,
    confirmed: Arc<Confirmed>,
    ticker: Ticker,
    stop: CancellationToken,
) {
    let mut roles = raft.roles();
    let beating = async {
        while roles.next().await {
            while raft.is_leader() {
                confirmed.learn(&raft);
                confirmed.release_entries(&raft);
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
                ticker.tick().await;
            }
        }
    };
    stop.run_until_cancelled(beating).await;
}
