//! Makes a member fail its readiness probe while replication has stalled, although heartbeats pass.
//!
//! Such a follower serves no linearizable read, and its subscribers get no changes, so its streams end and resume on
//! another member. A follower whose disk has stalled is not ready either.
//!
//! A leader stays ready while it can renew sessions, which needs no disk and no replication. If another member could do
//! better, it steps down (`step_down`). Otherwise no member could, and a load balancer without a ready member would cost
//! the clients their sessions.

use std::{sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    confirmed::Confirmed, deliveries::Deliveries, leading_term, membership::Members,
    stall::StallDetector,
};
use quorate_platform::log;

/// The readiness condition, as text that completes "waiting for".
pub(crate) const STALLED: &str = "replication, which has stalled: the leader's log has the cause";

/// The task that sets and clears [`STALLED`].
pub(crate) struct Readiness {
    pub(crate) members: Members,
    pub(crate) confirmed: Arc<Confirmed>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) disk: Arc<StallDetector>,
    /// What this member waits for. The conditions of a start and a stop take precedence.
    pub(crate) pending: watch::Sender<Option<&'static str>>,
    /// How long a member may receive nothing while later entries are committed.
    pub(crate) stall_max: Duration,
}

impl Readiness {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let checking = async {
            // This member's last committed entry, and since when it knows of a later one.
            let mut behind: Option<(u64, Instant)> = None;
            loop {
                let committed = self.members.raft.metrics().borrow_watched().local_committed;
                let position = committed.map_or(0, |last| last.index);
                behind.take_if(|(before, _)| *before != position);
                if self.confirmed.last_index() > Some(position)
                    && self.members.contact.has_contact()
                {
                    behind.get_or_insert((position, Instant::now()));
                } else {
                    behind = None;
                }

                let is_stuck = behind.is_some_and(|(_, since)| since.elapsed() >= self.stall_max);
                self.deliveries.set_starved(is_stuck);
                let is_stalled =
                    is_stuck || self.deliveries.stall().is_some() || self.disk.stall().is_some();
                self.report(is_stalled && !self.renews_sessions());

                let interval = self.stall_max / 2;
                if is_stalled || behind.is_some() || self.disk.fsync_wait() >= interval {
                    self.members.ticker.tick().await;
                } else {
                    self.members.ticker.every(interval).await;
                }
            }
        };
        stop.run_until_cancelled(checking).await;
    }

    /// A leader does once it has applied the first entry of its term.
    fn renews_sessions(&self) -> bool {
        leading_term(&self.members.raft) == Some(self.members.published.load().term)
    }

    fn report(&self, is_stalled: bool) {
        let condition = is_stalled.then_some(STALLED);
        let has_changed = self.pending.send_if_modified(|pending| {
            matches!(*pending, None | Some(STALLED))
                && std::mem::replace(pending, condition) != condition
        });
        match (has_changed, is_stalled) {
            (true, true) => match self.disk.stall() {
                Some(cause) => log::warn!("not ready: {cause}"),
                None => log::warn!("not ready; waiting for {STALLED}"),
            },
            (true, false) => log::info!("ready again after the stall"),
            (false, _) => {}
        }
    }
}
