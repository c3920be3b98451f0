//! Paths: connections with their state and both ends.

use serde::{Deserialize, Serialize};

use super::source::{Endpoint, Source, owner, read};
use crate::{
    base::{
        id::Epoch,
        key::{ConnectionId, Key},
    },
    connections::connection::{ConnectionState, ConnectionStatus},
    store::record::Partition,
};

/// A connection between two partitions, with its state and both ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Path {
    /// The connection.
    pub connection: ConnectionId,
    /// The owner of the sending partition.
    pub sender: Option<Endpoint>,
    /// The owner of the receiving partition.
    pub receiver: Option<Endpoint>,
    /// Its state. `None` while it is pending because an end has no owner; the fields below are then empty.
    pub state: Option<ConnectionState>,
    /// When it entered that state, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The last error since it was up.
    pub error: String,
    /// The number of recent retries.
    pub attempts: u32,
    /// When the next retry is due, in milliseconds since the Unix epoch. 0 if none is scheduled.
    pub retry_at_ms: u64,
    /// The epoch of the sending partition.
    pub sender_epoch: Option<Epoch>,
    /// The epoch of the receiving partition.
    pub receiver_epoch: Option<Epoch>,
}

/// Returns the path of a connection whose ends have no owners.
#[must_use]
pub fn pending_path(connection: ConnectionId) -> Path {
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

pub(super) fn path(source: &dyn Source, id: &ConnectionId) -> Option<Path> {
    source.record(&Key::connection(id))?;
    let [sender, receiver] =
        id.ends().map(|end| read(source, &end, |it: &Partition| owner(source, it))?);
    let mut path = Path { sender, receiver, ..pending_path(id.clone()) };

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
