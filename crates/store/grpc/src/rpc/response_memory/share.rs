//! The memory of one response: reserved by its handler, and passed on to the bytes that are sent.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::{overload::Flow, unauthenticated::Control};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, timeout_at},
};
use tonic::Status;

use super::{
    Reservation, ResponseMemory,
    ledger::{Claim, Pool, Stage},
};
use crate::{
    identity::Identity,
    metrics::Resource,
    rpc::trace::{self, Trace},
};

/// A response's first message is not even counted up to this size: the limits on connections and calls bound those.
const UNCOUNTED_BYTES_MAX: usize = 4 << 10;
/// A message up to this size never waits.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// A message above this size is large: more than one value of the default maximum size.
const MEDIUM_BYTES_MAX: usize = 1_280 << 10;
/// What a queued message takes besides its bytes.
const OVERHEAD_BYTES: usize = 256;
/// A response of a JSON gateway is in memory as a message, and as a longer text in a buffer that grows.
const JSON_COPIES: usize = 3;
/// The retry delay after a response was shed.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Ties the responses of one connection to the coordinator's response memory.
#[derive(Debug)]
pub struct Outlet {
    memory: Arc<ResponseMemory>,
    connection: Arc<Control>,
}

/// A cloneable handle to one response's memory reservation. The default is for calls within this
/// process, which have no limit.
#[derive(Debug, Clone, Default)]
pub struct Share(Option<Arc<Response>>);

#[derive(Debug)]
struct Response {
    outlet: Arc<Outlet>,
    copies: usize,
    /// The reservation for the response's next message.
    reserved: Mutex<Option<Reservation>>,
    has_sent: AtomicBool,
}

/// Bytes that keep their memory charged until HTTP has written and dropped them.
struct Charged {
    bytes: Bytes,
    _reservation: Reservation,
}

impl Outlet {
    pub(crate) fn new(memory: &Arc<ResponseMemory>, connection: &Arc<Control>) -> Arc<Self> {
        Arc::new(Self { memory: memory.clone(), connection: connection.clone() })
    }

    /// Returns the share of a response that is sent without conversion.
    pub(crate) fn share(self: &Arc<Self>) -> Share {
        self.share_of(1)
    }

    /// The share of a response that a gateway converts to JSON.
    pub fn json_share(self: &Arc<Self>) -> Share {
        self.share_of(JSON_COPIES)
    }

    fn share_of(self: &Arc<Self>, copies: usize) -> Share {
        let (reserved, has_sent) = Default::default();
        Share(Some(Arc::new(Response { outlet: self.clone(), copies, reserved, has_sent })))
    }
}

/// Unary calls.
impl Share {
    /// Reserves memory for a response of this size, if that needs no waiting.
    pub(crate) fn try_reserve(&self, bytes: usize) -> bool {
        self.0.as_ref().is_none_or(|it| it.try_reserve(Pool::Calls, bytes))
    }

    /// Reserves memory for a response of this size.
    ///
    /// # Errors
    /// Fails with `OVERLOADED` if no memory is available by the deadline.
    pub(crate) async fn reserve(
        &self,
        bytes: usize,
        caller: &Identity,
        deadline: Instant,
    ) -> Result<(), Status> {
        let Some(it) = self.0.as_ref().filter(|_| !self.try_reserve(bytes)) else { return Ok(()) };
        match Box::pin(timeout_at(deadline, it.wait(Pool::Calls, bytes, caller))).await {
            Ok(true) => Ok(()),
            _ => {
                Err(it.outlet.memory.shedding.refuse(Resource::ResponseMemory, caller, RETRY_AFTER))
            }
        }
    }

    /// Builds a response and reserves its memory. A response that must wait is dropped and rebuilt,
    /// so `build` must only read.
    ///
    /// # Errors
    /// Those of `build` and [`Self::reserve`], and `LIMIT_EXCEEDED` when the response can never fit.
    pub(crate) async fn fit<M: Message, F: Future<Output = Result<M, Status>>>(
        &self,
        (caller, deadline, trace): (&Identity, Instant, &Trace),
        mut build: impl FnMut() -> F,
    ) -> Result<M, Status> {
        loop {
            let bytes = {
                let response = build().await?;
                let bytes = response.encoded_len();
                trace.with(|record| record.response_bytes = Some(bytes));
                self.check_size(bytes)?;
                if self.try_reserve(bytes) {
                    return Ok(response);
                }
                bytes
            };
            trace.enter(trace::Stage::Memory);
            self.reserve(bytes, caller, deadline).await?;
            trace.enter(trace::Stage::Work);
        }
    }

    /// Refuses a response that is too large for this coordinator's memory.
    pub fn check_size(&self, bytes: usize) -> Result<(), Status> {
        let max = self.0.as_ref().map_or(usize::MAX, |it| it.outlet.memory.response_bytes_max);
        if bytes <= max {
            return Ok(());
        }
        let message = format!(
            "the response needs at least {bytes} bytes, but this coordinator's memory allows {max}: \
             read less at a time, or give it more memory"
        );
        Err(ErrorDetails::new(Reason::LimitExceeded, message).into())
    }
}

/// Streams.
impl Share {
    /// Reserves memory for the next message, if that needs no waiting.
    pub fn try_reserve_next(&self, bytes: usize) -> bool {
        self.0.as_ref().is_none_or(|it| it.try_reserve(Pool::Streams, bytes))
    }

    /// Waits for memory for the next message. It may return without a reservation, so
    /// [`Self::try_reserve_next`] must follow.
    pub async fn wait_for_next(&self, bytes: usize, caller: &Identity) {
        if let Some(it) = &self.0
            && !Box::pin(it.wait(Pool::Streams, bytes, caller)).await
        {
            Box::pin(sleep(RETRY_AFTER)).await;
        }
    }

