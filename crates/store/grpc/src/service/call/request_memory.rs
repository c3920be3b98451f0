//! Bounds the memory of requests, from their first byte until their response.
//!
//! A gRPC message announces its length, which is reserved before the rest is buffered. A
//! reservation is granted only if at least as much stays free as the caller then holds. So one
//! caller takes at most half of a pool, and small requests still fit when large ones do not.
//!
//! A message is also scanned while it arrives, and then reserves the memory for its decoded form:
//! see `decoding`.
//!
//! A request that gets no reservation is shed, not paused: left unread, it would fill its
//! connection's flow-control window and stall the other calls on it. Its bytes are read and
//! discarded first, because HTTP/2 closes a connection on which too many streams are reset.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{body::Body, extract::Request};
use bytes::Bytes;
use http::Uri;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::{config::Limits, overload::Flow};
use tokio::time::{Instant, Sleep, sleep};
use tonic::{Code, Status};

use super::{
    decoding::{Budget, Decoding, ProtobufScan, Schema, UNSCANNED_BYTES_MAX},
    request_size::{is_large, large_bytes_max},
};
use crate::{
    identity::Identity,
    metrics::{Resource, Shedding},
    rpc::trace::Trace,
};

/// A request up to this size needs no reservation: the limits on connections and calls bound those.
const SMALL_BYTES_MAX: usize = 8 << 10;
/// Minimum size of a pool, in bytes.
const POOL_BYTES_MIN: usize = 48 << 20;
/// A pool holds this many requests of the maximum size.
const POOL_REQUESTS: usize = 3;
/// A request with a reservation fails when no byte of it arrives for this long.
pub const STALL_MAX: Duration = Duration::from_secs(10);
/// The length of the prefix of a gRPC message: a flag and the length.
const PREFIX_BYTES: usize = 5;

/// A memory budget shared by all callers. Clones share the budget.
#[derive(Debug, Clone)]
pub struct Pool {
    ledger: Arc<Mutex<Ledger>>,
    /// Maximum request size in bytes.
    bytes_max: usize,
    shedding: Shedding,
}

#[derive(Debug)]
struct Ledger {
    free: usize,
    held: BTreeMap<Flow, usize>,
}

/// Bytes reserved in a pool, released on drop.
#[derive(Debug)]
pub struct Reservation {
    ledger: Arc<Mutex<Ledger>>,
    flow: Flow,
    bytes: usize,
}

impl Pool {
    /// Creates a pool for requests of at most `bytes_max` bytes.
    pub fn new(bytes_max: usize, shedding: &Shedding) -> Self {
        let free = bytes_max.saturating_mul(POOL_REQUESTS).max(POOL_BYTES_MIN);
        Self { bytes_max, ..Self::of_size(free, shedding) }
    }

    /// Creates a pool of `bytes`. A request that is alone may take all of it.
    pub(super) fn of_size(bytes: usize, shedding: &Shedding) -> Self {
        let ledger = Arc::new(Mutex::new(Ledger { free: bytes, held: BTreeMap::new() }));
        Self { ledger, bytes_max: bytes, shedding: shedding.clone() }
    }

    /// Reserves memory for a request. Returns `None` for a small request, which needs no
    /// reservation.
    ///
    /// # Errors
    /// Fails with `OVERLOADED` if the caller's share is used up.
    pub fn reserve(&self, caller: &Identity, bytes: usize) -> Result<Option<Reservation>, Status> {
        if bytes <= SMALL_BYTES_MAX {
            return Ok(None);
        }
        let flow = caller.flow().unwrap_or(Flow::INTERNAL);
        let mut ledger = self.ledger.lock();
        let held = ledger.held.get(&flow).copied().unwrap_or(0) + bytes;
        if ledger.free < bytes + held && !ledger.held.is_empty() || ledger.free < bytes {
            drop(ledger);
            // A retry is itself load, so a larger request backs off longer.
            let retry_after = Duration::from_millis((50 + bytes as u64 / 2_000).min(1_000));
            return Err(self.shedding.refuse(Resource::RequestMemory, caller, retry_after));
        }
        ledger.free -= bytes;
        ledger.held.insert(flow, held);
        Ok(Some(Reservation { ledger: self.ledger.clone(), flow, bytes }))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut ledger = self.ledger.lock();
        ledger.free += self.bytes;
        if let Some(held) = ledger.held.remove(&self.flow).filter(|held| *held > self.bytes) {
            ledger.held.insert(self.flow, held - self.bytes);
        }
    }
}

