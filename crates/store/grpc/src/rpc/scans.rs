//! Concurrency limit for heavy reads: a few run at a time, and the others wait in a fair queue
//! until their deadlines. A waiting read holds no view and no response, so the queue is bounded by
//! its length, and cost decides only the order.
//!
//! Invariant: a permit (`Turn`) is always passed on, even if the caller that waited for it was
//! cancelled.

use std::{num::NonZero, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_replica::{
    memory,
    overload::{FairQueue, Flow},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout_at},
};

/// The coordinator's memory for each place in the queue. At 16 KiB for a call, a full queue takes 1/16.
const MEMORY_PER_PLACE: u64 = 256 << 10;
const PLACES_MIN: u64 = 1 << 10;
const PLACES_MAX: u64 = 1 << 14;

/// The pause before a heavy read that was shed is tried again.
pub(crate) const SCAN_AGAIN: Duration = Duration::from_millis(250);

/// A semaphore with fair queueing for heavy reads. Clones share the permits.
#[derive(Clone)]
pub(crate) struct Scans(Arc<Mutex<Turns>>);

struct Turns {
    free: usize,
    waiting: FairQueue<oneshot::Sender<Turn>>,
}

/// A permit to run one heavy read, released on drop.
pub struct Turn(Option<Scans>);

impl Scans {
    /// Heavy reads get half of the cores, so that consensus and light requests keep the others.
    /// `memory_bytes` is `node.memory_bytes`.
    pub(crate) fn for_coordinator(memory_bytes: Option<u64>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let places =
            (memory::limit(memory_bytes).bytes / MEMORY_PER_PLACE).clamp(PLACES_MIN, PLACES_MAX);
        Self::new(cores.div_ceil(2), usize::try_from(places).unwrap_or(usize::MAX))
    }

    fn new(free: usize, places: usize) -> Self {
        let waiting = FairQueue::new(places, u64::MAX);
        Self(Arc::new(Mutex::new(Turns { free, waiting })))
    }

    /// Waits for a permit. Returns `None` if the read was shed or its deadline passed.
    pub(crate) async fn turn(&self, flow: Flow, cost: u64, deadline: Instant) -> Option<Turn> {
        timeout_at(deadline, self.ask(flow, cost)).await.ok()?
    }

    /// Waits for a permit without a deadline, and asks again if it is shed. A stream cannot be refused halfway.
    pub(crate) async fn patient_turn(&self, flow: Flow, cost: u64) -> Turn {
        loop {
            match self.ask(flow, cost).await {
                Some(turn) => return turn,
                None => sleep(SCAN_AGAIN).await,
            }
        }
    }

    async fn ask(&self, flow: Flow, cost: u64) -> Option<Turn> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut turns = self.0.lock();
            if turns.free > 0 {
                turns.free -= 1;
                return Some(Turn(Some(self.clone())));
            }
            drop(turns.waiting.push(flow, cost, sender));
        }
        receiver.await.ok()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        while let Some(scans) = self.0.take() {
            let mut turns = scans.0.lock();
            let Some((next, _)) = turns.waiting.pop() else {
                turns.free += 1;
                return;
            };
            drop(turns);
            if let Err(mut unwanted) = next.send(Self(Some(scans))) {
                self.0 = unwanted.0.take();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_replica::overload::cost::READ_MAX;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_quiet_caller_displaces_and_overtakes_a_flood() {
        let (scans, deadline) = (Scans::new(1, 256), Instant::now() + Duration::from_secs(5));
        let ask = |flow| scans.turn(Flow(flow), READ_MAX, deadline).boxed();
        let running = ask(1).await.unwrap();
        let mut flood: Vec<_> = (0..300).map(|_| ask(1)).collect();
        flood.retain_mut(|read| read.now_or_never().is_none());
        assert_eq!(flood.len(), 256, "the others were shed");
        let mut quiet = ask(2);
        assert!((&mut quiet).now_or_never().is_none());

        drop(running);
        drop(flood.remove(0).await.unwrap());
        let turn = quiet.now_or_never().flatten().expect("it is second");
        assert!(ask(3).await.is_none(), "its deadline passes");
        drop((flood, turn));
        assert_eq!(scans.0.lock().free, 1, "callers that have gone keep no turn");
    }

    #[tokio::test]
    async fn the_queue_is_sized_for_the_configured_memory() {
        let scans = Scans::for_coordinator(Some(512 << 20));
        scans.0.lock().free = 0;
        let mut flood: Vec<_> = (0..2_100).map(|_| scans.ask(Flow(1), READ_MAX).boxed()).collect();
        flood.retain_mut(|read| read.now_or_never().is_none());
        assert_eq!(flood.len(), 2_048, "the others were shed");
    }
}
