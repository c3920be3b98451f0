//! The gRPC implementation of the peer transport.
//!
//! There is one HTTP/2 connection per address and lane, which all handles share and which outlives
//! them (`connection`). HTTP/2 pings and
//! `TCP_USER_TIMEOUT` detect a dead connection within [`Timing::dead_after`], and it is reopened on
//! next use. An idle connection is probed by TCP keep-alive instead, which wakes no thread on
//! either side.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use async_trait::async_trait;
use futures::{Stream, StreamExt, stream::BoxStream};
use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_proto::v1::{
    self, forward_service_client::ForwardServiceClient, raft_service_client::RaftServiceClient,
};
use quorate_tls::{Connector, internal::HANDSHAKE_MAX};
use tonic::{
    Code, Request, Status,
    transport::{Channel, Endpoint},
};

use crate::security::Security;

use super::{
    Lane, Peer, PeerError, PeerErrorKind, PeerStream, Transport,
    connection::{Connection, Dialer},
    heartbeats::Heartbeats,
    seed::{GrpcSeed, Seed},
};

/// Maximum size of a peer message, in bytes. An append request exceeds its byte cap by at most one
/// entry.
pub const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// On a slow link, a ping queues behind earlier entries or checkpoint blocks. Those lanes have
/// their own progress-based timeouts.
const BULK_PING_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection without a handle is closed after this long without use. `mesh` uses those to members more often.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Timeouts of peer connections and calls.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// Timeout for establishing a TCP connection. Name lookups and TLS handshakes have their own.
    pub connect: Duration,
    /// Timeout of a unary call.
    pub call: Duration,
    /// How long a connection may be unresponsive before it is dropped.
    pub dead_after: Duration,
}

impl Timing {
    /// Derives the timeouts from the maximum election timeout.
    #[must_use]
    pub fn of(election_max: Duration) -> Self {
        Self { connect: election_max / 2, call: election_max, dead_after: election_max * 2 }
    }
}

/// The gRPC transport.
#[derive(Debug)]
pub struct GrpcTransport {
    timing: Timing,
    dialer: Arc<Dialer>,
    connections: Mutex<HashMap<(String, Lane), Arc<Connection>>>,
}

impl GrpcTransport {
    /// Creates a transport without TLS.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        Self::with(timing, Connector::plain(tcp(timing)))
    }

    pub(super) fn with(timing: Timing, connector: Connector) -> Self {
        // A call fails with the cause just before its caller's own timeout would hide it.
        let (wait_max, age_min) = (timing.call * 9 / 10, timing.dead_after);
        let dialer = Dialer { connector, runtime: OnceLock::new(), wait_max, age_min };
        Self { timing, dialer: Arc::new(dialer), connections: Mutex::default() }
    }

    fn connection(&self, address: &str, lane: Lane) -> Result<Arc<Connection>, PeerError> {
        let (key, mut connections) = ((address.to_owned(), lane), self.connections.lock());
        connections.retain(|_, it| Arc::strong_count(it) > 1 || it.idle_for() < IDLE_MAX);
        if let Some(connection) = connections.get(&key) {
            return Ok(connection.clone());
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| {
            PeerError::new(PeerErrorKind::Invalid, format!("{address:?} is no address: {error}"))
        })?;
        let connection = Connection::new(self.dialer.clone(), http2(endpoint, lane, self.timing));
        Ok(connections.entry(key).or_insert(Arc::new(connection)).clone())
    }

    /// Creates a transport that uses the TLS settings of `security`.
    pub fn secured(timing: Timing, security: &Security) -> Self {
        Self::with(timing, security.to_peers(tcp(timing), HANDSHAKE_MAX.max(timing.connect)))
    }
}

impl Transport for GrpcTransport {
    fn peer(&self, _id: MemberId, address: &str, lane: Lane) -> Arc<dyn Peer> {
        let connection = self.connection(address, lane);
        Arc::new(GrpcPeer { connection, call: self.timing.call, heartbeats: Heartbeats::default() })
    }

    fn seed(&self, address: &str) -> Option<Arc<dyn Seed>> {
        Some(Arc::new(GrpcSeed(self.connection(address, Lane::Control))))
    }
}