/// The pools of the gRPC services. They are separate so that a flood of one kind sheds no other.
#[derive(Debug, Clone)]
pub(crate) struct RequestMemory {
    /// Calls, unary or pipelined.
    pub(crate) calls: Pool,
    /// Calls that may describe a network or list the names of shards.
    networks: Pool,
    /// Partially received messages of request streams.
    streams: Pool,
    decoding: Decoding,
}

/// Keeps the reservations of a call after its body is gone.
pub(crate) type Held = Arc<Mutex<Reservations>>;

/// What a call has reserved.
#[derive(Default)]
pub(crate) struct Reservations {
    /// For the bytes of its current message.
    encoded: Option<Reservation>,
    /// For the messages that have been passed to the decoder.
    decoded: Vec<Reservation>,
}

impl RequestMemory {
    pub(crate) fn new(limits: &Limits, decoding: Decoding, shedding: &Shedding) -> Self {
        let pool = |bytes_max| Pool::new(bytes_max, shedding);
        Self {
            calls: pool(limits.request_bytes_max),
            networks: pool(large_bytes_max(limits)),
            streams: pool(limits.request_bytes_max),
            decoding,
        }
    }

    /// Wraps a request so that its body reserves memory as it arrives. Keep the returned [`Held`]
    /// until the response is ready.
    pub(crate) fn receive(
        &self,
        request: Request,
        caller: Identity,
        schema: &'static LazyLock<Schema>,
    ) -> (Request, Held) {
        let path = request.uri().path();
        let is_stream =
            ["/Pipeline", "KeepAlive", "/Acquire", ".Watch/Watch", "/ServerReflectionInfo"]
                .iter()
                .any(|it| path.ends_with(it));
        let pool = match is_stream {
            true => self.streams.clone(),
            false if is_large(path) => self.networks.clone(),
            false => self.calls.clone(),
        };
        let (held, trace) =
            (Held::default(), request.extensions().get().cloned().unwrap_or_default());
        let budget = self.decoding.of(path).clone();
        let uri = request.uri().clone();
        let request = request.map(|body| {
            let (held, prefix) = (held.clone(), Prefix::default());
            let (left, refusal, stall) = (0, None, None);
            Body::new(Metered {
                body,
                trace,
                pool,
                caller,
                is_stream,
                held,
                prefix,
                left,
                refusal,
                stall,
                uri,
                schema,
                budget,
                scan: None,
            })
        });
        (request, held)
    }
}

/// The prefix of a gRPC message, as far as it has arrived.
#[derive(Default)]
struct Prefix {
    bytes: [u8; PREFIX_BYTES],
    len: usize,
}

impl Prefix {
    /// Appends a byte. Returns the message length once the prefix is complete.
    fn push(&mut self, byte: u8) -> Option<usize> {
        self.bytes[self.len] = byte;
        self.len = (self.len + 1) % PREFIX_BYTES;
        let [_, length @ ..] = self.bytes;
        (self.len == 0).then(|| u32::from_be_bytes(length) as usize)
    }
}

