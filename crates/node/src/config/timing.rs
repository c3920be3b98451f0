//! How long members wait for each other: one rule for each kind of waiting. All follow from the
//! heartbeat and the two election timeouts, whose proportions are checked when the configuration is
//! read, so that they keep this order on a slow network too:
//!
//! heartbeat < its answer < silence of a leader < lost contact < dead connection
//!
//! `raft.silence_ms_max` shortens the silence alone, also to less than an answer may take. In its second half a
//! follower asks the leader over a new connection, which takes up to four round trips.
//!
//! Connections have theirs in [`transport::grpc::Timing`](crate::transport::grpc::Timing).

use std::time::Duration;

use super::section::Raft;

impl Raft {
    /// How often a leader tells that it leads.
    #[must_use]
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    /// The longest election timeout.
    #[must_use]
    pub fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// For the response to a heartbeat, milliseconds: the longest that openraft allows. A second heartbeat would
    /// not be faster, since it shares the connection.
    pub(crate) fn answer_ms_max(&self) -> u64 {
        self.election_ms_min.saturating_sub(1)
    }

    /// For a leader to say something, before its followers ask others for votes: unless `raft.silence_ms_max` is set.
    pub(crate) fn silence_max(&self) -> Duration {
        Duration::from_millis(self.election_ms_min)
    }

    /// For a quorum to answer its leader, or a leader its followers, before a coordinator stops to
    /// believe what it knows. An election fits in.
    pub(crate) fn contact_max(&self) -> Duration {
        self.election_max()
    }

    /// For another member to answer a question, or a leader's log entries. Whoever takes longer is out
    /// of contact.
    pub(crate) fn call_max(&self) -> Duration {
        self.contact_max()
    }

    /// For a follower's disk to make progress, before that follower stops acknowledging heartbeats.
    pub(crate) fn stall_max(&self) -> Duration {
        4 * self.election_max()
    }

    /// For somebody to lead, when a call needs a leader and there is none.
    pub(crate) fn leader_wait_max(&self) -> Duration {
        self.election_max()
    }
}
