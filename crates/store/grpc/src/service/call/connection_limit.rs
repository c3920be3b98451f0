//! Counts and limits client connections. An excess connection is closed as soon as it is accepted.
//! Each call gets its connection's context.

use std::{
    io,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use quorate_control::activity::{PanicPlace, Panics};
use quorate_platform::log;
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::{
    config::Limits,
    overload::{Descriptor, Descriptors},
    security::AuthPolicy,
    unauthenticated::{
        ConnectionInfo, Control, Guarded, PendingConnection, UnauthenticatedConnections,
    },
};
use quorate_tls::{Accepted, Acceptor, Stream as Secured};
use tokio::net::TcpStream;
use tonic::Status;

use crate::{
    identity::PeerIdentity,
    metrics::ConnectionMetrics,
    rpc::response_memory::{Outlet, ResponseMemory},
};

/// Where authentication is required, at most one in this many connections may be unauthenticated.
const UNAUTHENTICATED_SHARE: usize = 4;
/// Maximum number of unsent response bytes that the kernel may buffer per socket.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// The resource budgets shared by a coordinator's client and HTTP listeners.
#[derive(Debug, Clone)]
pub struct Budgets {
    /// The budget of file descriptors.
    pub descriptors: Descriptors,
    /// The budget of memory for responses.
    pub responses: Arc<ResponseMemory>,
}

/// Keeps the open connections within `limits.connections_max` and the file descriptor limit.
/// `panics` is set once there is a coordinator.
pub fn limit(
    incoming: impl Stream<Item = io::Result<TcpStream>> + Send + 'static,
    (acceptor, auth_policy): (Acceptor, AuthPolicy),
    (limits, Budgets { descriptors, responses }): (Limits, Budgets),
    metrics: ConnectionMetrics,
    panics: Arc<OnceLock<Panics>>,
) -> impl Stream<Item = io::Result<Connection>> {
    let unauthenticated = UnauthenticatedConnections::default();
    let unauthenticated_max =
        limits.connections_max.min(descriptors.clients_max()) / UNAUTHENTICATED_SHARE;
    let incoming = incoming.map_ok(|stream| {
        limit_unsent(&stream);
        let from = stream.peer_addr().ok().map(quorate_platform::net::canonical);
        (stream, from)
    });
    acceptor.accept_all(incoming, descriptors.pending_max).filter_map(move |accepted| {
        let admit = |(accepted, from)| {
            let place = Place::take(descriptors.client(limits.connections_max), &metrics, &panics)?;
            let peer_identity = PeerIdentity::new(&accepted, auth_policy.clone(), from);
            let Accepted { stream, is_refused, .. } = accepted;
            let control = Control::new(from);
            let pending_connection = peer_identity
                .is_unauthenticated()
                .then(|| unauthenticated.enter(&control, unauthenticated_max));
            let (outlet, is_logged) = (Outlet::new(&responses, &control), Arc::default());
            let other = ConnectionContext {
                outlet,
                is_refused,
                peer_identity,
                pending_connection,
                is_logged,
            };
            Some(Guarded::new(stream, control, Held { other, _place: place }))
        };
        std::future::ready(accepted.map(admit).transpose())
    })
}

/// Keeps an unread response out of the kernel, where megabytes per socket would count against a container's memory, but
/// against no budget here. It also shows the progress of a slow reader in small steps.
pub(crate) fn limit_unsent(stream: &TcpStream) {
    if let Err(error) = quorate_platform::net::limit_unsent(stream, UNSENT_BYTES_MAX) {
        log::debug!(%error, "cannot limit the unsent bytes of a socket");
    }
}

/// The context of a client connection. Every call gets it as a request extension.
#[derive(Debug, Clone)]
pub struct ConnectionContext {
    /// The memory budget for its responses.
    pub outlet: Arc<Outlet>,
    /// Whether the client connected without required TLS. Each of its calls is then rejected.
    pub(crate) is_refused: bool,
    /// The peer's identity.
    pub peer_identity: PeerIdentity,
    /// Its entry among the unauthenticated connections. `None` if it was authenticated on connect
    /// or need not be.
    pub(crate) pending_connection: Option<Arc<PendingConnection>>,
    /// Whether its account was written to the audit log.
    pub(crate) is_logged: Arc<AtomicBool>,
}

impl ConnectionContext {
    /// Refuses a client that connected without TLS where it is required.
    pub(crate) fn check(&self) -> Result<(), Status> {
        if !self.is_refused {
            return Ok(());
        }
        let message =
            "this coordinator accepts only connections with TLS: provide its CA certificate (--ca)";
        Err(ErrorDetails::new(Reason::Unauthenticated, message).into())
    }
}

/// A client connection, which counts against the connection limit while it is open.
pub(crate) type Connection = Guarded<Secured, Held>;

/// The context and the slot that an open connection holds.
pub struct Held {
    other: ConnectionContext,
    _place: Place,
}

/// A connection's slot under the connection limit.
struct Place {
    metrics: ConnectionMetrics,
    panics: Arc<OnceLock<Panics>>,
    _descriptor: Descriptor,
}

impl Place {
    fn take(
        descriptor: Option<Descriptor>,
        metrics: &ConnectionMetrics,
        panics: &Arc<OnceLock<Panics>>,
    ) -> Option<Self> {
        let Some(descriptor) = descriptor else {
            metrics.refused.inc();
            log::debug!(
                "a connection was refused: limits.connections_max or the file descriptor limit is reached"
            );
            return None;
        };
        metrics.open.inc();
        Some(Self { metrics: metrics.clone(), panics: panics.clone(), _descriptor: descriptor })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.metrics.open.dec();
        // The serving task is unwinding, which drops the connection.
        if std::thread::panicking()
            && let Some(panics) = self.panics.get()
        {
            panics.caught(PanicPlace::Connection, "a client must reconnect");
        }
    }
}

impl ConnectionInfo for Held {
    type Info = ConnectionContext;

    fn info(&self) -> ConnectionContext {
        self.other.clone()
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
        let (incoming, tls) =
            (TcpListenerStream::new(listener), (Acceptor::plain(), AuthPolicy::open()));
        let responses = ResponseMemory::new(1 << 30, &limits, &Metrics::new()).unwrap();
        let limits = (limits, Budgets { descriptors: Descriptors::of_process(false), responses });
        let mut accepted = Box::pin(limit(
            incoming,
            tls,
            limits,
            metrics.clone(),
            Arc::new(panics.clone().into()),
        ));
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