/// A request body that reserves memory for each of its messages.
struct Metered {
    body: Body,
    pool: Pool,
    caller: Identity,
    trace: Trace,
    is_stream: bool,
    held: Held,
    prefix: Prefix,
    /// The bytes of the current message that have yet to arrive.
    left: usize,
    /// Set while the current message is discarded.
    refusal: Option<Status>,
    /// Stall timer, running while a message with a reservation is incomplete.
    stall: Option<Pin<Box<Sleep>>>,
    uri: Uri,
    schema: &'static LazyLock<Schema>,
    budget: Arc<Budget>,
    /// The scan of the current message, unless it is small or refused.
    scan: Option<Box<ProtobufScan<'static>>>,
}

impl Metered {
    /// Tracks message boundaries through the next chunk of the body.
    fn follow(&mut self, mut data: &[u8]) {
        loop {
            let taken = self.left.min(data.len());
            self.left -= taken;
            if let Err(refusal) = self.scan(&data[..taken]) {
                self.refusal = Some(refusal);
            }
            data = &data[taken..];
            if self.left == 0 && self.stall.take().is_some() && self.is_stream {
                self.held.lock().encoded = None;
            }
            let Some((byte, rest)) = data.split_first().filter(|_| self.refusal.is_none()) else {
                break;
            };
            data = rest;
            if let Some(length) = self.prefix.push(*byte) {
                self.begin(length);
            }
        }
        if let Some(stall) = &mut self.stall {
            stall.as_mut().reset(Instant::now() + STALL_MAX);
        }
    }

    fn begin(&mut self, length: usize) {
        self.left = length;
        self.trace.with(|record| record.request_bytes = length);
        // The decoder refuses an oversized message at its prefix, with an error that names the limit.
        if length > self.pool.bytes_max {
            return;
        }
        match self.pool.reserve(&self.caller, length) {
            Ok(None) => {}
            Ok(reservation) => {
                self.held.lock().encoded = reservation;
                self.stall = Some(Box::pin(sleep(STALL_MAX)));
            }
            Err(refusal) => self.refusal = Some(refusal),
        }
        if length > UNSCANNED_BYTES_MAX && self.refusal.is_none() {
            let schema = LazyLock::force(self.schema);
            self.scan = self.budget.scan(schema, self.uri.path(), length).map(Box::new);
        }
    }

    /// Scans the next bytes of the current message. After its last byte, reserves the memory to decode it.
    fn scan(&mut self, data: &[u8]) -> Result<(), Status> {
        let Some(mut scan) = self.scan.take() else { return Ok(()) };
        scan.feed(data).map_err(|error| self.budget.refusal(error))?;
        if self.left > 0 {
            self.scan = Some(scan);
        } else if let Some(reservation) = self.budget.reserve(&self.caller, scan.bytes())? {
            self.held.lock().decoded.push(reservation);
        }
        Ok(())
    }
}

