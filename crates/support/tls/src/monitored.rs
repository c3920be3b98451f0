//! A TLS connection that a background monitor task can close.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    task::AbortHandle,
};
use tokio_rustls::TlsStream;

use crate::{error::TlsError, refusal::Refusal};

/// A TLS connection whose reads and writes fail once the peer's certificate is no longer valid.
#[derive(Debug)]
pub struct Monitored {
    pub(crate) tls: TlsStream<TcpStream>,
    closing: Arc<Closing>,
    monitor: AbortHandle,
}

#[derive(Debug, Default)]
struct Closing {
    reason: OnceLock<TlsError>,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl Monitored {
    /// Runs `monitor` until the connection is dropped, and closes the connection when it returns.
    pub(crate) fn new(
        tls: TlsStream<TcpStream>,
        monitor: impl Future<Output = Refusal> + Send + 'static,
    ) -> Self {
        let (closing, peer) = (Arc::<Closing>::default(), tls.get_ref().0.peer_addr().ok());
        let shared = closing.clone();
        let task = tokio::spawn(async move {
            let reason = monitor.await.of_peer();
            tracing::info!(target: "quorate_tls::monitored", ?peer, reason, "closing a connection");
            shared.reason.get_or_init(|| TlsError::Refused(reason));
            shared.reader.wake();
            shared.writer.wake();
        });
        Self { tls, closing, monitor: task.abort_handle() }
    }

    /// Fails if the monitor has closed the connection. Registers the waker first, so that no
    /// wake-up is lost.
    fn check(&self, waker: &AtomicWaker, context: &Context<'_>) -> io::Result<()> {
        waker.register(context.waker());
        let closed = |reason: &TlsError| {
            Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason.clone()))
        };
        self.closing.reason.get().map_or(Ok(()), closed)
    }
}

impl Drop for Monitored {
    fn drop(&mut self) {
        self.monitor.abort();
    }
}

/// In TLS 1.3, a client learns only from its first read that its certificate was refused.
fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(rustls::Error::AlertReceived(_)) => {
            io::Error::new(error.kind(), TlsError::handshake(&error))
        }
        _ => error,
    }
}

impl AsyncRead for Monitored {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(&self.closing.reader, context)?;
        Pin::new(&mut self.tls).poll_read(context, buffer).map_err(explain)
    }
}

impl AsyncWrite for Monitored {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(&self.closing.writer, context)?;
        Pin::new(&mut self.tls).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(&self.closing.writer, context)?;
        Pin::new(&mut self.tls).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(&self.closing.writer, context)?;
        Pin::new(&mut self.tls).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(&self.closing.writer, context)?;
        Pin::new(&mut self.tls).poll_shutdown(context)
    }
}
