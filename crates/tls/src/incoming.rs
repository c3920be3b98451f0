//! Many connections at once, each as it turns out to be.
//!
//! Invariants: who takes its time keeps nobody else waiting: of too many that have not said who they are, the oldest is
//! closed. Who is refused is logged, at most [`LINES_MAX`] times a second. When this process has too many open files to
//! accept more, it waits a little.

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

/// Refused connections that are logged in a second, at most.
const LINES_MAX: u32 = 10;
/// Characters that are logged of the reason: certificates can make it long.
const REASON_MAX: usize = 400;
/// How long it waits when no connection can be accepted.
const REST: Duration = Duration::from_secs(1);

impl Acceptor {
    /// Accepts connections, each of which comes with something of the caller's. At most `waiting_max` may have yet to
    /// say who they are.
    pub fn accept_all<T: Send + 'static>(
        self,
        incoming: impl Stream<Item = io::Result<(TcpStream, T)>> + Send + 'static,
        waiting_max: usize,
    ) -> impl Stream<Item = io::Result<(Accepted, T)>> + Send {
        let incoming = incoming.filter_map(accepted);
        if self.is_plain() {
            // One at a time: what nobody has taken yet waits for whoever serves on the socket next.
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

/// A connection, if there is one. Else the next one is waited for: at once, if only this one is lost.
async fn accepted<T>(arrived: io::Result<(TcpStream, T)>) -> Option<(TcpStream, T)> {
    let error = match arrived {
        Ok(arrived) => return Some(arrived),
        Err(error) => error,
    };
    let is_lost =
        [ErrorKind::ConnectionAborted, ErrorKind::ConnectionReset, ErrorKind::ConnectionRefused];
    if !is_lost.contains(&error.kind()) {
        tracing::error!(%error, "cannot accept connections: this process may have too many open files");
        sleep(REST).await;
    }
    None
}

/// What came of a handshake, with what came with the connection, and from where.
type Known<T> = (Result<Accepted, TlsError>, T, Option<SocketAddr>);
/// One that is under way, by its number.
type Handshake<T> = BoxFuture<'static, (u64, Result<Known<T>, Aborted>)>;

/// Connections that have yet to say who they are.
struct Door<S, T> {
    acceptor: Acceptor,
    pacer: Pacer,
    incoming: Pin<Box<stream::Fuse<S>>>,
    waiting: FuturesUnordered<Handshake<T>>,
    /// To close them, by the order in which they came.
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
    /// The next connection whose other side is known. None: there will be no more.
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
        let from = stream.peer_addr().ok();
        let asked = async move { (pacer.run(acceptor.accept(stream)).await, with, from) };
        let (handle, registration) = AbortHandle::new_pair();
        self.arrived += 1;
        let number = self.arrived;
        self.handles.insert(number, handle);
        self.waiting.push(Abortable::new(asked, registration).map(move |it| (number, it)).boxed());
    }
}

/// Lines about those who are refused.
#[derive(Debug, Default)]
struct Log {
    second: Option<Instant>,
    lines: u32,
    left_out: u64,
}

impl Log {
    fn refused(&mut self, error: &TlsError, from: Option<SocketAddr>) {
        if matches!(error, TlsError::Left) {
            return tracing::debug!(?from, %error);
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
        tracing::info!(from, error, left_out, "a connection was refused");
    }
}
