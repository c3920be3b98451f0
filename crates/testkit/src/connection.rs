//! Connections over the simulated network, modelled on HTTP/2 over TCP.
//!
//! Each lane to a peer has one connection, which takes a round trip to open. All its calls and streams share
//! the two directions. A stream is pipelined up to its flow-control window.
//!
//! Invariants: each direction delivers in order. A handler, and the source of a stream, run in the process
//! that they belong to. A request is still handled after its caller has given up.
//! When a connection breaks, a stream of requests ends, and a stream of responses ends with one error.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::ready, stream, stream::BoxStream};
use parking_lot::Mutex;
use prost::Message;
use quorate_platform::task::{self, Process};
use quorate_replica::transport::{PeerError, PeerErrorKind, PeerStream};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::network::{End, Route, SimNetwork};

/// The flow-control window of a stream, as in the gRPC transport.
const WINDOW_BYTES: u32 = 4 << 20;
/// What every message costs beyond its streamed payload.
const OVERHEAD_BYTES: u32 = 100;

/// Opens a connection on first use, and again when it has broken.
pub(crate) struct Channel {
    network: SimNetwork,
    client: End,
    pings: Option<Pings>,
    current: Mutex<Option<Dialled>>,
}

/// How a client detects a dead connection, with HTTP/2 pings and `TCP_USER_TIMEOUT`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pings {
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
}

struct Dialled {
    server: End,
    connection: Connection,
    /// Cancelled when the handshake is done.
    opened: CancellationToken,
    _pinging: Option<AbortOnDropHandle<()>>,
}

/// A clone is another handle.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) up: Pipe,
    pub(crate) down: Pipe,
    pub(crate) broken: CancellationToken,
}

/// One direction of a connection.
#[derive(Clone)]
pub(crate) struct Pipe {
    packets: mpsc::UnboundedSender<Packet>,
    /// The process that sends.
    sender: Process,
}

struct Packet {
    sent_at: Instant,
    bytes: u32,
    arrive: Box<dyn FnOnce() + Send>,
}

impl Channel {
    pub(crate) fn new(network: &SimNetwork, client: End) -> Self {
        Self { network: network.clone(), client, pings: None, current: Mutex::default() }
    }

    pub(crate) fn with_pings(self, pings: Pings) -> Self {
        Self { pings: Some(pings), ..self }
    }

    pub(crate) async fn connect(&self, server: End) -> Result<Connection, PeerError> {
        let (connection, opened) = {
            let mut current = self.current.lock();
            current.take_if(|it| it.server != server || it.connection.broken.is_cancelled());
            if current.is_none() && self.network.fails_dials() {
                return Err(PeerError::new(PeerErrorKind::Unreachable, "cannot dial"));
            }
            let dialled = current.get_or_insert_with(|| self.open(server));
            (dialled.connection.clone(), dialled.opened.clone())
        };
        connection.broken.run_until_cancelled(opened.cancelled()).await.ok_or_else(reset)?;
        Ok(connection)
    }

    /// Whether it has a connection that is not known to be broken.
    pub(crate) fn is_open(&self) -> bool {
        self.current.lock().as_ref().is_some_and(|it| !it.connection.broken.is_cancelled())
    }

    /// Lets the next call open a new connection. What was sent on the old one may still arrive.
    pub(crate) fn close(&self) {
        self.current.lock().take();
    }

    fn open(&self, server: End) -> Dialled {
        let (broken, opened) = (CancellationToken::new(), CancellationToken::new());
        let [mut up, mut down] = Route::both(self.client, server);
        if let Some(Pings { interval, timeout }) = self.pings {
            // A client that only receives learns of a cut from its next ping.
            (up.patience, down.patience) = (Some(timeout), Some(interval + timeout));
        }
        let [up, down] = [up, down].map(|it| Pipe::new(self.network.clone(), it, broken.clone()));
        let (back, done) = (down.clone(), opened.clone());
        up.send(0, move || back.send(0, move || done.cancel()));
        let connection = Connection { up, down, broken };
        let ping =
            |pings| AbortOnDropHandle::new(connection.up.spawn(connection.clone().ping(pings)));
        Dialled { server, opened, _pinging: self.pings.map(ping), connection }
    }
}

impl Connection {
    /// Breaks the connection once the server does not respond to a ping.
    async fn ping(self, pings: Pings) {
        loop {
            sleep(pings.interval).await;
            if !matches!(timeout(pings.timeout, self.call(ready(Ok(())))).await, Ok(Ok(()))) {
                return self.broken.cancel();
            }
        }
    }

