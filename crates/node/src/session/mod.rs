//! Sessions: whose holders show that they are alive, and the end of those whose holders do not.
//!
//! ```text
//! streams of clients --> keep_alives: one batch at a time --> leading: keeper
//!                                   |                       |  heard (deadlines), a quorum confirms
//!                                   +--> following:         |  due: ExpireSession --> proposer, never forwarded
//!                                        the leader's keeper
//! ```
//!
//! Keep-alives are not logged: only the leader knows when it heard a session, and forgets it when
//! it leads no more. What makes that safe:
//!
//! - An answer comes only after a quorum confirmed the leader in a round begun after the
//!   receipt. A later leader was therefore elected after the receipt, and starts all times afresh.
//! - An answer comes only from a leader that has applied the first entry of its term. What earlier
//!   leaders may have logged about the session was applied by then. It waits for no later entry: this
//!   leader knows its own expiries, and a session that is closed ends when the close is applied here,
//!   before that is acknowledged. A session that is too new for the applied state is undecided.
//! - An expiry is proposed later than the holder could still count on any answer, and from then on
//!   the session's keep-alives wait for what comes of it, and hold up nobody else's. Marking it and
//!   taking a keep-alive exclude each other. Once a proposal may be in the log, only the log says
//!   what came of it.
//! - An expiry that was proposed in one term and logged in another is rejected by `core`.
//! - A session that is evicted or has lost access is reported as ended, and is not renewed. Its deadline stays,
//!   so it outlasts every lease that was acknowledged.
//!
//! Must not know what a session holds.

mod deadlines;
mod expiry;
mod keep_alives;
mod keeper;
mod pause;
#[cfg(feature = "etcd")]
mod remaining;
mod revocations;

use std::{sync::Arc, time::Duration};

use quorate_core::{ClusterId, SessionId};
use quorate_proto::v1;
use quorate_storage::Published;
use tokio_util::sync::CancellationToken;

use crate::{
    consensus::{Raft, contact::Contact, proposer::Proposer, reads::Reads},
    outcome::Unanswered,
    tasks::Tasks,
    transport::Transport,
};
use keep_alives::KeepAlives;
pub(crate) use keeper::Keeper;

/// What sessions work with.
pub(crate) struct Parts {
    pub(crate) raft: Raft,
    pub(crate) cluster: ClusterId,
    pub(crate) published: Arc<Published>,
    pub(crate) proposer: Proposer,
    pub(crate) reads: Reads,
    pub(crate) contact: Contact,
    pub(crate) transport: Arc<dyn Transport>,
    /// How long a keep-alive waits for a leader, and there for its answer.
    pub(crate) wait_max: Duration,
    pub(crate) tasks: Tasks,
    pub(crate) stop: CancellationToken,
}

/// What became of sessions whose keep-alives a leader took: all but these are alive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeepAliveOutcome {
    /// They have ended, or are no longer renewed.
    ended: Vec<SessionId>,
    /// Their expiry is under way, or their opening may not be applied yet.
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

/// Sessions, as this coordinator sees to them. A clone is another handle.
#[derive(Clone)]
pub(crate) struct Sessions {
    #[cfg(feature = "etcd")]
    pub(crate) remaining: Arc<remaining::Remaining>,
    keeper: Keeper,
    keep_alives: KeepAlives,
}

impl Sessions {
    /// Starts to gather keep-alives and, while leading, to look for sessions whose time is over.
    pub(crate) fn start(parts: Parts) -> Self {
        let parts = Arc::new(parts);
        let keeper = Keeper::start(parts.clone());
        let keep_alives = KeepAlives::start(parts.clone(), keeper.clone());
        Self {
            #[cfg(feature = "etcd")]
            remaining: Arc::new(remaining::Remaining::new(parts, keeper.clone())),
            keeper,
            keep_alives,
        }
    }

    /// The leader's part.
    pub(crate) fn keeper(&self) -> &Keeper {
        &self.keeper
    }

    /// Tells whoever leads. Gives those of the sessions that have ended; all others are alive.
    pub(crate) async fn keep_alive(
        &self,
        sessions: Vec<SessionId>,
    ) -> Result<Vec<SessionId>, Unanswered> {
        self.keep_alives.keep_alive(sessions).await
    }
}