fn tcp(timing: Timing) -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(timing.connect));
    // The kernel counts whole seconds.
    let probe_every = (timing.dead_after / 3).max(Duration::from_secs(1));
    connector.set_keepalive(Some(probe_every));
    connector.set_keepalive_interval(Some(probe_every));
    connector.set_keepalive_retries(Some(2));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(timing.dead_after));
    connector
}

fn http2(endpoint: Endpoint, lane: Lane, timing: Timing) -> Endpoint {
    let ping_timeout = match lane {
        Lane::Append | Lane::Install => BULK_PING_TIMEOUT.max(timing.dead_after),
        Lane::Control | Lane::Forward => timing.dead_after / 2,
    };
    endpoint
        .http2_keep_alive_interval(timing.dead_after / 2)
        .keep_alive_timeout(ping_timeout)
        .initial_connection_window_size(8 << 20)
        .initial_stream_window_size(4 << 20)
        // Responses to calls that timed out count toward this limit, over the connection's whole life.
        .http2_max_local_error_reset_streams(None::<usize>)
}

struct GrpcPeer {
    connection: Result<Arc<Connection>, PeerError>,
    call: Duration,
    heartbeats: Heartbeats,
}

impl GrpcPeer {
    async fn channel(&self) -> Result<Channel, PeerError> {
        self.connection.clone()?.channel().await
    }

    async fn raft(&self) -> Result<RaftServiceClient<Channel>, PeerError> {
        let channel = self.channel().await?;
        Ok(RaftServiceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    async fn forward(&self) -> Result<ForwardServiceClient<Channel>, PeerError> {
        let channel = self.channel().await?;
        Ok(ForwardServiceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn unary<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.call);
        request
    }

    /// Builds a request for a call that carries its own timeout, `wait_ms_max`.
    fn with_timeout<T>(&self, wait_ms_max: u64, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.call.max(Duration::from_millis(wait_ms_max)));
        request
    }
}

impl From<Status> for PeerError {
    fn from(status: Status) -> Self {
        let kind = match status.code() {
            Code::DeadlineExceeded | Code::Cancelled => PeerErrorKind::Timeout,
            Code::FailedPrecondition => PeerErrorKind::WrongCluster,
            Code::InvalidArgument => PeerErrorKind::Invalid,
            Code::Aborted => PeerErrorKind::NotReady,
            _ => PeerErrorKind::Unreachable,
        };
        Self::new(kind, status.message())
    }
}

impl From<PeerError> for Status {
    fn from(error: PeerError) -> Self {
        let code = match error.kind {
            PeerErrorKind::Unreachable => Code::Unavailable,
            PeerErrorKind::Timeout => Code::DeadlineExceeded,
            PeerErrorKind::NotReady => Code::Aborted,
            PeerErrorKind::WrongCluster => Code::FailedPrecondition,
            PeerErrorKind::Invalid => Code::InvalidArgument,
        };
        Self::new(code, error.message)
    }
}

/// A request stream as a type of its own: a boxed stream alone has a lifetime that the compiler
/// cannot carry through an async method of a trait.
struct Outgoing<T>(BoxStream<'static, T>);

impl<T> Stream for Outgoing<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.as_mut().poll_next(context)
    }
}

fn incoming<T: 'static + Send>(stream: tonic::Streaming<T>) -> PeerStream<T> {
    stream.map(|item| item.map_err(PeerError::from)).boxed()
}

#[async_trait]
impl Peer for GrpcPeer {
    async fn connect(&self) -> Result<(), PeerError> {
        self.connection.clone()?.open().await
    }

    fn failed_dials(&self) -> u64 {
        self.connection.as_ref().map_or(0, |it| it.failed_dials())
    }

    fn disconnect(&self) {
        if let Ok(connection) = &self.connection {
            connection.close();
        }
    }

    async fn append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> Result<PeerStream<v1::AppendResponse>, PeerError> {
        Ok(incoming(self.raft().await?.append(Outgoing(requests)).await?.into_inner()))
    }

    async fn heartbeat(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, PeerError> {
        let client = self.raft().await?;
        let sent = tokio::time::timeout(self.call, self.heartbeats.send(client, request));
        let late = |_| Status::deadline_exceeded("no response to a heartbeat");
        Ok(sent.await.map_err(late)??)
    }

    async fn vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        Ok(self.raft().await?.vote(self.unary(request)).await?.into_inner())
    }

