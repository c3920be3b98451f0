//! Bounds the memory of responses, from before they are encoded until the socket has accepted their last byte.
//!
//! ```text
//! build --> fits its pool? --yes--> encode --> HTTP's buffers --> socket
//!   ^            | no                 '------- reserved --------'
//!   '-- drop it, and wait in a fair queue
//! ```
//!
//! A response that must wait is dropped and rebuilt later, so waiting takes no memory. Small
//! responses never wait. Bytes sent without a reservation are still charged. When a pool runs
//! short, its slow readers are disconnected.
//!
//! `ledger` keeps the accounts and picks those readers; `share` is the interface for one response.

mod ledger;
mod share;

use std::{num::NonZero, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus::{IntCounter, IntGauge};
use quorate_platform::log;
use quorate_replica::{config::Limits, overload::Flow};
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

use self::ledger::{Claim, Ledger, Pool};
pub use self::share::{Outlet, Share};
use crate::metrics::{Metrics, Shedding};

/// How often readers are checked. The ledger counts time in these ticks, so a busy runtime does not count against them.
const TICK: Duration = Duration::from_millis(250);
/// The minimum number of ticks between two log lines.
const LOG_TICKS: u64 = 40;
/// One response may use at most the coordinator's memory divided by this. That exceeds the default
/// quota of the whole store.
const MEMORY_PER_RESPONSE_BYTE: usize = 6;
/// Memory per concurrent JSON conversion. Converting many small records takes far more memory than
/// the result.
const MEMORY_PER_CONVERSION: usize = 512 << 20;

/// The memory for all responses of a coordinator.
#[derive(Debug)]
pub struct ResponseMemory {
    ledger: Mutex<Ledger<oneshot::Sender<Reservation>>>,
    /// The largest response to a read.
    response_bytes_max: usize,
    /// Permits for JSON conversions: one semaphore for messages of up to a few values, one for
    /// larger ones.
    conversions: [Arc<Semaphore>; 2],
    shedding: Shedding,
    used: IntGauge,
    disconnected: IntCounter,
}

/// Bytes reserved in a pool. Released on drop.
#[derive(Debug)]
struct Reservation {
    memory: Arc<ResponseMemory>,
    id: u64,
    pool: Pool,
    bytes: usize,
}

impl ResponseMemory {
    /// Creates the budget of a coordinator that may use `memory_bytes` in total.
    pub fn new(
        memory_bytes: u64,
        limits: &Limits,
        metrics: &Metrics,
    ) -> Result<Arc<Self>, prometheus::Error> {
        let memory = usize::try_from(memory_bytes).unwrap_or(usize::MAX);
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let conversions = (memory / MEMORY_PER_CONVERSION).clamp(1, cores);
        let used = IntGauge::new(
            "quorate_response_memory_bytes",
            "Memory of responses that clients have not received yet.",
        )?;
        let disconnected = IntCounter::new(
            "quorate_slow_readers_disconnected_total",
            "Connections that were closed because they did not read their responses.",
        )?;
        metrics.add(used.clone())?;
        metrics.add(disconnected.clone())?;
        Ok(Arc::new(Self {
            ledger: Mutex::new(Ledger::new(memory)),
            response_bytes_max: limits.response_bytes_max.max(memory / MEMORY_PER_RESPONSE_BYTE),
            conversions: [(); 2].map(|()| Arc::new(Semaphore::new(conversions))),
            shedding: metrics.shedding.clone(),
            used,
            disconnected,
        }))
    }

    /// Disconnects slow readers until `stop`, then releases all waiters.
    pub async fn supervise(self: Arc<Self>, stop: CancellationToken) {
        let mut quiet_ticks = LOG_TICKS;
        while stop.run_until_cancelled(tokio::time::sleep(TICK)).await.is_some() {
            // Cancelled waiters at the head of a queue must not count as demand.
            self.grant();
            let slow = self.ledger.lock().tick();
            self.used.set(self.ledger.lock().used_bytes().try_into().unwrap_or(i64::MAX));
            self.disconnected.inc_by(slow.len() as u64);
            quiet_ticks += 1;
            if let Some(first) = slow.first().filter(|_| quiet_ticks >= LOG_TICKS) {
                quiet_ticks = 0;
                log::warn!(
                    from = first.from.map(tracing::field::display),
                    total = self.disconnected.get(),
                    "disconnecting clients that read their responses too slowly"
                );
            }
            slow.iter().for_each(|connection| connection.close());
        }
        self.ledger.lock().clear_queues();
    }

    /// Reserves memory if it is free and there are no waiters.
    fn try_reserve(self: &Arc<Self>, claim: Claim) -> Option<Reservation> {
        let mut ledger = self.ledger.lock();
        ledger.is_free(&claim).then(|| self.book(&mut ledger, claim))
    }

    /// Waits for memory. None: the queue is full, or the coordinator stops.
    async fn reserve(self: &Arc<Self>, claim: Claim, flow: Flow) -> Option<Reservation> {
        let (sender, receiver) = oneshot::channel();
        self.ledger.lock().enqueue(flow, claim, sender);
        self.grant();
        receiver.await.ok()
    }

    /// Takes memory whether or not it is free.
    fn force(self: &Arc<Self>, claim: Claim) -> Reservation {
        self.book(&mut self.ledger.lock(), claim)
    }

    fn book<W>(self: &Arc<Self>, ledger: &mut Ledger<W>, claim: Claim) -> Reservation {
        let (pool, bytes) = (claim.pool, claim.bytes);
        Reservation { memory: self.clone(), id: ledger.add(claim), pool, bytes }
    }

    /// Serves the waiters that fit.
    fn grant(self: &Arc<Self>) {
        loop {
            let mut ledger = self.ledger.lock();
            let Some((claim, waiter)) = ledger.dequeue(oneshot::Sender::is_closed) else { return };
            let reservation = self.book(&mut ledger, claim);
            // A reservation that is not received is dropped, which takes the lock.
            drop(ledger);
            drop(waiter.send(reservation));
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let is_wanted = self.memory.ledger.lock().remove(self.id);
        if is_wanted {
            self.memory.grant();
        }
    }
}
