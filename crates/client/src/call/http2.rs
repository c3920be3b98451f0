//! HTTP/2 connections to an endpoint, which may be a coordinator or a proxy.
//!
//! This uses hyper and not tonic's channel, which hides the peer's limit on concurrent streams.
//!
//! Invariants: the body of a request is not polled before its connection is open. A request is sent again only if
//! hyper returns it untouched.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared, poll_fn},
};
use http::{HeaderValue, Request, Response, Uri, header::USER_AGENT};
use hyper::client::conn::http2::{Builder, Connection, SendRequest};
use hyper_util::{
    client::legacy::connect::HttpConnector,
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use parking_lot::Mutex;
use quorate_platform::log;
use quorate_tls::{
    Connector, Stream,
    internal::{HANDSHAKE_MAX, Name, dial, rotating},
};
use tokio::{runtime::Handle, sync::oneshot};
use tonic::{ConnectError, Status, body::Body};

use crate::{
    access::security::Security,
    config::{ClientConfig, Endpoint},
    error::Error,
};

/// The HTTP/2 flow-control window of a stream. It bounds what a slow consumer leaves unread.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The window of a connection is HTTP/2's maximum, so that unread streams cannot stall other calls
/// and keep-alives. h2 also derives from it how many small unread frames close the connection.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// By this prefix, a coordinator knows a client that reconnects by itself.
const AGENT: &str = concat!("quorate/", env!("CARGO_PKG_VERSION"));

type Driver = Mutex<Connection<TokioIo<Stream>, Body, TokioExecutor>>;
type Opening = Shared<BoxFuture<'static, Result<Arc<Socket>, Status>>>;

/// Opens the connections to one endpoint. Each begins with the next address of its name.
#[derive(Debug)]
pub(crate) struct Dialer {
    uri: Uri,
    /// The host, unless that is an IP address.
    name: Option<Name>,
    connector: Connector,
    keep_alive_interval: Duration,
    keep_alive_timeout: Duration,
    runtime: Handle,
    /// The limit on concurrent streams of the last connection that began to respond.
    streams_max: AtomicUsize,
}

/// A connection that opens on first use, and again when it has closed.
#[derive(Debug)]
pub(crate) struct Http2 {
    dialer: Arc<Dialer>,
    opening: Mutex<Option<Opening>>,
}

/// An open connection.
#[derive(Debug)]
struct Socket {
    sender: SendRequest<Body>,
    driver: Weak<Driver>,
    has_responded: AtomicBool,
}

impl Dialer {
    /// Must be called within the runtime that is to run the connections.
    pub(crate) fn new(
        endpoint: &Endpoint,
        config: &ClientConfig,
        security: &Security,
    ) -> Result<Self, Error> {
        let uri: Uri = format!("http://{endpoint}").parse().map_err(|error| {
            Error::invalid("endpoints", format!("{:?}: {error}", endpoint.as_str()))
        })?;

        // A failover to this endpoint must not depend on the name server.
        let name = uri.host().and_then(Name::of);
        if let Some(name) = &name {
            name.refresh();
        }

        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(config.connect_timeout));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(config.keep_alive_timeout));
        let connector = security
            .connector(tcp, config.connect_timeout.max(HANDSHAKE_MAX))
            .map_err(|error| Error::invalid("security", error.to_string()))?;

        Ok(Self {
            uri,
            name,
            connector: rotating(connector),
            keep_alive_interval: config.keep_alive_interval,
            keep_alive_timeout: config.keep_alive_timeout,
            runtime: Handle::current(),
            streams_max: AtomicUsize::new(usize::MAX),
        })
    }

    /// Returns the peer's limit on the concurrent streams of a connection, or `usize::MAX` before its first response.
    pub(crate) fn streams_max(&self) -> usize {
        self.streams_max.load(Ordering::Relaxed)
    }

    /// Returns the host name, if no lookup of it has succeeded yet.
    pub(crate) fn unresolved(&self) -> Option<&str> {
        self.name.as_ref()?.unresolved()
    }

    /// Opens a connection in the background, so that it outlasts the call that needed it first.
    fn open(self: &Arc<Self>) -> Opening {
        let (opened, socket) = oneshot::channel();
        self.runtime.spawn(self.clone().run(opened));
        let stopped = |_| Err(not_connected("the client's runtime has stopped".into()));
        socket.map(move |socket| socket.unwrap_or_else(stopped)).boxed().shared()
    }

    /// Opens a connection, and drives it until it closes.
    async fn run(self: Arc<Self>, mut opened: oneshot::Sender<Result<Arc<Socket>, Status>>) {
        let handshake = tokio::select! {
            biased;
            () = opened.closed() => return,
            handshake = self.handshake() => handshake,
        };
        let (sender, driver) = match handshake {
            Ok((sender, driver)) => (sender, Arc::new(driver)),
            Err(error) => return drop(opened.send(Err(not_connected(error)))),
        };

        let has_responded = AtomicBool::new(false);
        let socket = Socket { sender, driver: Arc::downgrade(&driver), has_responded };
        // If nobody waits any more, dropping the socket closes the connection.
        drop(opened.send(Ok(Arc::new(socket))));
        if let Err(error) = poll_fn(|context| driver.lock().poll_unpin(context)).await {
            log::debug!(uri = %self.uri, %error, "a connection was lost");
        }
    }

    /// Does not wait for the peer's settings, which a starting coordinator sends only after the first request.
    async fn handshake(
        &self,
    ) -> Result<(SendRequest<Body>, Driver), Box<dyn std::error::Error + Send + Sync>> {
        let (stream, _) = dial(&self.connector, &self.uri, &|_| ()).await?;
        let mut settings = Builder::new(TokioExecutor::new());
        settings
            .timer(TokioTimer::new())
            .keep_alive_interval(self.keep_alive_interval)
            .keep_alive_timeout(self.keep_alive_timeout)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            // Responses to cancelled calls count toward this limit. It covers the connection's
            // whole lifetime, so any limit would eventually close the connection and its streams.
            .max_local_error_reset_streams(None);
        let (sender, driver) = settings.handshake(TokioIo::new(stream)).await?;
        Ok((sender, Mutex::new(driver)))
    }

    /// Adds the endpoint to the path of a request.
    fn address(&self, request: &mut Request<Body>) {
        let mut parts = self.uri.clone().into_parts();
        parts.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from_parts(parts).expect("a gRPC request has a path");
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
    }
}

