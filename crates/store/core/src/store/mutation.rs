//! Mutation testing: deliberate bugs that can be enabled to show that the tests detect them.
//!
//! With the feature `mutations`, which no release build has, `plant` breaks one rule in the whole
//! process. Without it [`planted`] is `false` at compile time, and every check is compiled away.
//! `cargo run --release -p quorate-testkit --features mutations --bin mutants` enables each in
//! turn, and reports what caught it.
//!
//! Must be used only to inject faults: a build with no active mutation behaves like a normal one.

use std::fmt;

/// A deliberate bug that breaks one rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "each says what it breaks: see `Mutation::broken`")]
pub enum Mutation {
    StaleRead,
    ReadWithoutQuorum,
    AckBeforeQuorum,
    SkippedSync,
    ForgottenVote,
    LostReplies,
    EarlyExpiry,
    KeepAliveWithoutQuorum,
    NoFencing,
    MoveWithoutRelease,
    SplitRevision,
    WatchGap,
    KeptEpoch,
    FinishedEarly,
    ForgottenResend,
    StaleSender,
    PositionTooFar,
    CountedTwice,
}

impl Mutation {
    /// The mutations of the message flow between workers.
    pub const OF_MESSAGES: [Self; 5] = [
        Self::FinishedEarly,
        Self::ForgottenResend,
        Self::StaleSender,
        Self::PositionTooFar,
        Self::CountedTwice,
    ];

    /// The mutations of coordinators.
    pub const ALL: [Self; 13] = [
        Self::StaleRead,
        Self::ReadWithoutQuorum,
        Self::AckBeforeQuorum,
        Self::SkippedSync,
        Self::ForgottenVote,
        Self::LostReplies,
        Self::EarlyExpiry,
        Self::KeepAliveWithoutQuorum,
        Self::NoFencing,
        Self::MoveWithoutRelease,
        Self::SplitRevision,
        Self::WatchGap,
        Self::KeptEpoch,
    ];

    /// Returns the mutation's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::StaleRead => "stale-read",
            Self::ReadWithoutQuorum => "read-without-quorum",
            Self::AckBeforeQuorum => "ack-before-quorum",
            Self::SkippedSync => "skipped-sync",
            Self::ForgottenVote => "forgotten-vote",
            Self::LostReplies => "lost-replies",
            Self::EarlyExpiry => "early-expiry",
            Self::KeepAliveWithoutQuorum => "keep-alive-without-quorum",
            Self::NoFencing => "no-fencing",
            Self::MoveWithoutRelease => "move-without-release",
            Self::SplitRevision => "split-revision",
            Self::WatchGap => "watch-gap",
            Self::KeptEpoch => "kept-epoch",
            Self::FinishedEarly => "finished-early",
            Self::ForgottenResend => "forgotten-resend",
            Self::StaleSender => "stale-sender",
            Self::PositionTooFar => "position-too-far",
            Self::CountedTwice => "counted-twice",
        }
    }

    /// Returns a human-readable description of what the mutation breaks.
    #[must_use]
    pub const fn broken(self) -> &'static str {
        match self {
            Self::StaleRead => "a linearizable read is answered from what the coordinator has",
            Self::ReadWithoutQuorum => "a leader gives a read index without asking a quorum",
            Self::AckBeforeQuorum => "a leader answers a write before a quorum has it",
            Self::SkippedSync => "the log's barrier writes nothing to the journal",
            Self::ForgottenVote => "a vote is not written to the disk",
            Self::LostReplies => "apply does not look for the kept reply of a repeated request",
            Self::EarlyExpiry => "a leader waits for a session half as long as it must",
            Self::KeepAliveWithoutQuorum => "a leader answers keep-alives without asking a quorum",
            Self::NoFencing => "the epoch of a guarded write is not compared",
            Self::MoveWithoutRelease => "a moved partition is free before its owner released it",
            Self::SplitRevision => "a change stream tells the changes of a revision one by one",
            Self::WatchGap => "a change stream leaves a revision out after each message",
            Self::KeptEpoch => "a partition that gets or loses processes keeps its epoch",
            Self::FinishedEarly => "a message is finished before what came of it is",
            Self::ForgottenResend => "what a lost receiver had is not sent again",
            Self::StaleSender => "a sender of an epoch that is over is accepted",
            Self::PositionTooFar => "a position passes messages that are not finished",
            Self::CountedTwice => "a message that is in saved state is handled again",
        }
    }
}

