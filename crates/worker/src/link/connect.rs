//! The client side of a link.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream;
use hyper_util::client::legacy::connect::HttpConnector;
use quorate_client::{dataflow::senders, internal::is_denial};
use quorate_proto::v1::{self, link_service_client::LinkServiceClient};
use quorate_tls::{Connector, Expected, internal::HANDSHAKE_MAX};
use tokio::{sync::oneshot, time::timeout};
use tonic::{Code, Request, Status, Streaming, metadata::MetadataValue, transport::Endpoint};

use super::{
    CHECK_TIMEOUT, CONNECTION_WINDOW_BYTES, GREETING_TIMEOUT, Identity, KEEP_ALIVE_INTERVAL,
    KEEP_ALIVE_TIMEOUT, OpenLink, SECURED, STREAM_WINDOW_BYTES, TICKET,
};
use crate::{flow::PeerId, shared_flow::SharedFlow};

const NO_TLS: &str = "it requires TLS: provide a CA, and a client certificate or a token";

/// The reason why a link could not be established, or has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("{0:?} is not a valid address")]
    Address(String),
    /// The sender lacks a permission or a credential.
    #[error("{0}")]
    Denied(String),
    #[error("cannot connect: {0}")]
    Connect(String),
    #[error("refused: {0}")]
    Refused(String),
    #[error("the connection was lost: {0}")]
    Broken(String),
    #[error("protocol violation by the peer: {0}")]
    ProtocolViolation(String),
}

impl CallError {
    /// Converts the status with which the receiver ended a link.
    fn of_status(status: &Status, otherwise: fn(String) -> Self) -> Self {
        let why = status.message().to_owned();
        match status.code() {
            Code::PermissionDenied | Code::Unauthenticated => Self::Denied(why),
            Code::FailedPrecondition => Self::Refused(why),
            _ => otherwise(why),
        }
    }
}

/// An established outbound link. Dropping it closes the link.
#[derive(Debug)]
pub(crate) struct OutboundLink {
    link: Arc<OpenLink>,
    incoming: Streaming<v1::LinkFrame>,
}

impl OutboundLink {
    /// Carries frames until the link breaks.
    pub(crate) async fn run(mut self) -> CallError {
        loop {
            match self.incoming.message().await {
                Ok(Some(frame)) => {
                    if let Err(why) = self.link.apply(frame) {
                        return CallError::ProtocolViolation(why);
                    }
                }
                Ok(None) => return CallError::Broken("the peer closed the link".into()),
                Err(status) => return CallError::of_status(&status, CallError::Broken),
            }
        }
    }
}

/// Closes the link explicitly: the connection keeps the outgoing stream alive, but responses would
/// no longer be read.
impl Drop for OutboundLink {
    fn drop(&mut self) {
        self.link.close();
    }
}

/// Connects to a worker and exchanges greetings.
///
/// # Errors
/// Fails if the worker is unreachable, is not `peer`, or denies this sender.
pub(crate) async fn connect(
    flow: SharedFlow,
    identity: &Identity,
    peer: PeerId,
    address: &str,
    connect_timeout: Duration,
) -> Result<OutboundLink, CallError> {
    let connector = connector(identity, address, connect_timeout)?;
    let ticket = ticket(identity, &peer, address).await?;
    let host = address.strip_prefix(SECURED).unwrap_or(address);
    let endpoint = Endpoint::from_shared(format!("http://{host}"))
        .map_err(|_| CallError::Address(address.to_owned()))?
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
    let channel = endpoint.connect_with_connector(connector).await;
    let channel = channel.map_err(|error| CallError::Connect(innermost(&error)))?;
    let bytes_max = identity.frame_bytes_max();
    let mut client = LinkServiceClient::new(channel)
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);

    let greeting = v1::LinkFrame {
        greeting: Some(identity.greeting(Some(&peer))),
        ..v1::LinkFrame::default()
    };
    let (open, opened) = oneshot::channel::<Arc<OpenLink>>();
    let frames = stream::unfold(Outgoing::Greeting(Box::new(greeting), opened), Outgoing::next);
    let mut request = Request::new(frames);
    if !ticket.is_empty() {
        request.metadata_mut().insert_bin(TICKET, MetadataValue::from_bytes(&ticket));
    }
    let answered = async {
        let mut incoming = client.link(request).await?.into_inner();
        let first = incoming.message().await?;
        Ok::<_, Status>((incoming, first))
    };
    let incoming = match timeout(GREETING_TIMEOUT, answered).await {
        Ok(Ok((incoming, Some(v1::LinkFrame { greeting: Some(_), .. })))) => incoming,
        Ok(Ok(_)) => return Err(CallError::Refused("it did not identify itself".into())),
        Ok(Err(status)) => return Err(CallError::of_status(&status, CallError::Refused)),
        Err(_) => {
            return Err(CallError::Refused(format!("no response within {GREETING_TIMEOUT:?}")));
        }
    };
    let link = Arc::new(OpenLink::new(flow, Some(peer)));
    // Releases the outgoing stream, which waits for the link.
    let _ = open.send(link.clone());
    Ok(OutboundLink { link, incoming })
}

/// Gets the ticket that replaces this side's token on a link with TLS. Empty if none is needed, or
/// this side has only a certificate.
async fn ticket(identity: &Identity, peer: &PeerId, address: &str) -> Result<Bytes, CallError> {
    let issue = senders::issue_ticket(&identity.client, peer.session);
    let Some(issue) = issue.filter(|_| address.starts_with(SECURED)) else {
        return Ok(Bytes::new());
    };
    match issue.timeout(CHECK_TIMEOUT).await {
        Ok(response) => Ok(response.value),
        Err(error) if is_denial(&error) => Err(CallError::Denied(error.message().to_owned())),
        Err(error) => {
            Err(CallError::Connect(format!("no coordinator has issued a ticket: {error}")))
        }
    }
}

/// Builds a connector, with TLS if the address's scheme requires it.
fn connector(
    identity: &Identity,
    address: &str,
    connect_timeout: Duration,
) -> Result<Connector, CallError> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(connect_timeout));
    if !address.starts_with(SECURED) {
        return Ok(Connector::plain(tcp));
    }
    let certificates = identity.client.security().certificates().cloned();
    let certificates = certificates.ok_or_else(|| CallError::Denied(NO_TLS.into()))?;
    let connector = Connector::secured(tcp, certificates, &Expected::Host, HANDSHAKE_MAX);
    connector.map(Connector::monitored).map_err(|error| CallError::Connect(error.to_string()))
}

/// The state of the outgoing stream: it sends a greeting, waits for the peer's, then sends frames.
enum Outgoing {
    Greeting(Box<v1::LinkFrame>, oneshot::Receiver<Arc<OpenLink>>),
    Waiting(oneshot::Receiver<Arc<OpenLink>>),
    Open(Arc<OpenLink>),
}

impl Outgoing {
    async fn next(self) -> Option<(v1::LinkFrame, Self)> {
        let link = match self {
            Self::Greeting(greeting, opened) => return Some((*greeting, Self::Waiting(opened))),
            Self::Waiting(opened) => opened.await.ok()?,
            Self::Open(link) => link,
        };
        let frame = link.next_frame().await?;
        Some((frame, Self::Open(link)))
    }
}

fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
