//! An accepted connection, which exposes the peer's identity to its links.
//!
//! Invariant: a TLS connection without a certificate is closed unless it presents a valid ticket within [`ANONYMOUS_MAX`].

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use quorate_tls::Stream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use tonic::transport::server::Connected;

const ANONYMOUS_MAX: Duration = Duration::from_secs(10);

/// An accepted stream with a deadline for authentication.
pub(super) struct Connection {
    stream: Stream,
    remote: Remote,
    deadline: Option<Pin<Box<Sleep>>>,
}

/// The other side of a connection.
#[derive(Debug, Clone, Default)]
pub(super) struct Remote {
    /// The peer's verified certificate, in DER. Empty if it has none.
    pub(super) certificate: Bytes,
    /// The peer's IP address and port.
    pub(super) address: Arc<str>,
    is_authenticated: Arc<AtomicBool>,
}

impl Remote {
    pub(super) fn set_authenticated(&self) {
        self.is_authenticated.store(true, Ordering::Relaxed);
    }
}

impl Connection {
    pub(super) fn new(stream: Stream, address: Arc<str>) -> Self {
        let certificate = Bytes::copy_from_slice(stream.peer_certificate().unwrap_or_default());
        let is_anonymous = stream.is_tls() && certificate.is_empty();
        let deadline = is_anonymous.then(|| Box::pin(sleep(ANONYMOUS_MAX)));
        Self { stream, remote: Remote { certificate, address, ..Remote::default() }, deadline }
    }
}

impl Connected for Connection {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.deadline.as_mut().is_some_and(|it| it.as_mut().poll(context).is_ready()) {
            if !self.remote.is_authenticated.load(Ordering::Relaxed) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            self.deadline = None;
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
