//! What a caller is told: how fresh a read is, what came of a write, and why there is no answer.
//!
//! Values only, which everything above may use. Public as part of [`crate::coordinator`].

use std::time::Duration;

use quorate_core::{Level, LogIndex, MemberId, Outcome, Revision, Term, level::too_low};

/// How fresh an answer must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Everything acknowledged before the request began is seen.
    Linearizable,
    /// Never from before this revision.
    AtLeast(Revision),
    /// What this coordinator has now.
    Local,
}

/// A command that was committed and applied (perhaps to a rejection).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The term of its log entry.
    pub term: Term,
    /// The index of its log entry.
    pub index: LogIndex,
    /// What came of it.
    pub outcome: Outcome,
}

/// Whether a failed write was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It never will be.
    NotApplied,
    /// It may have been, or may yet be.
    Unknown,
}

/// A read or write that has no answer. Nothing deterministic: those are rejections.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unanswered {
    /// No quorum, no leader, or contact with it was lost. gRPC `UNAVAILABLE`, reason `NO_QUORUM`.
    #[error("{message}")]
    Unavailable {
        /// Whether a write was applied.
        fate: Fate,
        /// The leader, when one is known.
        leader: Option<MemberId>,
        /// What happened.
        message: String,
    },
    /// A queue for writes is full. gRPC `RESOURCE_EXHAUSTED`, reason `OVERLOADED`.
    #[error("{}", overloaded(*limit))]
    Overloaded {
        /// The queue's length. 0: it is full by cost, or it is the leader's.
        limit: usize,
        /// When to try again.
        retry_after: Duration,
    },
    /// The command is too large for a log entry. gRPC `INVALID_ARGUMENT`, reason `LIMIT_EXCEEDED`.
    #[error("the request takes {bytes} bytes in the log; the maximum is {max}")]
    TooLarge {
        /// What it takes.
        bytes: usize,
        /// What is allowed.
        max: usize,
    },
    /// Some member of the cluster may not know the command. gRPC `FAILED_PRECONDITION`, reason
    /// `LEVEL_TOO_LOW`.
    #[error("{}", too_low(*needed, *in_force))]
    LevelTooLow {
        /// The level that it needs.
        needed: Level,
        /// The level that the cluster is at.
        in_force: Level,
    },
    /// `AtLeast` asked for a revision that did not come in time. gRPC `DEADLINE_EXCEEDED`,
    /// reason `FUTURE_REVISION`.
    #[error("revision {wanted} was not reached in time; this coordinator is at revision {current}")]
    NotReached {
        /// What was asked for.
        wanted: Revision,
        /// What there is.
        current: Revision,
    },
    /// This coordinator is stopping or has failed. gRPC `UNAVAILABLE`, reason `NO_QUORUM`.
    #[error("this coordinator is shutting down")]
    Stopped {
        /// Whether a write was applied.
        fate: Fate,
    },
}

impl Unanswered {
    /// Whether a write was applied.
    #[must_use]
    pub fn fate(&self) -> Fate {
        match self {
            Self::Unavailable { fate, .. } | Self::Stopped { fate } => *fate,
            Self::Overloaded { .. }
            | Self::TooLarge { .. }
            | Self::LevelTooLow { .. }
            | Self::NotReached { .. } => Fate::NotApplied,
        }
    }

    /// Whether the same call may well succeed a moment later, and surely was not applied.
    pub(crate) fn is_worth_another_try(&self) -> bool {
        matches!(self, Self::Unavailable { fate: Fate::NotApplied, .. })
    }
}

fn overloaded(limit: usize) -> String {
    match limit {
        0 => "too many writes, or too expensive ones, are waiting: try again".to_owned(),
        _ => format!("too many writes are waiting: limits.proposals_max = {limit}"),
    }
}

/// What a coordinator does in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Leads.
    Leader,
    /// Votes and follows.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Follows without a vote.
    Learner,
}

/// What a coordinator knows of itself now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader it knows of.
    pub leader: Option<MemberId>,
    /// The last entry in its log.
    pub last_log_index: LogIndex,
    /// The last entry covered by its newest checkpoint; 0: none.
    pub checkpoint_index: LogIndex,
    /// The last entry that it knows to be committed.
    pub committed_index: LogIndex,
    /// Commands that wait to be proposed here.
    pub proposals_waiting: usize,
}
