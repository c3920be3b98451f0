//! Adapts a connection to the clients of gRPC's own libraries, between TLS and HTTP.
//!
//! - **An endpoint list in `:authority` is replaced**, because h2 would reset the stream. etcd's clients send one, and so
//!   does gRPC's C core for a target such as `ipv4:A,B,C`.
//! - **A starting coordinator that serves etcd's API delays its HTTP/2 handshake** until it is ready or the client sends a
//!   request. gRPC's own libraries wait for the handshake, and use their other endpoints meanwhile.
//!   Ours does not wait, so `quorate status` works.
//!
//! After a first request with a valid authority, bytes pass through uninspected.

mod authority;
mod inbound;

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::DropGuard;
use tonic::transport::server::Connected;

use self::inbound::{FRAME_BYTES_MAX, Inbound};

/// A client connection. To delay the handshake, its server must also accept HTTP/1.1, so that it reads before it writes.
pub struct AdaptedConnection<S> {
    stream: S,
    inbound: Inbound,
    /// Ends the delay of the handshake.
    ready: Option<BoxFuture<'static, ()>>,
    /// Reports that the connection has closed.
    _open: DropGuard,
}

impl<S> AdaptedConnection<S> {
    /// Wraps `stream`. Without `ready`, the handshake is not delayed.
    pub(crate) fn new(stream: S, ready: Option<BoxFuture<'static, ()>>, open: DropGuard) -> Self {
        Self { stream, inbound: Inbound::default(), ready, _open: open }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AdaptedConnection<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, inbound, ready, .. } = self.get_mut();
        if inbound.is_finished() {
            return Pin::new(stream).poll_read(context, buffer);
        }
        loop {
            ready.take_if(|it| !inbound.is_handshake() || it.poll_unpin(context).is_ready());
            if ready.is_none() {
                let bytes = inbound.pop(buffer.remaining());
                if !bytes.is_empty() || buffer.remaining() == 0 {
                    buffer.put_slice(&bytes);
                    return Poll::Ready(Ok(()));
                }
            }
            let mut chunk = vec![0; FRAME_BYTES_MAX];
            let mut chunk = ReadBuf::new(&mut chunk);
            ready!(Pin::new(&mut *stream).poll_read(context, &mut chunk))?;
            if chunk.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            inbound.push(chunk.filled());
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AdaptedConnection<S> {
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

impl<S: Connected> Connected for AdaptedConnection<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.stream.connect_info()
    }
}
