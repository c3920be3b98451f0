//! The caller-facing types of reads and writes: read consistency, write results and errors.
//!
//! Plain values that all higher modules may use. Public as part of `quorate_replica::outcome`.

use std::time::Duration;

use quorate_core::{Level, LogIndex, MemberId, Outcome, Revision, Term, base::level::too_low};
use quorate_proto::{ErrorDetails, Reason, WriteOutcome};
use tonic::Code;

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Sees every write that was acknowledged before the read began.
    Linearizable,
    /// Sees at least this revision.
    AtLeast(Revision),
    /// Sees this coordinator's current state, which may be stale.
    Local,
}

/// A command that was committed and applied. Its outcome may still be a rejection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The term of its log entry.
    pub term: Term,
    /// The index of its log entry.
    pub index: LogIndex,
    /// The result of applying the command.
    pub outcome: Outcome,
}

/// The outcome of a failed write: definitely not applied, or indeterminate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The write was not applied and never will be.
    NotApplied,
    /// The write may have been applied, or may be applied later.
    Unknown,
}

/// The error of a read or write that got no result from the state machine. Deterministic failures
/// are rejections instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unanswered {
    /// There is no quorum or leader, or contact with it was lost. gRPC `UNAVAILABLE`, reason
    /// `NO_QUORUM`.
    #[error("{message}")]
    Unavailable {
        /// Whether a write may have been applied.
        fate: Fate,
        /// The leader, when one is known.
        leader: Option<MemberId>,
        /// A human-readable description.
        message: String,
    },
    /// A queue for writes is full. gRPC `RESOURCE_EXHAUSTED`, reason `OVERLOADED`.
    #[error("{}", overloaded(*limit))]
    Overloaded {
        /// The queue's capacity. 0: it is full by cost, or it is the leader's queue.
        limit: usize,
        /// How long to wait before a retry.
        retry_after: Duration,
    },
    /// The command is too large for a log entry. gRPC `INVALID_ARGUMENT`, reason `LIMIT_EXCEEDED`.
    #[error("the request takes {bytes} bytes in the log; the maximum is {max}")]
    TooLarge {
        /// The encoded size of the command, in bytes.
        bytes: usize,
        /// The maximum size, in bytes.
        max: usize,
    },
    /// The command needs a higher feature level than the cluster's. gRPC `FAILED_PRECONDITION`,
    /// reason `LEVEL_TOO_LOW`.
    #[error("{}", too_low(*needed, *in_force))]
    LevelTooLow {
        /// The feature level that the command needs.
        needed: Level,
        /// The cluster's current feature level.
        in_force: Level,
    },
    /// The revision requested with `AtLeast` was not reached in time. gRPC `DEADLINE_EXCEEDED`,
    /// reason `FUTURE_REVISION`.
    #[error("revision {wanted} was not reached in time; this coordinator is at revision {current}")]
    NotReached {
        /// The requested revision.
        wanted: Revision,
        /// This coordinator's current revision.
        current: Revision,
    },
    /// This coordinator is stopping or has failed. gRPC `UNAVAILABLE`, reason `NO_QUORUM`.
    #[error("this coordinator is shutting down")]
    Stopped {
        /// Whether a write may have been applied.
        fate: Fate,
    },
}

impl Unanswered {
    /// Returns whether a write that failed with this error may have been applied.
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

    /// Whether the call was definitely not applied, and a prompt retry may succeed.
    pub(crate) fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable { fate: Fate::NotApplied, .. })
    }
}

fn overloaded(limit: usize) -> String {
    match limit {
        0 => "too many writes, or too expensive ones, are waiting: try again".to_owned(),
        _ => format!("too many writes are waiting: limits.proposals_max = {limit}"),
    }
}

/// A coordinator's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// The leader of the current term.
    Leader,
    /// A voter that follows a leader.
    Follower,
    /// A voter that is campaigning, or a leader that has lost its quorum.
    Candidate,
    /// A member that replicates the log without voting.
    Learner,
}

/// A coordinator's current Raft status.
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
    /// Number of commands queued on this coordinator.
    pub proposals_waiting: usize,
}

/// Returns the gRPC error details for a failed read or write.
#[must_use]
pub fn details(unanswered: &Unanswered) -> ErrorDetails {
    let message = unanswered.to_string();
    match unanswered {
        Unanswered::Unavailable { fate, leader, .. } => {
            ErrorDetails::new(Reason::NoQuorum, message)
                .with_outcome(outcome(*fate))
                .with_leader(*leader)
        }
        Unanswered::Overloaded { retry_after, .. } => {
            ErrorDetails::new(Reason::Overloaded, message).with_retry_after(*retry_after)
        }
        Unanswered::TooLarge { max, .. } => ErrorDetails::new(Reason::LimitExceeded, message)
            .with_outcome(WriteOutcome::NotApplied)
            .with_field("", format!("at most {max} bytes as a command")),
        Unanswered::LevelTooLow { needed, in_force } => too_low(*needed, *in_force).into(),
        Unanswered::NotReached { .. } => {
            ErrorDetails::new(Reason::FutureRevision, message).with_code(Code::DeadlineExceeded)
        }
        Unanswered::Stopped { fate } => {
            ErrorDetails::new(Reason::NoQuorum, message).with_outcome(outcome(*fate))
        }
    }
}

fn outcome(fate: Fate) -> WriteOutcome {
    match fate {
        Fate::NotApplied => WriteOutcome::NotApplied,
        Fate::Unknown => WriteOutcome::Unknown,
    }
}
