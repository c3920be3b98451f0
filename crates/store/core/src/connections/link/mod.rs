//! Links: what each end of an ordered pair of workers observes of the path between them.
//!
//! A link exists while a partition of one worker has a connection to a partition of the other, which may be the same
//! worker. One that is broken or avoided outlasts its connections, so that it can be seen to recover. For the
//! connections of sets, a link exists only once its sender has reported on it.
//!
//! Invariant: a link names the live sessions and the addresses of both workers. When one changes, so does its epoch.

mod index;
mod record;
mod series;

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::{index::LinkIndex, record::Side};
pub use self::{
    index::{incoming, outgoing, troubled, unknown},
    record::{Link, LinkEnd, LinkState},
    series::{DEAD_MS, Trust},
};
use crate::{
    base::{
        extensible::extensible,
        id::{Epoch, SessionId},
        key,
        level::WITH_LINKS,
        name::Name,
    },
    connections::{
        connection::{CONNECTION_ERROR_BYTES_MAX, ConnectionObservation},
        edge::{EdgeId, PeerReport},
    },
    registry::status,
    store::kind::RecordId,
};

/// The maximum number of links in one command.
pub const LINKS_MAX: usize = 1_000;

/// An ordered pair of workers, shown as `a->b`. Its key is `a/b`, which the permissions for worker `a` cover.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LinkId {
    /// The worker that dials and sends.
    pub from: Name,
    /// The worker that receives.
    pub to: Name,
}

impl LinkId {
    /// Returns the id of the link from one worker to another.
    #[must_use]
    pub fn new(from: Name, to: Name) -> Self {
        Self { from, to }
    }

    /// Returns whether both ends are the same worker.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.from == self.to
    }
}

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}->{}", self.from, self.to)
    }
}

impl RecordId for LinkId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        let (from, to) = key::split_at_last(bytes, b'/')?;
        Some(Self { from: Name::from_bytes(from)?, to: Name::from_bytes(to)? })
    }

    fn to_key(&self) -> Bytes {
        key::concat(&[self.from.as_bytes(), b"/", self.to.as_bytes()])
    }
}

/// What one end observes of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LinkReport {
    /// The link.
    pub id: LinkId,
    /// The epoch of the link that was observed. The report is skipped if the link has another.
    pub epoch: Epoch,
    /// The observation.
    pub seen: ConnectionObservation,
}

impl LinkReport {
    /// Takes the fields in their order.
    #[must_use]
    pub fn new(id: LinkId, epoch: Epoch, seen: ConnectionObservation) -> Self {
        Self { id, epoch, seen }
    }
}

/// The payload of [`Command::Link`](crate::Command::Link).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkCommand {
    /// What the workers of this session observe.
    Report(SessionId, Vec<LinkReport>),
    /// Forgets the past failures of those of these links for which that is due.
    Forget(Vec<LinkId>),
    /// Creates an edge between sets or their partitions, unless it exists.
    Connect(EdgeId),
    /// Deletes an edge, if it exists.
    Disconnect(EdgeId),
    /// What the workers of this session observe of the partitions that they send to.
    ReportPeers(SessionId, Vec<PeerReport>),
}

extensible! {
    /// Which ends have reported one connection as broken, and not as up since.
    pub struct ConnectionFaults {
        /// The owner of the sending partition has.
        1 => of_sender: bool, since WITH_LINKS;
        /// The owner of the receiving partition has.
        2 => of_receiver: bool, since WITH_LINKS;
        /// One has, and the other has reported it up afterwards.
        3 => is_disputed: bool, since WITH_LINKS;
    }
}

impl ConnectionFaults {
    pub(crate) fn of(&mut self, side: Side) -> &mut bool {
        match side {
            Side::Sender => &mut self.of_sender,
            Side::Receiver => &mut self.of_receiver,
        }
    }

    pub(crate) fn any(&self) -> bool {
        self.of_sender || self.of_receiver
    }
}

/// Returns the observation of a failure, with any text made into a valid error.
#[must_use]
pub fn broken(error: &str) -> ConnectionObservation {
    let mut error = status::error_text(error);
    while error.len() > CONNECTION_ERROR_BYTES_MAX {
        error.pop();
    }
    ConnectionObservation::Broken(if error.is_empty() { "unknown error".into() } else { error })
}
