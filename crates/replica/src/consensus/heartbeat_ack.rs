//! Acknowledges the leader's heartbeats without waiting for the disk.
//!
//! openraft responds to a heartbeat only after every entry before it is durable, so bulk replication would make a
//! healthy follower miss heartbeats. An acknowledgement claims no entry, only that this member has not voted in a later
//! term. The log's vote shows that: it changes before a new vote leaves this member. openraft still gets each heartbeat,
//! for its commit index and its lease.
//!
//! Invariant: a member whose consensus has failed, or has been stalled for too long, acknowledges nothing here.

use std::{sync::Arc, time::Duration};

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use quorate_storage::{Storage, TypeConfig};
use tokio::time::Instant;

use super::{Raft, confirmed::covers};
use crate::tasks::Tasks;

/// The follower's fast path, which acknowledges heartbeats before openraft processes them.
pub(crate) struct HeartbeatAck {
    raft: Raft,
    storage: Storage,
    tasks: Tasks,
    stall_max: Duration,
    backlog: Arc<Mutex<Backlog>>,
}

/// The acknowledged heartbeats that openraft has not responded to.
struct Backlog {
    count: usize,
    /// When the backlog last shrank or was empty.
    progress_at: Instant,
    has_failed: bool,
}

impl HeartbeatAck {
    /// `stall_max`: how long openraft may go without responding to any heartbeat before it counts
    /// as stalled.
    pub(crate) fn new(raft: Raft, storage: Storage, tasks: Tasks, stall_max: Duration) -> Self {
        let backlog = Backlog { count: 0, progress_at: Instant::now(), has_failed: false };
        Self { raft, storage, tasks, stall_max, backlog: Arc::new(Mutex::new(backlog)) }
    }

    /// Whether this is a plain heartbeat of the leader that this member follows. If not, only openraft can respond.
    pub(super) fn accepts(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let holds = |entry| self.storage.last_entry().is_some_and(|last| covers(last, entry));
        request.entries.is_empty()
            && self.storage.vote() == Some(request.vote)
            && request.prev_log_id.is_none_or(holds)
            && !self.is_stalled()
    }

    /// Passes an acknowledged heartbeat to openraft.
    pub(super) fn pass_on(&self, request: AppendEntriesRequest<TypeConfig>) {
        let (raft, shared) = (self.raft.clone(), self.backlog.clone());
        let mut backlog = self.backlog.lock();
        if backlog.count == 0 {
            backlog.progress_at = Instant::now();
        }
        backlog.count += 1;
        drop(backlog);
        self.tasks.spawn(async move {
            let response = raft.append_entries(request).await;
            let mut backlog = shared.lock();
            backlog.count -= 1;
            backlog.progress_at = Instant::now();
            backlog.has_failed |= response.is_err();
        });
    }

    fn is_stalled(&self) -> bool {
        let backlog = self.backlog.lock();
        backlog.has_failed || (backlog.count > 0 && backlog.progress_at.elapsed() > self.stall_max)
    }
}
