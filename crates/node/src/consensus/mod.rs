//! Consensus: openraft, and the ways in and out of it.
//!
//! Owns proposing, forwarding, read indexes, peer messages and the knowledge of who leads.
//! Invariant: nothing outside this folder, `node` and `storage` sees a type of openraft.

pub(crate) mod acknowledgements;
mod append_guard;
pub(crate) mod clock_keeper;
pub(crate) mod compaction;
pub(crate) mod confirmed;
pub(crate) mod contact;
mod failures;
pub(crate) mod forward;
pub(crate) mod heartbeat;
pub(crate) mod heartbeat_ack;
mod install;
mod lanes;
pub(crate) mod membership;
pub(crate) mod network;
mod pace;
pub(crate) mod peer;
pub(crate) mod proposer;
mod raft_config;
pub(crate) mod reachability;
pub(crate) mod readmission;
pub(crate) mod reads;
pub(crate) mod removal;
pub(crate) mod step_down;
pub(crate) mod succession;
pub(crate) mod takeover;
pub(crate) mod ticker;
pub(crate) mod transfer;
mod wire;

pub(crate) use failures::watch_failures;
pub(crate) use raft_config::raft_config;

use openraft::{metrics::RaftServerMetrics, type_config::alias::WatchReceiverOf};
use quorate_core::{MemberId, Term};
use quorate_storage::{StateMachine, TypeConfig};

/// The openraft handle, instantiated with our types.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Returns the term in which this coordinator leads, according to openraft's metrics.
pub(crate) fn leading_term(raft: &Raft) -> Option<Term> {
    use openraft::async_runtime::watch::WatchReceiver;

    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.state.is_leader().then_some(Term(metrics.current_term))
}

/// Waits until every entry now in this leader's log is durable locally, or its vote has changed.
///
/// Followers can commit without it. A leader that did not wait for its disk after large entries would fill the log's
/// queue, which blocks openraft and its heartbeats.
pub(crate) async fn own_log_durable(raft: &Raft) {
    use openraft::async_runtime::watch::WatchReceiver;

    let metrics = raft.metrics();
    let (vote, last) = {
        let metrics = metrics.borrow_watched();
        (metrics.state.is_leader().then_some(metrics.vote), metrics.last_log_index)
    };
    let mut progress = raft.watch_log_progress();
    let durable = progress.wait_until(|flushed| {
        flushed.as_ref().is_none_or(|flushed| {
            Some(flushed.vote) != vote || flushed.last_log_id.map(|id| id.index) >= last
        })
    });
    // An error means that consensus has ended.
    drop(durable.await);
}

/// Notifies of changes of role, vote, leader and membership.
pub(crate) struct RoleChanges {
    raft: Raft,
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    /// Whether a change was seen but not yet reported.
    is_pending: bool,
}

impl RoleChanges {
    pub(crate) fn new(raft: &Raft) -> Self {
        Self { raft: raft.clone(), server: raft.server_metrics(), is_pending: true }
    }

    /// Waits for the next change, and until all of openraft's metrics show it, since they are
    /// published one after another. The first call reports the current state. Returns false if
    /// consensus has stopped. Cancel safe.
    pub(crate) async fn next(&mut self) -> bool {
        use openraft::async_runtime::watch::WatchReceiver;

        if !self.is_pending && self.server.changed().await.is_err() {
            return false;
        }
        self.is_pending = true;
        let mut metrics = self.raft.metrics();
        loop {
            {
                let (all, server) = (metrics.borrow_and_update(), self.server.borrow_and_update());
                let is_same = (all.state, all.vote) == (server.state, server.vote);
                if is_same && all.membership_config == server.membership_config {
                    self.is_pending = false;
                    return true;
                }
            }
            if metrics.changed().await.is_err() {
                return false;
            }
        }
    }
}

/// Returns the leader known to openraft, and its peer address.
pub(crate) fn leader_of(raft: &Raft) -> Option<(MemberId, String)> {
    use openraft::async_runtime::watch::WatchReceiver;

    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let address = metrics.membership_config.membership().get_node(&leader)?;
    Some((MemberId(leader), address.peer.clone()))
}
