//! Paths: connections with their state and both ends.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::source::{Endpoint, Source, owner, read};
use crate::{
    base::{
        id::Epoch,
        key::{ConnectionId, Key, PartitionId},
    },
    connections::{
        connection::{ConnectionState, ConnectionStatus},
        edge::{Edge, EdgeEnd, EdgeId, join_by_arrow, live_shard, split_at_arrow},
        link::{Link, LinkId, LinkState},
    },
    store::{kind::RecordId, record::Partition},
};

/// The two partitions of a connection, in a network or in sets: `net/0->net/1` or `ingest/acme->totals/3`. An arrow within the
/// sender's name is written `->>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PathId {
    /// The partition that sends.
    pub from: PartitionId,
    /// The partition that receives.
    pub to: PartitionId,
}

/// A connection between two partitions, with its state and both ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Path {
    /// The connection.
    pub connection: PathId,
    /// The owner of the sending partition.
    pub sender: Option<Endpoint>,
    /// The owner of the receiving partition.
    pub receiver: Option<Endpoint>,
    /// Its state. `None` while it is pending because an end has no owner; the fields below are then empty.
    pub state: Option<ConnectionState>,
    /// When it entered that state, in milliseconds since the Unix epoch. Between sets, that is when its link did.
    pub since_ms: u64,
    /// The last error since it was up.
    pub error: String,
    /// The number of recent retries. The coordinators do not retry connections of sets.
    pub attempts: u32,
    /// When the next retry is due, in milliseconds since the Unix epoch. 0 if none is scheduled.
    pub retry_at_ms: u64,
    /// The epoch of the sending partition.
    pub sender_epoch: Option<Epoch>,
    /// The epoch of the receiving partition.
    pub receiver_epoch: Option<Epoch>,
}

impl PathId {
    /// Returns the id of the connection from one partition to another.
    #[must_use]
    pub fn new(from: PartitionId, to: PartitionId) -> Self {
        Self { from, to }
    }

    /// Parses `SET/NAME->SET/NAME`. Returns `None` if `text` is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (from, to) = split_at_arrow(text)?;
        Some(Self { from: PartitionId::parse(&from)?, to: PartitionId::parse(to)? })
    }

    /// Returns the sending and the receiving partition.
    #[must_use]
    pub fn ends(&self) -> [PartitionId; 2] {
        [self.from.clone(), self.to.clone()]
    }

    /// Returns the id under which a network would store this connection, if both ends are numbered partitions of one.
    #[must_use]
    pub fn connection(&self) -> Option<ConnectionId> {
        let network = Some(&self.from.network).filter(|network| **network == self.to.network)?;
        let from = self.from.number()?;
        Some(ConnectionId { network: network.clone(), from, to: self.to.number()? })
    }
}

impl From<ConnectionId> for PathId {
    fn from(id: ConnectionId) -> Self {
        let [from, to] = id.ends();
        Self { from, to }
    }
}

impl fmt::Display for PathId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&join_by_arrow(&self.from.to_string(), &self.to.to_string()))
    }
}

impl RecordId for PathId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        Self::parse(str::from_utf8(bytes).ok()?)
    }

    fn to_key(&self) -> Bytes {
        self.to_string().into()
    }
}

/// Returns the path of a connection whose ends have no owners.
#[must_use]
pub fn pending_path(connection: PathId) -> Path {
    Path {
        connection,
        sender: None,
        receiver: None,
        state: None,
        since_ms: 0,
        error: String::new(),
        attempts: 0,
        retry_at_ms: 0,
        sender_epoch: None,
        receiver_epoch: None,
    }
}

pub(super) fn path(source: &dyn Source, id: &PathId) -> Option<Path> {
    id.connection().and_then(|id| in_network(source, &id)).or_else(|| between_sets(source, id))
}

fn in_network(source: &dyn Source, id: &ConnectionId) -> Option<Path> {
    source.record(&Key::connection(id))?;
    let [sender, receiver] =
        id.ends().map(|end| read(source, &end, |it: &Partition| owner(source, it))?);
    let mut path = Path { sender, receiver, ..pending_path(id.clone().into()) };

    if let Some(status) = read(source, id, ConnectionStatus::clone) {
        path.state = Some(status.state);
        path.since_ms = status.since_ms;
        path.error = status.error.to_string();
        path.attempts = status.attempts;
        path.retry_at_ms = status.retry_at_ms;
        path.sender_epoch = Some(status.from.epoch);
        path.receiver_epoch = Some(status.to.epoch);
    }
    Some(path)
}

fn between_sets(source: &dyn Source, id: &PathId) -> Option<Path> {
    if id.from == id.to || !has_edge(source, id) {
        return None;
    }
    let from = source.record(&Key::partition(&id.from))?;
    let to = source.record(&Key::partition(&id.to))?;
    let from = live_shard(&from.value)?;
    let to = live_shard(&to.value)?;

    let mut path = pending_path(id.clone());
    path.sender = owner(source, from);
    path.receiver = owner(source, to);
    let Some((sender, receiver)) = path.sender.as_ref().zip(path.receiver.as_ref()) else {
        return Some(path);
    };
    let link = LinkId::new(sender.worker.clone(), receiver.worker.clone());
    path.sender_epoch = from.epoch;
    path.receiver_epoch = to.epoch;
    path.state = Some(ConnectionState::Unknown);

    if let Some(link) = read(source, &link, Link::clone).filter(|link| link.carries_sets) {
        path.state = Some(match link.state() {
            LinkState::Unknown => ConnectionState::Unknown,
            LinkState::Up => ConnectionState::Up,
            LinkState::Broken => ConnectionState::Broken,
        });
        path.since_ms = link.since_ms;
        path.error = link.error().unwrap_or_default().to_owned();
    }
    Some(path)
}

fn has_edge(source: &dyn Source, id: &PathId) -> bool {
    let exists = |from: &EdgeEnd, to: &EdgeEnd| {
        source.record(&Key::of::<Edge>(&EdgeId::new(from.clone(), to.clone()))).is_some()
    };
    let receivers = EdgeEnd::including(&id.to);
    EdgeEnd::including(&id.from).iter().any(|from| receivers.iter().any(|to| exists(from, to)))
}
