//! Links between workers: one stream each, which carries the messages of all edges from one worker to another.
//!
//! The side that sends messages calls. Both sides say who they are first, so that nobody talks to a worker that has started
//! anew, or to one of another cluster. With TLS, the receiver authorizes the sender for each network. Owns
//! the transport; must not know what frames mean.

mod authorize;
mod call;
mod connection;
mod serve;
mod wire;

use std::time::Duration;

use quorate_client::Client;
use quorate_proto::v1;
use quorate_tls::Certificates;

pub(crate) use self::{
    authorize::Authorizer,
    call::{CallError, call},
    serve::LinkServer,
};
use crate::{
    flow::{LinkId, PeerId},
    shared_flow::SharedFlow,
};

/// What the address of a worker begins with whose links are secured.
pub(crate) const SECURED: &str = "https://";
/// How long coordinators may take to authorize a sender: enough for an election.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The metadata with a sender's ticket.
const TICKET: &str = "quorate-ticket-bin";
/// How much is sent at once.
const FRAME_BYTES_MAX: u64 = 64 << 10;
/// What a frame may have beside one message of the largest size: numbers of edges, mostly.
const FRAME_OVERHEAD_BYTES: usize = 16 << 20;
/// How much may be on its way: enough for fast networks with some delay.
const WINDOW_BYTES: u32 = 4 << 20;
/// How long the other side may take to say who it is.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// Callers that have yet to say who they are: of more, the oldest is closed.
const HANDSHAKES_MAX: usize = 1_024;
/// How often a quiet link is tested.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the answer to a test may take before the link counts as broken.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Who this side is.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    /// The cluster.
    pub(crate) cluster_id: u64,
    /// This worker. None: a caller from outside the network.
    pub(crate) own: Option<PeerId>,
    /// The largest message.
    pub(crate) message_bytes_max: usize,
    /// Has this side's credentials, and gets its tickets.
    pub(crate) client: Client,
}

/// Whether these include a server certificate.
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

/// A link that is up, until it is closed or this is dropped.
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

    /// A frame has arrived.
    ///
    /// # Errors
    /// When the other side does not keep to the rules.
    fn take_in(&self, frame: v1::LinkFrame) -> Result<(), String> {
        let frame = wire::from_wire(frame).map_err(|error| error.to_string())?;
        self.flow.with(|flow| flow.take_in(self.id, frame)).map_err(|error| error.to_string())
    }

    fn close(&self) {
        self.flow.with(|flow| flow.link_down(self.id));
    }

    /// The next frame to send. None: the link is closed.
    async fn next_frame(&self) -> Option<v1::LinkFrame> {
        self.flow.frame(self.id, FRAME_BYTES_MAX).await.map(wire::to_wire)
    }
}

impl Drop for OpenLink {
    fn drop(&mut self) {
        self.close();
    }
}
