//! Sessions (leases): renews them on keep-alives, and expires those whose keep-alives stop.
//!
//! ```text
//! streams of clients --> keep_alives: one batch at a time --> leading: keeper
//!                                   |                       |  heard (deadlines), a quorum confirms
//!                                   +--> following:         |  due: ExpireSession --> proposer, never forwarded
//!                                        the leader's keeper
//! ```
//!
//! Keep-alives are not logged: only the leader knows when a session was last renewed, and it
//! forgets that when it loses leadership. This is safe because:
//!
//! - A keep-alive is acknowledged only after a quorum has confirmed the leader in a round that
//!   began after its receipt. Any later leader is therefore elected after the receipt, and restarts
//!   all timers.
//! - Only a leader that has applied the first entry of its term responds, so everything that
//!   earlier leaders logged about the session is applied. It waits for no later entry: this leader
//!   knows its own expiries, and a closed session ends when the close is applied here, before the
//!   close is acknowledged. A session that is too new for the applied state is undecided.
//! - An expiry is proposed only after every lease acknowledged to the holder has run out. From then
//!   on the session's keep-alives wait for its outcome, without delaying those of other sessions.
//!   Marking an expiry and accepting a keep-alive are mutually exclusive. Once a proposal may be in
//!   the log, only the log decides its outcome.
//! - An expiry that was proposed in one term and logged in another is rejected by `core`.
//! - A session that is evicted or has lost access is reported as ended, and is not renewed. Its deadline stays,
//!   so it outlasts every lease that was acknowledged.
//! - No session is renewed while the cluster has yet to switch from a rival, which evicts them all.
//!
//! This module must not know what a session holds.

mod deadlines;
mod expiry;
mod keep_alives;
mod keeper;
mod pause;
mod remaining;
mod revocations;

use std::{sync::Arc, time::Duration};

use quorate_core::{ClusterId, SessionId};
use quorate_proto::v1;
use quorate_storage::Published;
use tokio_util::sync::CancellationToken;

use crate::{
    consensus::{
        Raft, contact::Contact, membership::rivals::Rivals, proposer::Proposer, reads::Reads,
    },
    outcome::Unanswered,
    tasks::Tasks,
    transport::Transport,
};
use keep_alives::KeepAlives;
pub(crate) use keeper::Keeper;
pub use keeper::Overdue;

/// The dependencies of the session tasks.
pub(crate) struct Parts {
    pub(crate) raft: Raft,
    pub(crate) cluster: ClusterId,
    pub(crate) published: Arc<Published>,
    pub(crate) proposer: Proposer,
    pub(crate) reads: Reads,
    pub(crate) contact: Contact,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) rivals: Arc<Rivals>,
    /// How long a keep-alive waits for a leader, and on the leader for its response.
    pub(crate) wait_max: Duration,
    pub(crate) tasks: Tasks,
    pub(crate) stop: CancellationToken,
}

/// The leader's response to a batch of keep-alives. Sessions that are not listed are alive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeepAliveOutcome {
    /// Sessions that have ended, or are no longer renewed.
    ended: Vec<SessionId>,
    /// Sessions whose expiry is in flight, or whose opening may not be applied yet.
    undecided: Vec<SessionId>,
}

impl From<KeepAliveOutcome> for v1::KeptAlive {
    fn from(KeepAliveOutcome { ended, undecided }: KeepAliveOutcome) -> Self {
        let wire = |ids: Vec<SessionId>| ids.into_iter().map(Into::into).collect();
        Self { ended: wire(ended), undecided: wire(undecided) }
    }
}

impl From<v1::KeptAlive> for KeepAliveOutcome {
    fn from(v1::KeptAlive { ended, undecided }: v1::KeptAlive) -> Self {
        let read = |ids: Vec<v1::SessionId>| ids.into_iter().map(Into::into).collect();
        Self { ended: read(ended), undecided: read(undecided) }
    }
}

/// A cloneable handle to this coordinator's session tasks.
#[derive(Clone)]
pub(crate) struct Sessions {
    pub(crate) remaining: Arc<remaining::Remaining>,
    keeper: Keeper,
    keep_alives: KeepAlives,
}

impl Sessions {
    /// Spawns the tasks that batch keep-alives and, on the leader, expire sessions.
    pub(crate) fn start(parts: Parts) -> Self {
        let parts = Arc::new(parts);
        let keeper = Keeper::start(parts.clone());
        let keep_alives = KeepAlives::start(parts.clone(), keeper.clone());
        Self {
            remaining: Arc::new(remaining::Remaining::new(parts, keeper.clone())),
            keeper,
            keep_alives,
        }
    }

    /// Returns the leader-side component.
    pub(crate) fn keeper(&self) -> &Keeper {
        &self.keeper
    }

    /// Renews `sessions` on the leader, and returns those that have ended. All others are alive.
    pub(crate) async fn keep_alive(
        &self,
        sessions: Vec<SessionId>,
    ) -> Result<Vec<SessionId>, Unanswered> {
        self.keep_alives.keep_alive(sessions).await
    }
}
