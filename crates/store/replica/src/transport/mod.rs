//! The transport between coordinators.
//!
//! Owns the [`Transport`] and [`Peer`] traits and their gRPC implementation. [`Peer`] is both the
//! client and the server interface, so a simulated network can connect two coordinators without
//! sockets.
//!
//! Invariants: messages on one append or forward stream arrive in order, or the stream ends with an
//! error; every unary call has a deadline. This module must not interpret the messages.

mod connection;
pub mod content_type;
pub(crate) mod directory;
pub mod grpc;
mod heartbeats;
pub mod seed;
pub mod server;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use futures::stream::BoxStream;
use quorate_core::MemberId;
use quorate_proto::v1;

/// A class of peer traffic. Each lane has its own connection, so that a heartbeat never queues
/// behind bulk replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Lane {
    /// Votes, heartbeats, read indexes, keep-alives, bootstrap.
    Control,
    /// Log replication.
    Append,
    /// Checkpoint transfers.
    Install,
    /// Commands on behalf of clients.
    Forward,
}

/// A factory of connections to peers.
pub trait Transport: Send + Sync + 'static {
    /// Returns a handle to the peer at `address`, without blocking. The connection is opened on
    /// first use, and reopened if it breaks. Handles to the same address and lane may share it.
    fn peer(&self, id: MemberId, address: &str, lane: Lane) -> Arc<dyn Peer>;

    /// Returns a handle to whichever coordinator is at this address. `None`: seeds are not
    /// supported.
    fn seed(&self, _address: &str) -> Option<Arc<dyn seed::Seed>> {
        None
    }
}

/// A stream of messages from a peer.
pub type PeerStream<T> = BoxStream<'static, Result<T, PeerError>>;

/// The RPCs between coordinators: [`v1`]'s `RaftService` and `ForwardService`.
#[async_trait]
pub trait Peer: Send + Sync + 'static {
    /// Waits until the connection is open, or dialing has failed.
    async fn connect(&self) -> Result<(), PeerError> {
        Ok(())
    }

    /// Closes a connection that makes no progress. The next call opens a new one.
    fn disconnect(&self) {}

    /// Returns how many attempts to open the connection have failed.
    fn failed_dials(&self) -> u64 {
        0
    }

    /// Replicates log entries. Each request gets one response, in order.
    async fn append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> Result<PeerStream<v1::AppendResponse>, PeerError>;

    /// Sends a single append request as a heartbeat, outside the replication stream.
    async fn heartbeat(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, PeerError>;

    /// Asks for a vote.
    async fn vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError>;

    /// Asks whether a vote would be granted.
    async fn pre_vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError>;

    /// Notifies a voter of a leadership transfer.
    async fn transfer_leader(
        &self,
        request: v1::PeerTransferRequest,
    ) -> Result<v1::PeerTransferResponse, PeerError>;

    /// Installs a checkpoint.
    async fn install(
        &self,
        chunks: BoxStream<'static, v1::InstallChunk>,
    ) -> Result<v1::InstallResponse, PeerError>;

    /// Asks for the peer's identity and cluster.
    async fn identify(
        &self,
        request: v1::IdentifyRequest,
    ) -> Result<v1::IdentifyResponse, PeerError>;

    /// Proposes a cluster id.
    async fn prepare(&self, request: v1::PrepareRequest) -> Result<v1::PrepareResponse, PeerError>;

    /// Forwards commands to the leader. Responses may arrive in any order.
    async fn propose(
        &self,
        requests: BoxStream<'static, v1::ProposeRequest>,
    ) -> Result<PeerStream<v1::ProposeResponse>, PeerError>;

    /// Asks for a read index.
    async fn read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError>;

    /// Like `read_index`, and confirms the peer's leadership.
    async fn read_index_in_term(
        &self,
        request: v1::ReadIndexInTermRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError>;

    /// Forwards session keep-alives to the leader.
    async fn keep_alive(
        &self,
        request: v1::ForwardedKeepAlives,
    ) -> Result<v1::ForwardedKeepAlivesResponse, PeerError>;

    /// Asks whether the peer's replication has stalled, and a leader for the fault tolerance.
    async fn replication(
        &self,
        request: v1::PeerReplicationRequest,
    ) -> Result<v1::ReplicationResponse, PeerError>;

    /// Asks the leader how long a session has left.
    async fn remaining(
        &self,
        request: v1::RemainingRequest,
    ) -> Result<v1::RemainingResponse, PeerError>;

    /// Asks whether the peer's disk is fast enough for an election.
    async fn test_disk(
        &self,
        request: v1::TestDiskRequest,
    ) -> Result<v1::TestDiskResponse, PeerError>;

    /// Sends the membership to a member that may have restarted.
    async fn notify(
        &self,
        notice: v1::MembershipNotice,
    ) -> Result<v1::MembershipNoticeResponse, PeerError>;

    /// Exchanges reports with a member of any cluster.
    async fn compare(&self, request: v1::CompareRequest) -> Result<v1::CompareResponse, PeerError>;

    /// Asks the leader to transfer leadership. The request carries its own timeout.
    async fn hand_over(
        &self,
        request: v1::HandOverRequest,
    ) -> Result<v1::HandOverResponse, PeerError>;

    /// Asks to join the cluster.
    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, PeerError>;

    /// Asks the leader to change the membership. The request carries its own timeout.
    async fn change_members(
        &self,
        request: v1::ChangeMembersRequest,
    ) -> Result<v1::ChangeMembersResponse, PeerError>;
}

/// A failed call to a peer: it did not respond, or rejected the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct PeerError {
    /// The category of the failure.
    pub kind: PeerErrorKind,
    /// A human-readable description.
    pub message: String,
}

/// Kinds of failed peer calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerErrorKind {
    /// The connection could not be established, or broke.
    Unreachable,
    /// The peer did not respond in time.
    Timeout,
    /// The peer is not ready to serve, for example while starting or stopping.
    NotReady,
    /// The peer belongs to another cluster, or is another member.
    WrongCluster,
    /// The message is malformed.
    Invalid,
}

impl PeerError {
    /// Creates an error of the given kind.
    #[must_use]
    pub fn new(kind: PeerErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            PeerErrorKind::Unreachable => "unreachable",
            PeerErrorKind::Timeout => "no response in time",
            PeerErrorKind::NotReady => "not ready",
            PeerErrorKind::WrongCluster => "wrong cluster",
            PeerErrorKind::Invalid => "invalid message",
        };
        write!(f, "{kind}: {}", self.message)
    }
}
