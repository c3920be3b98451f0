//! What can go wrong with a [`super::TestCluster`].

use std::{io, time::Duration};

use quorate_core::MemberId;
use quorate_node::StartError;

use crate::cluster::{NotConverged, NotRunning};

/// An operation on a test cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum TestClusterError {
    /// No member has this id.
    #[error("there is no member {0}")]
    NoSuchMember(MemberId),
    /// The member was killed or stopped.
    #[error(transparent)]
    NotRunning(#[from] NotRunning),
    /// The groups of a partition overlap.
    #[error("member {0} is in two groups")]
    TwoGroups(MemberId),
    /// A member failed to start.
    #[error("member {member} did not start: {source}")]
    NotStarted {
        /// The member.
        member: MemberId,
        /// The cause.
        source: StartError,
    },
    /// A member's start timed out.
    #[error("member {member} did not start within {within:?}")]
    StartsForever {
        /// The member.
        member: MemberId,
        /// The timeout.
        within: Duration,
    },
    /// No leader was confirmed by a majority in time.
    #[error("no leader that a majority follows within {within:?}: {members}")]
    NoLeader {
        /// The timeout.
        within: Duration,
        /// Each member's role.
        members: String,
    },
    /// The members' states differ.
    #[error(transparent)]
    NotConverged(#[from] NotConverged),
    /// A client could not be created.
    #[error(transparent)]
    Client(#[from] quorate_client::Error),
    /// The machine is out of ports, threads or disk space.
    #[error("{what}: {source}")]
    Io {
        /// The missing resource.
        what: &'static str,
        /// The cause.
        source: io::Error,
    },
}

impl TestClusterError {
    pub(super) fn io(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what, source }
    }
}
