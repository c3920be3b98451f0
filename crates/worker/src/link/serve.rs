//! The server side of a link.

use std::{
    future::{Future, pending},
    io,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use quorate_proto::v1::{
    self,
    link_service_server::{LinkService, LinkServiceServer},
};
use quorate_tls::Acceptor;
use tokio::{net::TcpListener, time::timeout};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming, async_trait, transport::Server};

use super::{
    CONNECTION_WINDOW_BYTES, GREETING_TIMEOUT, HANDSHAKES_MAX, Identity, Inbound,
    KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, OpenLink, STREAM_WINDOW_BYTES, STREAMS_MAX, TICKET,
    authorize::{Authorizer, Permit},
    connection::{Connection, Remote},
};
use crate::shared_flow::SharedFlow;

/// The gRPC service that accepts links to a worker's processes.
#[derive(Debug, Clone)]
pub(crate) struct LinkServer {
    pub(crate) flow: SharedFlow,
    pub(crate) identity: Identity,
    /// `None` if links have no TLS, so that senders cannot be authenticated.
    pub(crate) authorizer: Option<Authorizer>,
    pub(crate) inbound: Inbound,
}

impl LinkServer {
    /// Serves until `end` completes.
    ///
    /// # Errors
    /// Fails if the listening socket fails.
    pub(crate) async fn serve(
        self,
        (listener, acceptor): (TcpListener, Acceptor),
        end: impl Future<Output = ()> + Send,
    ) -> io::Result<()> {
        let bytes_max = self.identity.frame_bytes_max();
        let service = LinkServiceServer::new(self)
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let incoming = TcpListenerStream::new(listener).map_ok(|socket| {
            // Best effort: without `TCP_NODELAY`, small frames are only delayed.
            let _ = socket.set_nodelay(true);
            let address = socket.peer_addr().map(|address| address.to_string());
            (socket, address.unwrap_or_default())
        });
        let accepted = acceptor.accept_all(incoming, HANDSHAKES_MAX);
        // Drop plaintext connections to a TLS port: the address tells senders that TLS is required.
        let accepted = accepted.try_filter(|(it, _)| std::future::ready(!it.is_refused));
        let incoming =
            accepted.map_ok(|(accepted, address)| Connection::new(accepted.stream, address.into()));
        let served = Server::builder()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(STREAMS_MAX)
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
            .add_service(service)
            .serve_with_incoming(incoming);
        tokio::select! {
            served = served => served.map_err(io::Error::other),
            // No graceful shutdown: streams end with their connections.
            () = end => Ok(()),
        }
    }

    /// Authenticates a sender, before any of its frames is read.
    async fn admit(&self, request: Request<()>) -> Result<Option<Permit>, Status> {
        // A foreign web page can post to this port with its user's certificate, but not with gRPC's content type.
        let content_type = request.metadata().get("content-type");
        if !content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc")) {
            return Err(Status::invalid_argument("the content type must be application/grpc"));
        }
        let Some(authorizer) = &self.authorizer else { return Ok(None) };
        let remote = request.extensions().get::<Remote>().cloned().unwrap_or_default();
        let ticket =
            request.metadata().get_bin(TICKET).map_or(Ok(Bytes::new()), |it| it.to_bytes());
        let ticket = ticket.map_err(|_| Status::unauthenticated("the ticket is malformed"))?;
        let permit = authorizer.admit(remote.certificate.clone(), ticket).await?;
        remote.set_authenticated();
        Ok(Some(permit))
    }

    fn check(&self, greeting: &v1::LinkGreeting) -> Result<(), Status> {
        let expected = self.identity.greeting(None);
        let is_same_worker =
            greeting.to_worker == expected.worker && greeting.to_session == expected.session;
        if greeting.cluster_id != expected.cluster_id {
            return Err(Status::failed_precondition("this worker belongs to another cluster"));
        } else if !is_same_worker {
            let message = format!("this is worker {}, under another session", expected.worker);
            return Err(Status::failed_precondition(message));
        }
        Ok(())
    }
}

#[async_trait]
impl LinkService for LinkServer {
    type LinkStream = BoxStream<'static, Result<v1::LinkFrame, Status>>;

    async fn link(
        &self,
        request: Request<Streaming<v1::LinkFrame>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let (metadata, extensions, mut incoming) = request.into_parts();
        let remote = extensions.get::<Remote>().cloned().unwrap_or_default();
        let permit = self.admit(Request::from_parts(metadata, extensions, ())).await?;
        let first = timeout(GREETING_TIMEOUT, incoming.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no greeting"))??;
        let greeting = first.and_then(|frame| frame.greeting);
        let greeting = greeting.ok_or_else(|| Status::invalid_argument("greeting: required"))?;
        self.check(&greeting)?;
        let counted = greeting.session.map(|it| self.inbound.open(it.into()));

        let greeting = Some(self.identity.greeting(None));
        let hello = v1::LinkFrame { greeting, ..v1::LinkFrame::default() };
        let link = OpenLink::new(self.flow.clone(), None);
        self.flow.with(|flow| flow.set_address(link.id, remote.address));
        let frames = stream::unfold(Some((link, permit, incoming, counted)), |state| async {
            let (link, permit, mut incoming, counted) = state?;
            match next(&link, permit.as_ref(), &mut incoming).await {
                Ok(Some(frame)) => Some((Ok(frame), Some((link, permit, incoming, counted)))),
                Ok(None) => None,
                Err(status) => Some((Err(status), None)),
            }
        });
        let frames = stream::once(async { Ok(hello) }).chain(frames);
        Ok(Response::new(frames.boxed()))
    }
}

/// Reads frames until there is one to send. Returns `None` once the peer has ended the link.
async fn next(
    link: &OpenLink,
    permit: Option<&Permit>,
    incoming: &mut Streaming<v1::LinkFrame>,
) -> Result<Option<v1::LinkFrame>, Status> {
    let mut revoked = std::pin::pin!(async {
        match permit {
            Some(permit) => permit.revoked().await,
            None => pending().await,
        }
    });
    loop {
        tokio::select! {
            refusal = &mut revoked => return Err(refusal),
            frame = incoming.message() => match frame? {
                Some(frame) => {
                    if let Some(permit) = permit {
                        permit.allow_opening(&frame).await?;
                    }
                    link.apply(frame).map_err(Status::invalid_argument)?;
                }
                None => return Ok(None),
            },
            frame = link.next_frame() => return Ok(frame),
        }
    }
}
