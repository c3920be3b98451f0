//! Connections for HTTP, which may be secured.

use std::{io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use axum::{
    extract::connect_info::Connected,
    serve::{IncomingStream, Listener},
};
use futures::{Stream, StreamExt as _, stream};
use quorate_tls::{Acceptor, Stream as Secured};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    time::timeout,
};

use crate::{
    identity::Visitor,
    security::Gate,
    service::{call_places::CallPlaces, connection_limit::OtherSide},
    strangers::{Guarded, Strangers},
};

/// Connections whose other side has yet to say who it is: of one more, the oldest is closed.
const HANDSHAKES_MAX: usize = 256;
/// Calls of one connection at a time: HTTP/1.1 has one, and perhaps another that was broken off.
const CALLS_MAX: u32 = 4;
/// Open connections: of one more, the oldest is closed.
const CONNECTIONS_MAX: usize = 1_024;

/// What somebody is told who connects without TLS where it is required.
const NEEDS_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    this address accepts only connections with TLS: use https://\n";

/// How long it may take to tell somebody that.
const REFUSING_MAX: Duration = Duration::from_secs(1);

/// Tells who should have used TLS. Its request is read before: else the answer could be lost.
async fn refuse(mut stream: Secured) -> io::Result<()> {
    let mut request = [0; 4 << 10];
    let _ = stream.read(&mut request).await?;
    stream.write_all(NEEDS_TLS).await?;
    stream.shutdown().await
}

/// What calls learn of a connection.
fn other_side(visitor: Visitor) -> OtherSide {
    let calls = CallPlaces::new(CALLS_MAX);
    OtherSide { calls, is_refused: false, visitor, stranger: None, is_logged: Arc::default() }
}

/// See the module.
pub(super) struct SecuredListener {
    address: SocketAddr,
    accepted: Pin<Box<dyn Stream<Item = (Guarded<Secured>, OtherSide)> + Send>>,
    gate: Gate,
}

impl SecuredListener {
    pub(super) fn new(
        listener: TcpListener,
        (acceptor, gate): (Acceptor, Gate),
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let incoming = stream::unfold(listener, |mut listener| async {
            Some((Ok(Listener::accept(&mut listener).await), listener))
        });
        let accepted = acceptor.accept_all(incoming, HANDSHAKES_MAX);
        let (known, open) = (gate.clone(), Strangers::new(CONNECTIONS_MAX));
        let accepted = accepted.filter_map(move |accepted| {
            let visitor = accepted.ok().and_then(|(accepted, from)| {
                let visitor = Visitor::new(&accepted, known.clone(), Some(from));
                if accepted.is_refused {
                    tokio::spawn(timeout(REFUSING_MAX, refuse(accepted.stream)));
                    return None;
                }
                let other = other_side(visitor);
                Some((Guarded::new(accepted.stream, Some(open.enter()), ()), other))
            });
            std::future::ready(visitor)
        });
        Ok(Self { address, accepted: Box::pin(accepted), gate })
    }
}

impl Listener for SecuredListener {
    type Io = Guarded<Secured>;
    type Addr = OtherSide;

    async fn accept(&mut self) -> (Guarded<Secured>, OtherSide) {
        // Other tasks run first, so a flood of connections waits in the kernel's backlog, and not in the
        // run queue ahead of heartbeats.
        tokio::task::yield_now().await;
        match self.accepted.next().await {
            Some(accepted) => accepted,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<OtherSide> {
        let (gate, from) = (self.gate.clone(), Some(self.address));
        Ok(other_side(Visitor { holder: None, is_secured: false, gate, from }))
    }
}

/// What requests learn of their connection.
impl Connected<IncomingStream<'_, SecuredListener>> for OtherSide {
    fn connect_info(stream: IncomingStream<'_, SecuredListener>) -> Self {
        stream.remote_addr().clone()
    }
}
