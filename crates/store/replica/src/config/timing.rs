//! Timeouts between members. All are derived from the heartbeat interval and the two election
//! timeouts. Their ratios are validated when the configuration is read, so this order also holds on
//! a slow network:
//!
//! heartbeat interval < heartbeat response < leader silence < lost contact < dead connection
//!
//! `raft.silence_ms_max` shortens only the leader silence timeout, possibly to less than the
//! response timeout. In the second half of that timeout a follower probes the leader, which takes two round
//! trips.
//!
//! Connection timeouts are in [`transport::grpc::Timing`](crate::transport::grpc::Timing).

use std::time::Duration;

use super::section::Raft;

impl Raft {
    /// Returns the interval between the leader's heartbeats.
    #[must_use]
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    /// Returns the longest election timeout.
    #[must_use]
    pub fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// Returns the timeout for a heartbeat response in milliseconds, the longest that openraft
    /// allows. A second heartbeat would not be faster, since it shares the connection.
    pub(crate) fn answer_ms_max(&self) -> u64 {
        self.election_ms_min.saturating_sub(1)
    }

    /// Returns how long followers wait for the leader before they request votes.
    pub(crate) fn silence_max(&self) -> Duration {
        Duration::from_millis(self.silence_ms_max.unwrap_or(self.election_ms_min))
    }

    /// Returns how long a leader may go without hearing from a quorum, or a follower from its
    /// leader, before it treats its own state as stale. Long enough for an election.
    pub(crate) fn contact_max(&self) -> Duration {
        self.election_max()
    }

    /// Returns the timeout for an RPC to another member, including log replication. A slower member
    /// counts as out of contact.
    pub(crate) fn call_max(&self) -> Duration {
        self.contact_max()
    }

    /// Returns how long a disk or a follower may make no progress before it counts as stalled. The other deadlines for
    /// stalls are parts of this one.
    pub(crate) fn stall_max(&self) -> Duration {
        4 * self.election_max()
    }

    /// Returns how long storing an entry may take before it counts as late, on a follower or on the leader's own disk.
    pub(crate) fn append_max(&self) -> Duration {
        self.stall_max() / 2
    }

    /// Returns how long appends must keep failing before replication counts as stalled. It is less than
    /// [`Self::append_max`], so two timeouts in a row suffice.
    pub(crate) fn failing_max(&self) -> Duration {
        self.append_max() * 3 / 4
    }

    /// Returns how long a call that needs a leader waits for one to be elected.
    pub(crate) fn leader_wait_max(&self) -> Duration {
        self.election_max()
    }
}