impl fmt::Display for Mutation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A deliberate bug, of the client library or a coordinator.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InternalMutation {
    LeaseFromResponse,
    ResendInNewSession,
    ResumeSkipsRevision,
    ActsAfterRelease,
    ProbeStampedLate,
    /// A holder acts after its lease has run out. The swarm test plants this and the following ones.
    ActsWhileSuspended,
    /// A suspended holder resumes without an acknowledged keep-alive.
    ResumesUnconfirmed,
    /// The scheduler admits every operation.
    BypassesGate,
    /// A report releases a partition although the request that it answers was withdrawn. The test of heartbeats plants this.
    LateReportReleases,
    /// A worker that was cut off keeps its state, although another worker has owned the partition meanwhile.
    KeepsStaleState,
    /// The leader and one follower confirm a read although they are no quorum. A schedule of the test kit plants this.
    PairConfirmsRead,
    /// A name that is added again is free before the owner of the removed partition has released it. The test of heartbeats plants this.
    ReturnsBeforeRelease,
    /// An assignment gets a unit of its worker that another partition holds.
    SharesWorkerUnit,
    /// A partition's revoked grant returns to the queue while its owner still uses it.
    RevokesBeforeRelease,
    /// A report on a peer is accepted although its token is old.
    AcceptsStalePeerToken,
    /// A link keeps what was reported of it after its last connection of sets has gone.
    KeepsUnusedLink,
}

impl InternalMutation {
    /// Each mutation that the command `mutants` knows, with its name there, and what it breaks.
    pub const ALL: [(Self, &'static str, &'static str); 5] = [
        (
            Self::LeaseFromResponse,
            "lease-from-response",
            "a client counts its lease from the response to a keep-alive",
        ),
        (
            Self::ResendInNewSession,
            "resend-in-new-session",
            "a client resends a write with an unknown outcome under a new session",
        ),
        (
            Self::ResumeSkipsRevision,
            "resume-skips-revision",
            "a client resumes a watch one revision too late",
        ),
        (
            Self::ActsAfterRelease,
            "acts-after-release",
            "a client lets a worker act for a partition that it has released",
        ),
        (
            Self::ProbeStampedLate,
            "probe-stamped-late",
            "the response to a probe confirms the reads that arrived after the probe was sent",
        ),
    ];

    /// Returns whether this mutation is active: always false without the feature `mutations`.
    #[cfg(not(feature = "mutations"))]
    #[inline(always)]
    #[must_use]
    pub const fn is_planted(self) -> bool {
        false
    }
}

#[cfg(feature = "mutations")]
pub use on::{plant, planted};

/// Returns whether a mutation is active: always false without the feature `mutations`.
#[cfg(not(feature = "mutations"))]
#[inline(always)]
#[must_use]
pub const fn planted(_: Mutation) -> bool {
    false
}

#[cfg(feature = "mutations")]
mod on {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::{InternalMutation, Mutation};

    /// The active mutation's number, or 0 if none is active. Internal ones count down from the top.
    static PLANTED: AtomicU8 = AtomicU8::new(0);

    fn number(mutation: Mutation) -> u8 {
        mutation as u8 + 1
    }

    /// Makes this the only active mutation in the whole process. `None` deactivates all.
    pub fn plant(mutation: Option<Mutation>) {
        PLANTED.store(mutation.map_or(0, number), Ordering::Relaxed);
    }

    /// Returns whether this mutation is active.
    #[must_use]
    pub fn planted(mutation: Mutation) -> bool {
        PLANTED.load(Ordering::Relaxed) == number(mutation)
    }

    impl InternalMutation {
        /// Makes this the only active mutation in the whole process.
        pub fn plant(self) {
            PLANTED.store(u8::MAX - self as u8, Ordering::Relaxed);
        }

        /// Returns whether this mutation is active.
        #[must_use]
        pub fn is_planted(self) -> bool {
            PLANTED.load(Ordering::Relaxed) == u8::MAX - self as u8
        }
    }
}