impl http_body::Body for Metered {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let fail = |status| Poll::Ready(Some(Err(axum::Error::new(status))));
        if self.is_stream {
            // A handler reads on only when it has dealt with the messages that it got.
            self.held.lock().decoded.clear();
        }
        loop {
            let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
                let Some(stall) = &mut self.stall else { return Poll::Pending };
                ready!(stall.as_mut().poll(context));
                self.held.lock().encoded = None;
                return fail(too_slow());
            };
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            if let Some(data) = data {
                self.follow(data);
            }
            match self.refusal.take() {
                None => return Poll::Ready(frame),
                Some(refusal) if self.left == 0 || data.is_none() => return fail(refusal),
                refusal => self.refusal = refusal,
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns the error for a request that does not arrive in time.
pub fn too_slow() -> Status {
    let message = "timed out receiving the request";
    ErrorDetails::new(Reason::LimitExceeded, message).with_code(Code::DeadlineExceeded).into()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use futures::{StreamExt as _, stream};
    use http_body_util::BodyExt as _;

    use super::*;
    use crate::{identity::PeerIdentity, metrics::Metrics, service::call::decoding::OWN_SCHEMA};
    use quorate_replica::security::AuthPolicy;

    const MIB: usize = 1 << 20;
    const PUT: &str = "/quorate.v1.StoreService/Put";
    const PIPELINE: &str = "/quorate.v1.StoreService/Pipeline";

    fn memory() -> RequestMemory {
        let limits = Limits::default();
        let shedding = Metrics::new().shedding;
        RequestMemory::new(&limits, Decoding::new(&limits, None, &shedding), &shedding)
    }

    fn caller(port: u16) -> Identity {
        let from = Some(SocketAddr::from(([127, 0, 0, 1], port)));
        PeerIdentity { holder: None, is_secured: false, auth_policy: AuthPolicy::open(), from }
            .shown(None, None)
    }

    fn fill(pool: &Pool, port: u16) -> Vec<Reservation> {
        std::iter::from_fn(|| pool.reserve(&caller(port), MIB).ok().flatten()).collect()
    }

    /// A message that repeats an unknown field of two bytes.
    fn message(length: usize) -> Vec<u8> {
        [&[0][..], &u32::try_from(length).unwrap().to_be_bytes(), &vec![13 << 3; length]].concat()
    }

    /// A request whose bytes arrive in pieces, and which then stays open.
    fn open(path: &str, bytes: &[u8], piece: usize) -> Request {
        let pieces: Vec<_> = bytes.chunks(piece).map(Bytes::copy_from_slice).collect();
        let pieces = stream::iter(pieces).chain(stream::pending()).map(Ok::<_, !>);
        Request::builder().uri(path).body(Body::from_stream(pieces)).unwrap()
    }

    /// Reads a body until it fails or has been silent for a minute.
    async fn read(body: &mut Body) -> (usize, Option<Code>) {
        let mut bytes = 0;
        loop {
            match tokio::time::timeout(6 * STALL_MAX, body.frame()).await {
                Ok(Some(Ok(frame))) => bytes += frame.data_ref().unwrap().len(),
                Ok(Some(Err(error))) => {
                    return (bytes, Some(Status::from_error(error.into()).code()));
                }
                Ok(None) | Err(_) => return (bytes, None),
            }
        }
    }

    #[test]
    fn one_caller_takes_half_and_a_crowd_leaves_room_for_smaller_requests() {
        let pool = memory().calls;
        let first = fill(&pool, 1);
        assert_eq!(first.len(), 24);
        let crowd: Vec<_> = (2..300).flat_map(|port| fill(&pool, port)).collect();
        assert_eq!(crowd.len(), 23);
        assert!(pool.reserve(&caller(300), MIB / 4).unwrap().is_some());
        drop((first, crowd));
        let ledger = pool.ledger.lock();
        assert_eq!((ledger.free, ledger.held.len()), (POOL_BYTES_MIN, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_holds_its_memory_until_it_ends_and_a_stream_until_its_message_is_complete() {
        let memory = memory();
        let bytes = [message(3), message(0), message(10_000)].concat();
        for piece in [1, 7, 100_000] {
            for (path, pool, held) in [(PUT, &memory.calls, 10_000), (PIPELINE, &memory.streams, 0)]
            {
                let (request, _held) =
                    memory.receive(open(path, &bytes, piece), caller(1), &OWN_SCHEMA);
                assert_eq!(read(&mut request.into_body()).await, (bytes.len(), None));
                assert_eq!(pool.ledger.lock().free, POOL_BYTES_MIN - held);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_memory_is_discarded_and_shed() {
        let memory = memory();
        let _full = fill(&memory.calls, 1);
        let (request, _held) =
            memory.receive(open(PUT, &message(MIB), 16_000), caller(1), &OWN_SCHEMA);
        assert_eq!(read(&mut request.into_body()).await, (0, Some(Code::ResourceExhausted)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_request_loses_its_memory() {
        let memory = memory();
        let (request, _held) =
            memory.receive(open(PUT, &message(MIB)[..100], 50), caller(1), &OWN_SCHEMA);
        assert_eq!(read(&mut request.into_body()).await, (100, Some(Code::DeadlineExceeded)));
        assert_eq!(memory.calls.ledger.lock().free, POOL_BYTES_MIN);
    }
}