    /// Runs `handler` when the request has arrived, and carries its result back.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        handler: impl Future<Output = Result<T, PeerError>> + Send + 'static,
    ) -> Result<T, PeerError> {
        let (respond, response) = oneshot::channel();
        let Self { down, broken, .. } = self.clone();
        let serve = async move {
            if let Some(result) = broken.run_until_cancelled(handler).await {
                down.send(0, move || drop(respond.send(result)));
            }
        };
        let server = self.down.sender.clone();
        self.up.send(0, move || drop(server.enter(|| task::spawn(serve))));
        self.broken.run_until_cancelled(response).await.and_then(Result::ok).ok_or_else(reset)?
    }

    /// Sends a stream. Returns it as the server receives it.
    pub(crate) fn upload<T: Message + 'static>(
        &self,
        requests: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        self.up.stream(requests, T::encoded_len, self.broken.clone())
    }

    /// A call with a stream in each direction.
    pub(crate) async fn exchange<T: Message + 'static, U: Message + 'static, F>(
        &self,
        requests: BoxStream<'static, T>,
        handler: impl FnOnce(BoxStream<'static, T>) -> F,
    ) -> Result<PeerStream<U>, PeerError>
    where
        F: Future<Output = Result<PeerStream<U>, PeerError>> + Send + 'static,
    {
        let Self { down, broken, .. } = self.clone();
        let opening = handler(self.upload(requests));
        let size = |response: &Result<U, _>| response.as_ref().map_or(0, U::encoded_len);
        let opened = async move { Ok(down.stream(opening.await?, size, broken)) };
        let (responses, broken) = (self.call(opened).await?, self.broken.clone());
        let end = stream::once(async move { broken.is_cancelled().then(|| Err(reset())) });
        Ok(responses.chain(end.filter_map(ready)).boxed())
    }
}

impl Pipe {
    /// Carries packets until the connection breaks or has no handle left.
    fn new(network: SimNetwork, mut route: Route, broken: CancellationToken) -> Self {
        let (sender, mut packets) = mpsc::unbounded_channel::<Packet>();
        let pipe = Self { packets: sender, sender: network.process(route.from.id) };
        // The wire belongs to no process.
        tokio::spawn(async move {
            let (from, to) = (route.from, route.to);
            let carrying = async {
                while let Some(Packet { sent_at, bytes, arrive }) = packets.recv().await {
                    if network.carry(&mut route, sent_at, bytes).await.is_err() {
                        return broken.cancel();
                    }
                    arrive();
                }
            };
            tokio::select! {
                biased;
                () = broken.cancelled() => {}
                () = network.gone(from, to) => broken.cancel(),
                () = carrying => {}
            }
        });
        pipe
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.sender.enter(|| task::spawn(work))
    }

    pub(crate) fn send(&self, bytes: u32, arrive: impl FnOnce() + Send + 'static) {
        let (sent_at, bytes) = (Instant::now(), bytes + OVERHEAD_BYTES);
        // A broken connection loses it.
        drop(self.packets.send(Packet { sent_at, bytes, arrive: Box::new(arrive) }));
    }

    /// Takes items from `source` until it ends or the receiver is dropped.
    pub(crate) fn stream<T: Send + 'static>(
        &self,
        mut source: BoxStream<'static, T>,
        size: fn(&T) -> usize,
        broken: CancellationToken,
    ) -> BoxStream<'static, T> {
        let (sender, mut received) = mpsc::unbounded_channel();
        let (pipe, ended) = (self.clone(), broken.clone());
        self.spawn(async move {
            let window = Arc::new(Semaphore::new(WINDOW_BYTES as usize));
            let sending = async {
                while let Some(item) = source.next().await {
                    let bytes = u32::try_from(size(&item)).unwrap_or(u32::MAX / 2);
                    let credit = window.clone().acquire_many_owned(bytes.min(WINDOW_BYTES)).await;
                    let sender = sender.clone();
                    pipe.send(bytes, move || drop(sender.send((item, credit))));
                }
            };
            tokio::select! {
                biased;
                () = broken.cancelled() => {}
                () = sender.closed() => {}
                () = sending => {}
            }
            // The end of a stream travels as a message does.
            pipe.send(0, move || drop(sender));
        });
        let items = stream::poll_fn(move |context| received.poll_recv(context));
        items.map(|(item, _credit)| item).take_until(ended.cancelled_owned()).boxed()
    }
}

fn reset() -> PeerError {
    PeerError::new(PeerErrorKind::Unreachable, "connection reset")
}
