//! Carries a program's gRPC calls to a member's real services, over the simulated network.
//!
//! The head and each frame of a request or a response travel separately, so a connection can break
//! at any point of a call. As in HTTP/2, a call that its caller drops is cancelled at the server when
//! that news arrives.
//!
//! Invariant: the body of a request is not polled before its connection is open. The client library
//! concludes from that whether a write may have been applied.

use std::{
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, ready},
    stream,
};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use quorate_client::{ClientConfig, internal::InProcess};
use quorate_core::MemberId;
use quorate_replica::transport::{PeerError, PeerErrorKind};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body, codegen::Service};

use crate::{
    connection::{self, Connection, Pings, Pipe},
    network::{End, SimNetwork},
    transcript::Tap,
};

/// A connection for generated gRPC clients: a simulated one, or one over a socket.
#[derive(Clone)]
pub struct Channel(pub(crate) InProcess);

/// Where a channel's connections lead.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Server {
    Member(MemberId),
    /// A TCP load balancer without health checks: each connection leads to a random member that listens.
    Balancer,
}

impl Server {
    /// No member has the id 0.
    fn id(self) -> MemberId {
        match self {
            Self::Member(id) => id,
            Self::Balancer => MemberId(0),
        }
    }
}

impl Channel {
    /// Connects on first use, and detects a dead connection as `config` says.
    pub(crate) fn open(
        network: &SimNetwork,
        client: End,
        server: Server,
        config: &ClientConfig,
    ) -> Self {
        let pings =
            Pings { interval: config.keep_alive_interval, timeout: config.keep_alive_timeout };
        let link = Arc::new(Link {
            network: network.clone(),
            channel: connection::Channel::new(network, client).with_pings(pings),
            server,
            chosen: Mutex::default(),
            connect_timeout: config.connect_timeout,
            tap: network.transcript().tap(client.id, server.id()),
        });
        Self(Arc::new(move |request| {
            let failed = |error: PeerError| Status::unavailable(error.to_string()).into_http();
            link.clone().call(request).map(move |result| result.unwrap_or_else(failed)).boxed()
        }))
    }
}

impl From<tonic::transport::Channel> for Channel {
    fn from(channel: tonic::transport::Channel) -> Self {
        Self(Arc::new(move |request| {
            let mut channel = channel.clone();
            let call = async move {
                std::future::poll_fn(|context| channel.poll_ready(context)).await?;
                channel.call(request).await
            };
            let failed = |error| Status::from_error(Box::new(error)).into_http();
            call.map(move |result| result.unwrap_or_else(failed)).boxed()
        }))
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        (self.0)(request).map(Ok).boxed()
    }
}

impl std::fmt::Debug for Channel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Channel")
    }
}

struct Link {
    network: SimNetwork,
    channel: connection::Channel,
    server: Server,
    /// The member to which the balancer has passed the last connection.
    chosen: Mutex<Option<MemberId>>,
    connect_timeout: Duration,
    tap: Tap,
}

impl Link {
    /// Returns the member that gets the next call.
    fn member(&self) -> MemberId {
        if let Server::Member(id) = self.server {
            return id;
        }
        let mut chosen = self.chosen.lock();
        if !chosen.is_some_and(|id| self.channel.is_open() && self.network.listens(id)) {
            *chosen = self.network.any_listening();
        }
        chosen.unwrap_or(self.server.id())
    }

    async fn call(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, PeerError> {
        let (server, mut routes) = self.network.reach_services(self.member()).await?;
        let connection = timeout(self.connect_timeout, self.channel.connect(server)).await;
        let late = |_| PeerError::new(PeerErrorKind::Timeout, "cannot connect in time");
        let connection = connection.map_err(late)??;
        let (tap, path) = (self.tap.clone(), request.uri().path().to_owned());
        let (request, reset) =
            (request.map(|body| tap.calls(&path, body)), CancellationToken::new());
        let request = request.map(|body| carry(body, &connection.up, &connection));
        let (at_server, is_reset) = (connection.clone(), reset.clone());
        let handler = async move {
            let handling = is_reset.run_until_cancelled_owned(routes.call(request)).await;
            let cancelled = || PeerError::new(PeerErrorKind::Unreachable, "cancelled");
            let Ok(response) = handling.ok_or_else(cancelled)?;
            Ok(response.map(|body| carry(body, &at_server.down, &at_server)))
        };
        let mut pending = ResetOnDrop(Some((connection.up.clone(), reset)));
        let response = connection.call(handler).await;
        pending.0 = None;
        Ok(response?.map(|body| tap.responses(&path, body)))
    }
}

/// Sends `RST_STREAM` for a call that has no response yet.
struct ResetOnDrop(Option<(Pipe, CancellationToken)>);

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if let Some((pipe, reset)) = self.0.take() {
            pipe.send(0, move || reset.cancel());
        }
    }
}

/// Sends a body through a pipe, and returns it as it is received.
fn carry(body: Body, pipe: &Pipe, connection: &Connection) -> Body {
    let size = |frame: &Result<Frame<Bytes>, Status>| {
        frame.as_ref().ok().and_then(Frame::data_ref).map_or(0, Bytes::len)
    };
    let broken = connection.broken.clone();
    let frames = pipe.stream(BodyStream::new(body).boxed(), size, broken.clone());
    let lost = || Err(Status::unavailable("connection reset"));
    let end = stream::once(async move { broken.is_cancelled().then(lost) }).filter_map(ready);
    Body::new(StreamBody::new(frames.chain(end)))
}
