//! Client connections, counted and limited: one too many is closed as soon as it is accepted. Each
//! call knows what is known of its connection.

use std::{
    io,
    sync::{Arc, atomic::AtomicBool},
};

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use quorate_proto::{ErrorDetails, Reason};
use quorate_tls::{Accepted, Acceptor, Stream as Secured};
use tokio::{
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tonic::{Status, transport::server::Connected};

use super::call_places::CallPlaces;
use crate::{
    activity::{PanicPlace, Panics},
    config::Limits,
    identity::Visitor,
    metrics::ConnectionMetrics,
    security::Gate,
    strangers::{Guarded, Stranger, Strangers},
};

/// Connections whose other side has yet to say who it is: of one more, the oldest is closed.
const HANDSHAKES_MAX: usize = 1_024;
/// One connection in so many may be of somebody who is not known, where everybody should be.
const STRANGERS_SHARE: usize = 4;

/// Lets at most `limits.connections_max` of the incoming connections be open at a time.
pub(crate) fn limit(
    incoming: impl Stream<Item = io::Result<TcpStream>> + Send + 'static,
    (acceptor, gate): (Acceptor, Gate),
    limits: Limits,
    metrics: ConnectionMetrics,
    panics: Panics,
) -> impl Stream<Item = io::Result<Connection>> {
    let places = Arc::new(Semaphore::new(limits.connections_max));
    let strangers = Strangers::new(limits.connections_max / STRANGERS_SHARE);
    let incoming = incoming.map_ok(|stream| {
        let from = stream.peer_addr().ok();
        (stream, from)
    });
    acceptor.accept_all(incoming, HANDSHAKES_MAX).filter_map(move |accepted| {
        let admit = |(accepted, from)| {
            let place = Place::take(&places, &metrics, &panics)?;
            let visitor = Visitor::new(&accepted, gate.clone(), from);
            let Accepted { stream, is_refused, .. } = accepted;
            let calls = CallPlaces::new(limits.connection_streams_max);
            let stranger = visitor.is_stranger().then(|| strangers.enter());
            let guard = stranger.clone();
            let other =
                OtherSide { calls, is_refused, visitor, stranger, is_logged: Arc::default() };
            Some(Guarded::new(stream, guard, Held { other, _place: place }))
        };
        std::future::ready(accepted.map(admit).transpose())
    })
}

/// What is known of the other side of a connection. Every call gets it among its extensions.
#[derive(Debug, Clone)]
pub(crate) struct OtherSide {
    /// Places for its calls.
    pub(crate) calls: CallPlaces,
    /// Whether it should have used TLS: each of its calls is refused.
    pub(crate) is_refused: bool,
    /// Who it is.
    pub(crate) visitor: Visitor,
    /// None: it is known who it is, or it need not be known.
    pub(crate) stranger: Option<Arc<Stranger>>,
    /// Whether it was logged who it is.
    pub(crate) is_logged: Arc<AtomicBool>,
}

impl OtherSide {
    /// Refuses a client that connected without TLS where it is required.
    pub(super) fn check(&self) -> Result<(), Status> {
        if !self.is_refused {
            return Ok(());
        }
        let message =
            "this coordinator accepts only connections with TLS: provide its CA certificate (--ca)";
        Err(ErrorDetails::new(Reason::Unauthenticated, message).into())
    }
}

/// A connection that holds its place under the limit while it is open.
pub(crate) type Connection = Guarded<Secured, Held>;

/// What it holds.
pub(crate) struct Held {
    other: OtherSide,
    _place: Place,
}

/// A connection's place under the limit.
struct Place {
    metrics: ConnectionMetrics,
    panics: Panics,
    _permit: OwnedSemaphorePermit,
}

impl Place {
    fn take(places: &Arc<Semaphore>, metrics: &ConnectionMetrics, panics: &Panics) -> Option<Self> {
        let Ok(permit) = places.clone().try_acquire_owned() else {
            metrics.refused.inc();
            tracing::debug!("a connection was refused: limits.connections_max is reached");
            return None;
        };
        metrics.open.inc();
        Some(Self { metrics: metrics.clone(), panics: panics.clone(), _permit: permit })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.metrics.open.dec();
        // The task that serves it is unwound, and takes the connection along.
        if std::thread::panicking() {
            self.panics.caught(PanicPlace::Connection, "a client must reconnect");
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = OtherSide;

    fn connect_info(&self) -> OtherSide {
        self.held.other.clone()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;

    use super::*;
    use crate::metrics::Metrics;

    #[tokio::test]
    async fn one_connection_too_many_is_closed_and_a_place_is_given_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let metrics = Metrics::new().connections;
        let (limits, panics) =
            (Limits { connections_max: 1, ..Limits::default() }, Panics::default());
        let (incoming, door) =
            (TcpListenerStream::new(listener), (Acceptor::plain(), Gate::open()));
        let mut accepted = Box::pin(limit(incoming, door, limits, metrics.clone(), panics.clone()));
        let _first = TcpStream::connect(address).await.unwrap();
        let place = accepted.next().await.unwrap().unwrap();
        let second = TcpStream::connect(address).await.unwrap();
        let closed = async {
            second.readable().await.unwrap();
            second.try_read(&mut [0]).unwrap()
        };
        tokio::select! {
            biased;
            admitted = accepted.next() => panic!("there was no place: {}", admitted.is_some()),
            read = closed => assert_eq!(read, 0, "closed"),
        }
        assert_eq!((metrics.open.get(), metrics.refused.get()), (1, 1));
        drop(place);
        let _third = TcpStream::connect(address).await.unwrap();
        let place = accepted.next().await.unwrap().unwrap();
        assert_eq!((metrics.open.get(), metrics.refused.get()), (1, 1));
        let panicked = tokio::spawn(async move {
            let _place = place;
            panic!("a bug");
        });
        panicked.await.unwrap_err();
        assert_eq!((metrics.open.get(), panics.count(PanicPlace::Connection)), (0, 1));
    }
}