    /// Reserves memory for a message that the caller keeps while waiting, because it shares its
    /// values with the store.
    pub async fn reserve_next(&self, bytes: usize, caller: &Identity) {
        while !self.try_reserve_next(bytes) {
            self.wait_for_next(bytes, caller).await;
        }
    }

    /// The share of one of the calls that this stream carries.
    pub(crate) fn of_call(&self) -> Self {
        let Some(it) = &self.0 else { return Self::default() };
        // A blocked stream keeps the reservations of its calls, so even its first message must be counted.
        it.has_sent.store(true, Ordering::Relaxed);
        it.outlet.share_of(it.copies)
    }

    /// Takes over the reservation of a call whose response goes into the next message. The largest one selects the pool.
    pub(crate) fn adopt(&self, call: &Self) {
        let Some((stream, call)) = self.0.as_ref().zip(call.0.as_ref()) else { return };
        let Some(adopted) = call.reserved.lock().take() else { return };
        let mut reserved = stream.reserved.lock();
        if reserved.as_ref().is_none_or(|it| it.bytes < adopted.bytes) {
            *reserved = Some(adopted);
        }
    }
}

/// Sending.
impl Share {
    /// Charges bytes that are about to be sent, in place of what was reserved for them.
    pub fn charge(&self, bytes: Bytes) -> Bytes {
        let Some(it) = &self.0 else { return bytes };
        let (reserved, has_sent) =
            (it.reserved.lock().take(), it.has_sent.swap(true, Ordering::Relaxed));
        let (pool, stage) = match &reserved {
            _ if !has_sent && bytes.len() <= UNCOUNTED_BYTES_MAX => return bytes,
            Some(reserved) => (reserved.pool, Stage::Sending),
            None if has_sent => (sized(Pool::Streams, bytes.len()), Stage::SendingUnreserved),
            None => (sized(Pool::Calls, bytes.len()), Stage::SendingUnreserved),
        };
        let Outlet { memory, connection } = &*it.outlet;
        let connection = connection.clone();
        let claim = Claim { pool, bytes: bytes.len() + OVERHEAD_BYTES, connection, stage };
        Bytes::from_owner(Charged { bytes, _reservation: memory.force(claim) })
    }

    /// Whether a gateway converts the response, and so is the one to charge it.
    pub(crate) fn is_json(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.copies > 1)
    }

    /// Acquires a permit to convert a message of this size to JSON.
    pub async fn conversion_turn(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let conversions = &self.0.as_ref()?.outlet.memory.conversions;
        conversions[usize::from(bytes > MEDIUM_BYTES_MAX)].clone().acquire_owned().await.ok()
    }
}

impl Response {
    fn claim(&self, pool: Pool, bytes: usize) -> Claim {
        let (pool, connection) = (sized(pool, bytes), self.outlet.connection.clone());
        Claim { pool, bytes: bytes * self.copies, connection, stage: Stage::Reserved }
    }

    fn try_reserve(&self, pool: Pool, bytes: usize) -> bool {
        if bytes <= SMALL_BYTES_MAX {
            return true;
        }
        let (memory, claim) = (&self.outlet.memory, self.claim(pool, bytes));
        let mut reserved = self.reserved.lock();
        // A response that has grown while it waited keeps its grant. Otherwise a growing store
        // could starve it.
        *reserved = match reserved.take().filter(|it| claim.bytes <= 2 * it.bytes) {
            Some(_replaced) => Some(memory.force(claim)),
            None => memory.try_reserve(claim),
        };
        reserved.is_some()
    }

    async fn wait(&self, pool: Pool, bytes: usize, caller: &Identity) -> bool {
        let flow = caller.flow().unwrap_or(Flow::INTERNAL);
        let reservation = self.outlet.memory.reserve(self.claim(pool, bytes), flow).await;
        let mut reserved = self.reserved.lock();
        *reserved = reservation;
        reserved.is_some()
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn sized(pool: Pool, bytes: usize) -> Pool {
    if bytes > MEDIUM_BYTES_MAX { Pool::Large } else { pool }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tonic::Code;

    use super::*;
    use crate::metrics::Metrics;
    use quorate_replica::config::Limits;

    const MIB: usize = 1 << 20;

    /// Builds a message of this size, on a coordinator with 512 MiB.
    async fn fit(share: &Share, bytes: usize) -> Result<Bytes, Status> {
        let caller =
            (&Identity::default(), Instant::now() + Duration::from_secs(5), &Trace::default());
        share.fit(caller, || async { Ok(Bytes::from(vec![0; bytes])) }).await
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_held_until_the_bytes_are_dropped_and_small_responses_pass_meanwhile() {
        let memory = ResponseMemory::new(512 << 20, &Limits::default(), &Metrics::new()).unwrap();
        let outlet = Outlet::new(&memory, &Control::new(None));
        let first = outlet.share();
        let unsent = first.charge(fit(&first, 60 * MIB).await.unwrap());
        drop(first);

        let code = async |bytes| fit(&outlet.share(), bytes).await.err().map(|it| it.code());
        assert_eq!(code(8 * MIB).await, Some(Code::ResourceExhausted));
        assert_eq!(code(100 * MIB).await, Some(Code::InvalidArgument));
        let mut waiting = Box::pin(code(8 * MIB));
        assert_eq!((&mut waiting).now_or_never(), None);
        assert_eq!((code(100).now_or_never(), code(MIB).now_or_never()), (Some(None), Some(None)));
        drop(unsent);
        assert_eq!(waiting.await, None);
        assert_eq!(memory.ledger.lock().used_bytes(), 0);
    }
}
