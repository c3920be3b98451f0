//! Serves a [`Peer`] over gRPC, on the peer address.

use std::{io, sync::Arc};

use axum::middleware::{Next, from_fn};
use futures::{FutureExt as _, Stream, StreamExt, TryStreamExt as _, future, stream::BoxStream};
use quorate_proto::internal::wrong_port;
use quorate_proto::v1::{
    self,
    deadline_service_server::{DeadlineService, DeadlineServiceServer},
    disk_service_server::{DiskService, DiskServiceServer},
    forward_service_server::{ForwardService, ForwardServiceServer},
    lineage_service_server::{LineageService, LineageServiceServer},
    raft_service_server::{RaftService, RaftServiceServer},
    readmission_service_server::{ReadmissionService, ReadmissionServiceServer},
};
use quorate_tls::{Acceptor, Stream as Secured};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Response, Status, Streaming,
    service::Routes,
    transport::{
        Server,
        server::{Router, TcpIncoming},
    },
};

use super::{
    Peer, PeerStream, content_type,
    grpc::{MESSAGE_BYTES_MAX, Timing},
    heartbeats::MARK,
};
use crate::{
    config::Config,
    overload::Descriptors,
    unauthenticated::{Control, Guarded, PendingConnection, UnauthenticatedConnections},
};

/// How many calls a peer may cancel before this member has accepted them.
const ABANDONED_CALLS_MAX: usize = 1_024;

/// A connection to the peer address.
type Connection = Guarded<Secured, Arc<PendingConnection>>;

/// A server for peers. It pings a silent connection and drops it without a response, so a peer whose machine vanished
/// leaves no connection or stream behind. Elections do not depend on that, so it pings less often than callers do.
pub fn router(config: &Config, routes: Routes) -> Router {
    let unknown = async || wrong_port("peers").into_http::<axum::body::Body>();
    let routes = routes.into_axum_router().route_layer(from_fn(admit)).fallback(unknown);
    let timing = Timing::of(config.raft.election_max());
    Server::builder()
        .initial_connection_window_size(8 << 20)
        .initial_stream_window_size(4 << 20)
        .http2_keepalive_interval(Some(4 * timing.dead_after))
        .http2_keepalive_timeout(Some(timing.dead_after))
        // A member that was paused finds every call that timed out meanwhile, and must keep the connection.
        .http2_max_pending_accept_reset_streams(Some(ABANDONED_CALLS_MAX))
        .add_routes(Routes::from(routes).prepare())
}

/// Accepts connections. If too many have not yet made a gRPC call, the oldest of those is closed.
pub fn incoming(
    listener: TcpListener,
    acceptor: Acceptor,
) -> impl Stream<Item = io::Result<Connection>> {
    let pending_max = Descriptors::of_process(!acceptor.is_plain()).pending_max;
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true)).map_ok(|it| (it, ()));
    let unauthenticated = UnauthenticatedConnections::default();
    acceptor.accept_all(incoming, pending_max).try_filter_map(move |(accepted, ())| {
        // A connection without the required TLS is not from a coordinator of this cluster, and gets
        // no response.
        let connection = (!accepted.is_refused).then(|| {
            let control = Control::new(None);
            let pending_connection = unauthenticated.enter(&control, pending_max);
            Guarded::new(accepted.stream, control, pending_connection)
        });
        // A displaced connection must close before the next one takes a descriptor.
        tokio::task::yield_now().map(|()| Ok(connection))
    })
}

async fn admit(request: axum::extract::Request, next: Next) -> axum::response::Response {
    if let Some(refusal) = content_type::refusal(request.headers()) {
        return refusal;
    }
    if let Some(pending_connection) = request.extensions().get::<Arc<PendingConnection>>() {
        pending_connection.mark_authenticated();
    }
    next.run(request).await
}