    async fn pre_vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        Ok(self.raft().await?.pre_vote(self.unary(request)).await?.into_inner())
    }

    async fn transfer_leader(
        &self,
        request: v1::PeerTransferRequest,
    ) -> Result<v1::PeerTransferResponse, PeerError> {
        Ok(self.raft().await?.transfer_leader(self.unary(request)).await?.into_inner())
    }

    async fn install(
        &self,
        chunks: BoxStream<'static, v1::InstallChunk>,
    ) -> Result<v1::InstallResponse, PeerError> {
        Ok(self.raft().await?.install(Outgoing(chunks)).await?.into_inner())
    }

    async fn identify(
        &self,
        request: v1::IdentifyRequest,
    ) -> Result<v1::IdentifyResponse, PeerError> {
        Ok(self.raft().await?.identify(self.unary(request)).await?.into_inner())
    }

    async fn prepare(&self, request: v1::PrepareRequest) -> Result<v1::PrepareResponse, PeerError> {
        Ok(self.raft().await?.prepare(self.unary(request)).await?.into_inner())
    }

    async fn propose(
        &self,
        requests: BoxStream<'static, v1::ProposeRequest>,
    ) -> Result<PeerStream<v1::ProposeResponse>, PeerError> {
        Ok(incoming(self.forward().await?.propose(Outgoing(requests)).await?.into_inner()))
    }

    async fn replication(
        &self,
        request: v1::PeerReplicationRequest,
    ) -> Result<v1::ReplicationResponse, PeerError> {
        Ok(self.forward().await?.replication(self.unary(request)).await?.into_inner())
    }

    async fn read_index_in_term(
        &self,
        request: v1::ReadIndexInTermRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        Ok(self.forward().await?.read_index_in_term(self.unary(request)).await?.into_inner())
    }

    async fn read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        Ok(self.forward().await?.read_index(self.unary(request)).await?.into_inner())
    }

    async fn keep_alive(
        &self,
        request: v1::ForwardedKeepAlives,
    ) -> Result<v1::ForwardedKeepAlivesResponse, PeerError> {
        Ok(self.forward().await?.keep_alive(self.unary(request)).await?.into_inner())
    }

    async fn remaining(
        &self,
        request: v1::RemainingRequest,
    ) -> Result<v1::RemainingResponse, PeerError> {
        let mut client =
            v1::deadline_service_client::DeadlineServiceClient::new(self.channel().await?);
        Ok(client.remaining(self.unary(request)).await?.into_inner())
    }

    async fn test_disk(
        &self,
        request: v1::TestDiskRequest,
    ) -> Result<v1::TestDiskResponse, PeerError> {
        let mut client = v1::disk_service_client::DiskServiceClient::new(self.channel().await?);
        Ok(client.test_disk(self.unary(request)).await?.into_inner())
    }

    async fn notify(
        &self,
        notice: v1::MembershipNotice,
    ) -> Result<v1::MembershipNoticeResponse, PeerError> {
        let mut client =
            v1::readmission_service_client::ReadmissionServiceClient::new(self.channel().await?);
        Ok(client.notify(self.unary(notice)).await?.into_inner())
    }

    async fn compare(&self, request: v1::CompareRequest) -> Result<v1::CompareResponse, PeerError> {
        let mut client =
            v1::lineage_service_client::LineageServiceClient::new(self.channel().await?);
        Ok(client.compare(self.unary(request)).await?.into_inner())
    }

    async fn hand_over(
        &self,
        request: v1::HandOverRequest,
    ) -> Result<v1::HandOverResponse, PeerError> {
        let request = self.with_timeout(request.wait_ms_max, request);
        Ok(self.forward().await?.hand_over(request).await?.into_inner())
    }

    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, PeerError> {
        Ok(self.raft().await?.join(self.unary(request)).await?.into_inner())
    }

    async fn change_members(
        &self,
        request: v1::ChangeMembersRequest,
    ) -> Result<v1::ChangeMembersResponse, PeerError> {
        let request = self.with_timeout(request.wait_ms_max, request);
        Ok(self.forward().await?.change_members(request).await?.into_inner())
    }
}
