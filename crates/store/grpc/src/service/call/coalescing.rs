//! Lets the responses that are ready together leave in one write.
//!
//! h2 does not copy a payload of 256 bytes or more. It passes it as the second slice of a vectored write, and flushes before
//! it takes the next frame, so each such response would cost a system call and a packet. Small payloads are copied here
//! instead, and that one flush is skipped.
//!
//! It also bounds what a connection reads in one turn. The runtime allows megabytes, and other clients wait for each turn.
//!
//! Invariant: a skipped flush wakes the connection's task, whose next read, flush or shutdown sends the bytes.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// The largest write that is copied.
const COPIED_BYTES_MAX: usize = 8 << 10;
/// Nothing is added to a buffer of this size.
const BUFFERED_BYTES_MAX: usize = 32 << 10;

/// After reading this much, a connection lets other tasks run.
const TURN_BYTES_MAX: usize = 16 << 10;

/// A client connection.
pub struct Coalescing<S> {
    stream: S,
    /// Holds memory only while it holds bytes.
    buffered: BytesMut,
    skips_flush: bool,
    /// The bytes that were read since a read last had to wait.
    turn_bytes: usize,
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, buffered: BytesMut::new(), skips_flush: false, turn_bytes: 0 }
    }

    /// Sends what is buffered.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffered.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.buffered))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffered.advance(written),
            }
        }
        self.buffered = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A peer that does not read must not block what it sends.
        if !self.buffered.is_empty()
            && let Poll::Ready(Err(error)) = self.as_mut().poll_flush(context)
        {
            return Poll::Ready(Err(error));
        }
        let (earlier, filled) = (std::mem::take(&mut self.turn_bytes), buffer.filled().len());
        if earlier >= TURN_BYTES_MAX {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.turn_bytes = earlier + buffer.filled().len() - filled;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length: usize = slices.iter().map(|it| it.len()).sum();
        self.skips_flush = slices.len() > 1 && length <= COPIED_BYTES_MAX;
        if length > COPIED_BYTES_MAX || self.buffered.len() >= BUFFERED_BYTES_MAX {
            ready!(self.poll_send(context))?;
        }
        if self.buffered.is_empty() && !self.skips_flush {
            return Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        }
        slices.iter().for_each(|it| self.buffered.extend_from_slice(it));
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.skips_flush) {
            context.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: Connected> Connected for Coalescing<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.stream.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn payloads_wait_for_the_next_flush_or_read() {
        let (here, mut there) = duplex(64);
        let (mut here, mut arrived) = (Coalescing::new(here), [0; 64]);
        for by_read in [false, true] {
            for _ in 0..2 {
                let slices = [IoSlice::new(b"head"), IoSlice::new(b"body")];
                assert_eq!(here.write_vectored(&slices).await.unwrap(), 8);
                here.flush().await.unwrap();
            }
            assert!(there.read(&mut arrived).now_or_never().is_none());
            match by_read {
                true => assert!(here.read_u8().now_or_never().is_none()),
                false => here.flush().await.unwrap(),
            }
            assert_eq!(there.read(&mut arrived).await.unwrap(), 16);
        }
    }

    #[tokio::test]
    async fn a_long_upload_is_read_in_turns() {
        let (here, mut there) = duplex(1 << 20);
        let (mut here, mut turn) = (Coalescing::new(here), vec![0; TURN_BYTES_MAX]);
        there.write_all(&vec![7; 1 << 20]).await.unwrap();
        drop(there);
        here.read_exact(&mut turn).await.unwrap();
        assert!(here.read_u8().now_or_never().is_none());
        here.read_to_end(&mut turn).await.unwrap();
        assert_eq!(turn.len(), 1 << 20);
    }

    #[tokio::test]
    async fn a_slow_reader_gets_all_bytes_in_order_from_a_bounded_buffer() {
        let (here, mut there) = duplex(1_000);
        let sent: Vec<u8> = (0..251).cycle().take(1 << 19).collect();
        let writing = async {
            let (mut here, mut rest) = (Coalescing::new(here), &sent[..]);
            while !rest.is_empty() {
                let next = &rest[..rest.len().min(2 + rest.len() * 7_919 % 9_001)];
                let (head, body) = next.split_at(next.len().div_ceil(2));
                let slices = &[IoSlice::new(head), IoSlice::new(body)][..1 + rest.len() % 2];
                rest = &rest[here.write_vectored(slices).await.unwrap()..];
                assert!(here.buffered.len() < BUFFERED_BYTES_MAX + COPIED_BYTES_MAX);
            }
            here.shutdown().await.unwrap();
        };
        let mut arrived = Vec::new();
        tokio::join!(writing, there.read_to_end(&mut arrived)).1.unwrap();
        assert!(arrived == sent);
    }
}
