//! Adapts a connection to etcd's clients, between TLS and HTTP.
//!
//! - **A starting coordinator delays its HTTP/2 handshake** until it is ready or the client sends a
//!   request. gRPC's own libraries wait for the handshake, and use their other endpoints meanwhile.
//!   Ours does not wait, so `quorate status` works.
//! - **An endpoint list in `:authority` is replaced**, because h2 would reset the stream.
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
use tonic::transport::server::Connected;

use self::inbound::{FRAME_BYTES_MAX, Inbound};

/// A client connection. Its server must also accept HTTP/1.1, so that it reads before it writes.
pub struct EtcdConnection<S> {
    stream: S,
    /// `None`: bytes pass through.
    inbound: Option<Inbound>,
    /// Ends the delay of the handshake.
    ready: Option<BoxFuture<'static, ()>>,
}

impl<S> EtcdConnection<S> {
    /// Wraps `stream`. Without `ready`, it is not adapted.
    pub(crate) fn new(stream: S, ready: Option<BoxFuture<'static, ()>>) -> Self {
        Self { stream, inbound: ready.is_some().then(Inbound::default), ready }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EtcdConnection<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, inbound, ready } = self.get_mut();
        let Some(inbound) = inbound.as_mut().filter(|it| !it.is_finished()) else {
            return Pin::new(stream).poll_read(context, buffer);
        };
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

impl<S: AsyncWrite + Unpin> AsyncWrite for EtcdConnection<S> {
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

impl<S: Connected> Connected for EtcdConnection<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.stream.connect_info()
    }
}
