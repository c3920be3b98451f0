//! Accepts and serves HTTP/1 and HTTP/2 connections, with or without TLS.
//!
//! A browser puts the calls and streams of all its tabs on one HTTP/2 connection, so a connection
//! gets limits like those of a gRPC client. `axum::serve` cannot set them. Must not depend on any
//! route.
//!
//! When there are more connections than the file descriptor limit allows, the oldest is closed, so
//! a probe can always connect.

use std::{io, pin::pin, sync::Arc, time::Duration};

use axum::{Extension, Router, extract::ConnectInfo, serve::Listener};
use futures::{StreamExt as _, stream};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use quorate_platform::log;
use quorate_replica::{
    overload::Descriptor,
    security::AuthPolicy,
    unauthenticated::{Control, Guarded, PendingConnection, UnauthenticatedConnections},
};
use quorate_tls::{Acceptor, Stream as Secured};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    time::{Instant, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::Layer as _;

use crate::{
    identity::PeerIdentity,
    rpc::response_memory::Outlet,
    service::call::connection_limit::{Budgets, ConnectionContext, limit_unsent},
};

/// The minimum time between two warnings about too many connections.
const WARN_EVERY: Duration = Duration::from_secs(10);
/// Caps `limits.connection_streams_max`: a request occupies memory here before its sender is authenticated.
const CALLS_MAX: u32 = 256;
/// How often an idle HTTP/2 connection is pinged, so that a vanished client does not keep its streams.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// How long open requests may take at shutdown. A client that has stopped reading must not delay it further.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// The response to a plaintext connection where TLS is required.
const NEEDS_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    this address accepts only connections with TLS: use https://\n";
/// Time limit for sending that response.
const REFUSING_MAX: Duration = Duration::from_secs(1);

type Connection = Guarded<Secured, (Arc<PendingConnection>, Descriptor)>;

/// Serves until `shutdown`, then lets open requests finish. Each request gets a `ConnectInfo<ConnectionContext>`.
pub(super) async fn serve(
    listener: TcpListener,
    (acceptor, auth_policy): (Acceptor, AuthPolicy),
    routes: Router,
    (calls_max, Budgets { descriptors, responses }): (u32, Budgets),
    shutdown: CancellationToken,
) {
    let calls_max = calls_max.min(CALLS_MAX);
    let incoming = stream::unfold(listener, |mut listener| async {
        let (stream, from) = Listener::accept(&mut listener).await;
        // Events are small. This fails only on a connection that is already closed.
        let _ = stream.set_nodelay(true);
        limit_unsent(&stream);
        Some((Ok((stream, from)), listener))
    });
    let mut incoming = Box::pin(acceptor.accept_all(incoming, descriptors.pending_max));
    let (open, tasks, mut warn_at) =
        (UnauthenticatedConnections::default(), TaskTracker::new(), Instant::now());
    while let Some(Some(accepted)) = shutdown.run_until_cancelled(incoming.next()).await {
        let Ok((accepted, from)) = accepted else { continue };
        let (control, max) = (Control::new(Some(from)), descriptors.http_max());
        if open.count() >= max && warn_at <= Instant::now() {
            warn_at = Instant::now() + WARN_EVERY;
            log::warn!(
                max,
                descriptors = descriptors.limit,
                "too many HTTP connections, so the oldest are closed; use HTTP/2 or gRPC, or raise a low file \
                 descriptor limit"
            );
        }
        let peer_identity = PeerIdentity::new(&accepted, auth_policy.clone(), Some(from));
        let held = (open.enter(&control, max), descriptors.http());
        let stream = Guarded::new(accepted.stream, control.clone(), held);
        if accepted.is_refused {
            tasks.spawn(timeout(REFUSING_MAX, refuse(stream)));
        } else {
            let other = other_side(peer_identity, Outlet::new(&responses, &control));
            let protocols = protocols(calls_max);
            tasks.spawn(connection(stream, other, routes.clone(), protocols, shutdown.clone()));
        }
        // Other tasks run first, so a flood of connections waits in the kernel's backlog, and not in the
        // run queue ahead of heartbeats.
        tokio::task::yield_now().await;
    }
    drop(incoming);
    tasks.close();
    tasks.wait().await;
}

fn other_side(peer_identity: PeerIdentity, outlet: Arc<Outlet>) -> ConnectionContext {
    ConnectionContext {
        outlet,
        is_refused: false,
        peer_identity,
        pending_connection: None,
        is_logged: Arc::default(),
    }
}

fn protocols(calls_max: u32) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .max_concurrent_streams(calls_max)
        // A browser cancels all requests of a page together. The default closes the connection after 20.
        .max_pending_accept_reset_streams(usize::try_from(calls_max).ok());
    builder
}

async fn connection(
    stream: Connection,
    other: ConnectionContext,
    routes: Router,
    protocols: Builder<TokioExecutor>,
    shutdown: CancellationToken,
) {
    let service = TowerToHyperService::new(Extension(ConnectInfo(other)).layer(routes));
    let mut served = pin!(protocols.serve_connection(TokioIo::new(stream), service));
    match shutdown.run_until_cancelled(served.as_mut()).await {
        Some(Ok(())) => {}
        Some(Err(error)) => log::debug!(%error, "an HTTP connection failed"),
        None => {
            served.as_mut().graceful_shutdown();
            drop(timeout(DRAIN_MAX, served).await);
        }
    }
}

/// Reads the request first: closing a socket with unread data could discard the response.
async fn refuse(mut stream: Connection) -> io::Result<()> {
    let mut request = [0; 4 << 10];
    let _ = stream.read(&mut request).await?;
    stream.write_all(NEEDS_TLS).await?;
    stream.shutdown().await
}