/// Returns the gRPC services that a coordinator offers its peers. Streams end when `stop` is
/// cancelled.
#[must_use]
pub fn routes(peer: Arc<dyn Peer>, stop: CancellationToken) -> Routes {
    let server = PeerServer { peer, stop };
    let raft = RaftServiceServer::new(server.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let forward = ForwardServiceServer::new(server.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    Routes::new(raft)
        .add_service(forward)
        .add_service(DeadlineServiceServer::new(server.clone()))
        .add_service(DiskServiceServer::new(server.clone()))
        .add_service(LineageServiceServer::new(server.clone()))
        .add_service(ReadmissionServiceServer::new(server))
}

#[derive(Clone)]
struct PeerServer {
    peer: Arc<dyn Peer>,
    stop: CancellationToken,
}

#[tonic::async_trait]
impl DeadlineService for PeerServer {
    async fn remaining(
        &self,
        request: Request<v1::RemainingRequest>,
    ) -> Result<Response<v1::RemainingResponse>, Status> {
        Ok(Response::new(self.peer.remaining(request.into_inner()).await?))
    }
}

#[tonic::async_trait]
impl DiskService for PeerServer {
    async fn test_disk(
        &self,
        request: Request<v1::TestDiskRequest>,
    ) -> Result<Response<v1::TestDiskResponse>, Status> {
        Ok(Response::new(self.peer.test_disk(request.into_inner()).await?))
    }
}

#[tonic::async_trait]
impl LineageService for PeerServer {
    async fn compare(
        &self,
        request: Request<v1::CompareRequest>,
    ) -> Result<Response<v1::CompareResponse>, Status> {
        Ok(Response::new(self.peer.compare(request.into_inner()).await?))
    }
}

#[tonic::async_trait]
impl ReadmissionService for PeerServer {
    async fn notify(
        &self,
        request: Request<v1::MembershipNotice>,
    ) -> Result<Response<v1::MembershipNoticeResponse>, Status> {
        Ok(Response::new(self.peer.notify(request.into_inner()).await?))
    }
}

async fn ok<T>(item: Result<T, Status>) -> Option<T> {
    item.ok()
}

type Outgoing<T> = BoxStream<'static, Result<T, Status>>;

impl PeerServer {
    /// Ends a request stream at its first error; the sender notices because its responses end. The
    /// stream also ends at shutdown, since a pending read would keep the connection open.
    fn requests<T: Send + 'static>(&self, stream: Request<Streaming<T>>) -> BoxStream<'static, T> {
        let whole = stream.into_inner().take_while(|item| future::ready(item.is_ok()));
        whole.filter_map(ok).take_until(self.stop.clone().cancelled_owned()).boxed()
    }

    /// Ends a response stream at shutdown, since peers keep their streams open.
    fn outgoing<T: Send + 'static>(&self, stream: PeerStream<T>) -> Response<Outgoing<T>> {
        let stopped = self.stop.clone().cancelled_owned();
        Response::new(stream.map(|item| item.map_err(Status::from)).take_until(stopped).boxed())
    }
}

#[tonic::async_trait]
impl RaftService for PeerServer {
    type AppendStream = Outgoing<v1::AppendResponse>;

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let Some(mark) = request.metadata().get(MARK).cloned() else {
            return Ok(self.outgoing(self.peer.append(self.requests(request)).await?));
        };
        let peer = self.peer.clone();
        let responses = self.requests(request).then(move |request| {
            let peer = peer.clone();
            async move { peer.heartbeat(request).await }
        });
        let mut response = self.outgoing(responses.boxed());
        // Without this echo, a leader of 0.6.0 would switch to a unary call that no longer exists.
        response.metadata_mut().insert(MARK, mark);
        Ok(response)
    }

    async fn vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteResponse>, Status> {
        Ok(Response::new(self.peer.vote(request.into_inner()).await?))
    }

    async fn pre_vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteResponse>, Status> {
        Ok(Response::new(self.peer.pre_vote(request.into_inner()).await?))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::PeerTransferRequest>,
    ) -> Result<Response<v1::PeerTransferResponse>, Status> {
        Ok(Response::new(self.peer.transfer_leader(request.into_inner()).await?))
    }

    async fn install(
        &self,
        request: Request<Streaming<v1::InstallChunk>>,
    ) -> Result<Response<v1::InstallResponse>, Status> {
        Ok(Response::new(self.peer.install(self.requests(request)).await?))
    }

    async fn identify(
        &self,
        request: Request<v1::IdentifyRequest>,
    ) -> Result<Response<v1::IdentifyResponse>, Status> {
        Ok(Response::new(self.peer.identify(request.into_inner()).await?))
    }

    async fn prepare(
        &self,
        request: Request<v1::PrepareRequest>,
    ) -> Result<Response<v1::PrepareResponse>, Status> {
        Ok(Response::new(self.peer.prepare(request.into_inner()).await?))
    }

    async fn join(
        &self,
        request: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinResponse>, Status> {
        Ok(Response::new(self.peer.join(request.into_inner()).await?))
    }
}

#[tonic::async_trait]
impl ForwardService for PeerServer {
    type ProposeStream = Outgoing<v1::ProposeResponse>;

    async fn propose(
        &self,
        request: Request<Streaming<v1::ProposeRequest>>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        Ok(self.outgoing(self.peer.propose(self.requests(request)).await?))
    }

    async fn replication(
        &self,
        request: Request<v1::PeerReplicationRequest>,
    ) -> Result<Response<v1::ReplicationResponse>, Status> {
        Ok(Response::new(self.peer.replication(request.into_inner()).await?))
    }

    async fn read_index_in_term(
        &self,
        request: Request<v1::ReadIndexInTermRequest>,
    ) -> Result<Response<v1::ReadIndexResponse>, Status> {
        Ok(Response::new(self.peer.read_index_in_term(request.into_inner()).await?))
    }

    async fn read_index(
        &self,
        request: Request<v1::ReadIndexRequest>,
    ) -> Result<Response<v1::ReadIndexResponse>, Status> {
        Ok(Response::new(self.peer.read_index(request.into_inner()).await?))
    }

    async fn keep_alive(
        &self,
        request: Request<v1::ForwardedKeepAlives>,
    ) -> Result<Response<v1::ForwardedKeepAlivesResponse>, Status> {
        Ok(Response::new(self.peer.keep_alive(request.into_inner()).await?))
    }

    async fn hand_over(
        &self,
        request: Request<v1::HandOverRequest>,
    ) -> Result<Response<v1::HandOverResponse>, Status> {
        Ok(Response::new(self.peer.hand_over(request.into_inner()).await?))
    }

    async fn change_members(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersResponse>, Status> {
        Ok(Response::new(self.peer.change_members(request.into_inner()).await?))
    }
}
