//! Links between workers: one stream each, which carries the messages of all edges from one worker to another.
//!
//! The side that sends messages is the client. Both sides first exchange greetings, so that a link
//! never reaches a restarted worker, or one of another cluster. With TLS, the receiver authorizes
//! the sender for each network. This module owns the transport, and must not know what frames mean.

mod authorize;
mod connect;
mod connection;
mod inbound;
mod serve;
mod wire;

use std::time::Duration;

use quorate_client::Client;
use quorate_proto::v1;
use quorate_tls::Certificates;

pub(crate) use self::{
    authorize::Authorizer,
    connect::{CallError, connect},
    inbound::Inbound,
    serve::LinkServer,
};
use crate::{
    flow::{LinkId, PeerId},
    shared_flow::SharedFlow,
};

/// The address prefix of a worker whose links require TLS.
pub(crate) const SECURED: &str = "https://";
/// How long coordinators may take to authorize a sender: enough for an election.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The gRPC metadata key of a sender's ticket.
const TICKET: &str = "quorate-ticket-bin";
/// The target size of a frame.
const FRAME_BYTES_MAX: u64 = 64 << 10;
/// A frame's allowance beyond one message of the maximum size, mostly for the numbers of edges.
const FRAME_OVERHEAD_BYTES: usize = 16 << 20;
/// The HTTP/2 flow-control window of a link: enough for fast networks with some latency.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The window of a connection, which sets h2's limit against floods of small frames: each unread one
/// counts as up to 256 bytes, and half this window closes the connection. That allows a link's
/// whole window in frames of 32 bytes.
const CONNECTION_WINDOW_BYTES: u32 = 16 * STREAM_WINDOW_BYTES;
/// Maximum number of links on a connection, which bounds its unread data. Senders open one.
const STREAMS_MAX: u32 = 4;
/// Timeout for the peer's greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of pending handshakes. Beyond it, the oldest is closed.
const HANDSHAKES_MAX: usize = 1_024;
/// The interval of keep-alive pings on an idle link.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a keep-alive ping, after which the link counts as broken.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The identity and credentials of this side of a link.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) cluster_id: u64,
    /// This worker, or `None` for a caller outside the network.
    pub(crate) own: Option<PeerId>,
    pub(crate) message_bytes_max: usize,
    /// The client that holds this side's credentials and gets its tickets.
    pub(crate) client: Client,
}

/// Returns whether `certificates` include a server certificate.
pub(crate) fn can_serve(certificates: &Certificates) -> bool {
    certificates.now().certificate().is_some_and(|certificate| certificate.is_server)
}

impl Identity {
    fn greeting(&self, to: Option<&PeerId>) -> v1::LinkGreeting {
        let worker =
            |peer: Option<&PeerId>| peer.map(|it| it.worker.to_string()).unwrap_or_default();
        let session = |peer: Option<&PeerId>| peer.map(|it| it.session.into());
        v1::LinkGreeting {
            cluster_id: self.cluster_id,
            worker: worker(self.own.as_ref()),
            session: session(self.own.as_ref()),
            to_worker: worker(to),
            to_session: session(to),
        }
    }

    fn frame_bytes_max(&self) -> usize {
        self.message_bytes_max + FRAME_OVERHEAD_BYTES
    }
}

/// A link that is registered with the flow, until it is closed or dropped.
#[derive(Debug)]
struct OpenLink {
    flow: SharedFlow,
    id: LinkId,
}

impl OpenLink {
    fn new(flow: SharedFlow, peer: Option<PeerId>) -> Self {
        let id = flow.with(|flow| flow.link_up(peer));
        Self { flow, id }
    }

    /// Decodes a received frame and applies it to the flow.
    ///
    /// # Errors
    /// Fails if the peer violates the protocol.
    fn apply(&self, frame: v1::LinkFrame) -> Result<(), String> {
        let frame = wire::from_wire(frame).map_err(|error| error.to_string())?;
        self.flow.with(|flow| flow.take_in(self.id, frame)).map_err(|error| error.to_string())
    }

    fn close(&self) {
        self.flow.with(|flow| flow.link_down(self.id));
    }

    /// Waits for the next frame to send. Returns `None` once the link is closed.
    async fn next_frame(&self) -> Option<v1::LinkFrame> {
        self.flow.frame(self.id, FRAME_BYTES_MAX).await.map(wire::to_wire)
    }
}

impl Drop for OpenLink {
    fn drop(&mut self) {
        self.close();
    }
}
