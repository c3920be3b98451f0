//! Runs the handshakes of incoming connections concurrently.
//!
//! Invariants: a slow client never blocks others: if too many handshakes are pending, the oldest
//! connection is closed. Rejections are logged, at most [`LINES_MAX`] times per second. If the
//! process has too many open files to accept a connection, it backs off briefly.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    net::SocketAddr,
    pin::Pin,
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::{AbortHandle, Abortable, Aborted, BoxFuture, Either},
    stream::{self, FuturesUnordered},
};
use tokio::{net::TcpStream, time::sleep};

use crate::{
    accept::{Accepted, Acceptor},
    error::TlsError,
    pacing::Pacer,
    stream::Stream as Secured,
};

/// Maximum number of rejected connections logged per second.
const LINES_MAX: u32 = 10;
/// Maximum length of a logged reason, in characters. Certificates can make it long.
const REASON_MAX: usize = 400;
/// The backoff after `accept` fails.
const REST: Duration = Duration::from_secs(1);

impl Acceptor {
    /// Accepts a stream of connections, each paired with a value of the caller's. At most
    /// `waiting_max` handshakes are pending; beyond that, the oldest connection is closed.
    pub fn accept_all<T: Send + 'static>(
        self,
        incoming: impl Stream<Item = io::Result<(TcpStream, T)>> + Send + 'static,
        waiting_max: usize,
    ) -> impl Stream<Item = io::Result<(Accepted, T)>> + Send {
        let incoming = incoming.filter_map(accepted);
        if self.is_plain() {
            // Do not read ahead: unaccepted connections stay queued for the socket's next server.
            let plain = |(stream, with)| {
                let stream = Secured::Plain(stream);
                Ok((Accepted { stream, certificate: None, is_refused: false }, with))
            };
            return Either::Left(incoming.map(plain));
        }
        let door = Door {
            acceptor: self,
            pacer: Pacer::default(),
            incoming: Box::pin(incoming.fuse()),
            waiting: FuturesUnordered::new(),
            handles: BTreeMap::new(),
            arrived: 0,
            waiting_max,
            log: Log::default(),
        };
        Either::Right(stream::unfold(door, |mut door| async {
            let next = door.next().await?;
            Some((next, door))
        }))
    }
}

/// Returns the connection, or `None` after an accept error. Backs off first, unless the error
/// affects only that connection.
async fn accepted<T>(arrived: io::Result<(TcpStream, T)>) -> Option<(TcpStream, T)> {
    let error = match arrived {
        Ok(arrived) => return Some(arrived),
        Err(error) => error,
    };
    let is_lost =
        [ErrorKind::ConnectionAborted, ErrorKind::ConnectionReset, ErrorKind::ConnectionRefused];
    if !is_lost.contains(&error.kind()) {
        tracing::error!(target: "quorate_tls::incoming", %error, "cannot accept connections: this process may have too many open files");
        sleep(REST).await;
    }
    None
}

/// A handshake's result, with the caller's value and the peer's address.
type Known<T> = (Result<Accepted, TlsError>, T, Option<SocketAddr>);
/// A pending handshake, tagged with its arrival number.
type Handshake<T> = BoxFuture<'static, (u64, Result<Known<T>, Aborted>)>;

/// The queue of connections whose handshake is pending.
struct Door<S, T> {
    acceptor: Acceptor,
    pacer: Pacer,
    incoming: Pin<Box<stream::Fuse<S>>>,
    waiting: FuturesUnordered<Handshake<T>>,
    /// Abort handles of the pending handshakes, in order of arrival.
    handles: BTreeMap<u64, AbortHandle>,
    arrived: u64,
    waiting_max: usize,
    log: Log,
}

impl<S, T> Door<S, T>
where
    S: Stream<Item = (TcpStream, T)>,
    T: Send + 'static,
{
    /// Returns the next connection that completes its handshake, or `None` when there will be no
    /// more.
    async fn next(&mut self) -> Option<io::Result<(Accepted, T)>> {
        loop {
            tokio::select! {
                biased;
                Some((number, known)) = self.waiting.next() => {
                    self.handles.remove(&number);
                    match known {
                        Ok((Ok(accepted), with, _)) => return Some(Ok((accepted, with))),
                        Ok((Err(error), _, from)) => self.log.refused(&error, from),
                        Err(Aborted) => {}
                    }
                }
                arrived = self.incoming.next(), if !self.incoming.is_done() => {
                    if let Some((stream, with)) = arrived {
                        self.ask(stream, with);
                    }
                }
                else => return None,
            }
        }
    }

    fn ask(&mut self, stream: TcpStream, with: T) {
        if self.handles.len() >= self.waiting_max
            && let Some((_, oldest)) = self.handles.pop_first()
        {
            oldest.abort();
        }
        let (acceptor, pacer) = (self.acceptor.clone(), self.pacer.clone());
        let from = stream.peer_addr().ok().map(quorate_platform::net::canonical);
        let asked = async move { (pacer.run(acceptor.accept(stream)).await, with, from) };
        let (handle, registration) = AbortHandle::new_pair();
        self.arrived += 1;
        let number = self.arrived;
        self.handles.insert(number, handle);
        self.waiting.push(Abortable::new(asked, registration).map(move |it| (number, it)).boxed());
    }
}

/// A rate-limited log of rejected connections.
#[derive(Debug, Default)]
struct Log {
    second: Option<Instant>,
    lines: u32,
    left_out: u64,
}

impl Log {
    fn refused(&mut self, error: &TlsError, from: Option<SocketAddr>) {
        if matches!(error, TlsError::Left) {
            return tracing::debug!(target: "quorate_tls::incoming", ?from, %error);
        }
        if self.second.is_none_or(|second| second.elapsed() >= Duration::from_secs(1)) {
            (self.second, self.lines) = (Some(Instant::now()), 0);
        }
        if self.lines == LINES_MAX {
            self.left_out += 1;
            return;
        }
        self.lines += 1;
        let left_out = std::mem::take(&mut self.left_out);
        let error: String = error.to_string().chars().take(REASON_MAX).collect();
        let from = from.map(tracing::field::display);
        tracing::info!(target: "quorate_tls::incoming", from, error, left_out, "a connection was refused");
    }
}