impl Http2 {
    pub(crate) fn new(dialer: Arc<Dialer>) -> Self {
        Self { dialer, opening: Mutex::default() }
    }

    /// Sends a request, and waits for the headers of its response.
    pub(crate) async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        self.dialer.address(&mut request);
        let mut is_resent = false;
        loop {
            let socket = self.opening().await?;
            let mut failure = match socket.sender.clone().try_send_request(request).await {
                Ok(response) => {
                    self.note_settings(&socket);
                    return Ok(response.map(Body::new));
                }
                Err(failure) => failure,
            };

            // After a GOAWAY, hyper closes the connection only when it is given the next request.
            match failure.take_message() {
                Some(unsent) if !is_resent => request = unsent,
                _ => return Err(Status::from_error(failure.into_error().into())),
            }
            is_resent = true;
        }
    }

    /// Returns the connection that is open or being opened.
    fn opening(&self) -> Opening {
        let mut opening = self.opening.lock();
        opening.take_if(|opening| match opening.peek() {
            Some(Ok(socket)) => socket.sender.is_closed(),
            Some(Err(_)) => true,
            None => false,
        });
        opening.get_or_insert_with(|| self.dialer.open()).clone()
    }

    /// The peer's settings precede its first response.
    fn note_settings(&self, socket: &Socket) {
        if !socket.has_responded.swap(true, Ordering::Relaxed)
            && let Some(driver) = socket.driver.upgrade()
        {
            let streams_max = driver.lock().current_max_send_streams();
            self.dialer.streams_max.store(streams_max, Ordering::Relaxed);
        }
    }
}

fn not_connected(cause: Box<dyn std::error::Error + Send + Sync>) -> Status {
    Status::from_error(Box::new(ConnectError(cause)))
}
