//! Connections that the coordinator can close, and a limit on those that are not authenticated yet.
//!
//! Invariant: beyond the limit, the oldest unauthenticated connection is closed. So idle connections cannot keep
//! others out.

use std::{
    collections::BTreeMap,
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// Observes and closes a connection from outside its task.
#[derive(Debug, Default)]
pub struct Control {
    /// The remote address, for the log.
    pub from: Option<SocketAddr>,
    written_bytes: AtomicU64,
    is_closed: AtomicBool,
    task: AtomicWaker,
}

/// The unauthenticated connections of a listener. A clone is another handle.
#[derive(Debug, Clone, Default)]
pub struct UnauthenticatedConnections(Arc<Mutex<Open>>);

#[derive(Debug, Default)]
struct Open {
    arrived: u64,
    /// By order of arrival.
    unauthenticated: BTreeMap<u64, Arc<Control>>,
}

/// Counts a connection as unauthenticated, until it is authenticated or this is dropped.
#[derive(Debug)]
pub struct PendingConnection {
    number: u64,
    among: UnauthenticatedConnections,
    is_authenticated: AtomicBool,
}

/// A connection with a [`Control`], and what it holds while it is open.
pub struct Guarded<S, T> {
    stream: S,
    control: Arc<Control>,
    /// The resources that are released when the connection closes.
    pub held: T,
}

/// What a connection holds, as the source of the information that each of its calls receives.
pub trait ConnectionInfo {
    /// The information.
    type Info: Clone + Send + Sync + 'static;

    /// Returns the information for one call.
    fn info(&self) -> Self::Info;
}

impl ConnectionInfo for Arc<PendingConnection> {
    type Info = Self;

    fn info(&self) -> Self {
        self.clone()
    }
}

impl<S, T: ConnectionInfo> Connected for Guarded<S, T> {
    type ConnectInfo = T::Info;

    fn connect_info(&self) -> T::Info {
        self.held.info()
    }
}

impl Control {
    /// Creates the handle of a connection from this remote address.
    pub fn new(from: Option<SocketAddr>) -> Arc<Self> {
        Arc::new(Self { from, ..Self::default() })
    }

    /// Makes all further reads and writes fail, including those that are blocked.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.task.wake();
    }

    /// Whether the connection was closed through this handle.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Returns the total bytes that the socket has accepted.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Counts bytes that the socket has accepted.
    pub fn wrote(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Registers before it checks, so that no wake-up is lost.
    fn check(&self, context: &Context<'_>) -> io::Result<()> {
        self.task.register(context.waker());
        if self.is_closed() { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

impl UnauthenticatedConnections {
    /// Adds a connection, and closes the oldest ones beyond `max`.
    pub fn enter(&self, control: &Arc<Control>, max: usize) -> Arc<PendingConnection> {
        let mut open = self.0.lock();
        while open.unauthenticated.len() >= max
            && let Some((_, oldest)) = open.unauthenticated.pop_first()
        {
            oldest.close();
        }
        open.arrived += 1;
        let number = open.arrived;
        open.unauthenticated.insert(number, control.clone());
        Arc::new(PendingConnection {
            number,
            among: self.clone(),
            is_authenticated: AtomicBool::new(false),
        })
    }

    /// Returns the number of unauthenticated connections.
    pub fn count(&self) -> usize {
        self.0.lock().unauthenticated.len()
    }
}

impl PendingConnection {
    /// Marks the connection as authenticated: newer ones no longer displace it.
    pub fn mark_authenticated(&self) {
        if !self.is_authenticated.swap(true, Ordering::Relaxed) {
            self.leave();
        }
    }

    fn leave(&self) {
        self.among.0.lock().unauthenticated.remove(&self.number);
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        self.leave();
    }
}

impl<S, T> Guarded<S, T> {
    /// Wraps `stream`, so that `control` can close it.
    pub fn new(stream: S, control: Arc<Control>, held: T) -> Self {
        Self { stream, control, held }
    }

    fn count(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.control.wrote(bytes);
        }
        written
    }
}

impl<S: AsyncRead + Unpin, T: Unpin> AsyncRead for Guarded<S, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.control.check(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin, T: Unpin> AsyncWrite for Guarded<S, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.control.check(context)?;
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.count(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.control.check(context)?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.count(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.control.check(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.control.check(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn of_too_many_the_oldest_is_closed_unless_it_is_known() {
        let unauthenticated = UnauthenticatedConnections::default();
        let (mut others, mut connections) = (Vec::new(), Vec::new());
        let mut connect = || {
            let ((here, there), control) = (tokio::io::duplex(8), Control::new(None));
            let pending_connection = unauthenticated.enter(&control, 2);
            others.push(there);
            connections.push(Guarded::new(here, control, pending_connection.clone()));
            pending_connection
        };
        connect().mark_authenticated();
        connect();
        connect();
        connect();
        let mut read = Vec::new();
        for connection in &mut connections {
            read.push(connection.read_u8().now_or_never().map(|end| end.unwrap_err().kind()));
        }
        assert_eq!(read, [None, Some(io::ErrorKind::ConnectionAborted), None, None]);
        assert_eq!(unauthenticated.count(), 2);
        drop(connections);
        assert_eq!(unauthenticated.count(), 0);
    }

    #[tokio::test]
    async fn closing_ends_a_blocked_write() {
        let ((here, _there), control) = (tokio::io::duplex(8), Control::new(None));
        let mut connection = Guarded::new(here, control.clone(), ());
        let writing = tokio::spawn(async move { connection.write_all(&[0; 9]).await });
        while control.written_bytes() < 8 {
            tokio::task::yield_now().await;
        }
        control.close();
        writing.await.unwrap().unwrap_err();
    }
}
