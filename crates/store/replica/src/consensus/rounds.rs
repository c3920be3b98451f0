//! Batches callers into rounds that overlap.
//!
//! A round begins at once if none is in flight. Otherwise it waits for a fraction of the last round's duration, so that on
//! a fast network rounds stay serial and large, and on a slow one no caller waits for the round before its own.
//!
//! Invariant: a round begins after all callers that it serves have arrived.

use std::{mem, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep_until},
};

/// How many rounds overlap under a steady load.
const OVERLAP: u32 = 16;
/// The most rounds in flight.
pub(super) const IN_FLIGHT_MAX: usize = 2 * OVERLAP as usize;
/// The shortest time between the beginnings of rounds that overlap.
const SPACING_MIN: Duration = Duration::from_millis(1);

/// The callers of the next round. `None` once the rounds have ended.
pub(super) struct Rounds<T> {
    waiting: Mutex<Option<Batch<T>>>,
    arrived: Notify,
}

struct Batch<T> {
    callers: Vec<oneshot::Sender<T>>,
    /// Whether its round may begin.
    is_announced: bool,
}

impl<T> Default for Batch<T> {
    fn default() -> Self {
        Self { callers: Vec::new(), is_announced: false }
    }
}

impl<T: Clone> Rounds<T> {
    pub(super) fn new() -> Self {
        Self { waiting: Mutex::new(Some(Batch::default())), arrived: Notify::new() }
    }

    /// Joins the next round. Returns `None` if the rounds end first.
    pub(super) async fn join(&self) -> Option<T> {
        let (caller, result) = oneshot::channel();
        // The rounds run on another thread, and would begin before the calls that arrived with this one have joined.
        // No caller relies on another to announce the batch: one with a slow client may not be polled again.
        if !self.enqueue(caller)? {
            tokio::task::yield_now().await;
            self.announce();
        }
        result.await.ok()
    }

    /// Asks for a round without waiting for it.
    pub(super) fn request(&self) {
        self.enqueue(oneshot::channel().0);
        self.announce();
    }

    /// Returns whether the batch is announced already.
    fn enqueue(&self, caller: oneshot::Sender<T>) -> Option<bool> {
        self.waiting.lock().as_mut().map(|batch| {
            batch.callers.push(caller);
            batch.is_announced
        })
    }

    fn announce(&self) {
        let mark =
            |it: &mut Batch<T>| !it.callers.is_empty() && !mem::replace(&mut it.is_announced, true);
        if self.waiting.lock().as_mut().is_some_and(mark) {
            self.arrived.notify_one();
        }
    }

    /// Runs the rounds until it is dropped.
    pub(super) async fn run<F: Future<Output = T>>(&self, mut round: impl FnMut() -> F) {
        let (_ends, mut in_flight) = (Ends(self), FuturesUnordered::new());
        let (mut began, mut spacing) = (Instant::now(), SPACING_MIN);
        loop {
            let is_wanted = self.waiting.lock().as_ref().is_some_and(|it| it.is_announced);
            let is_open = is_wanted && in_flight.len() < IN_FLIGHT_MAX;
            if is_open && (in_flight.is_empty() || began.elapsed() >= spacing) {
                let callers = self.waiting.lock().as_mut().map(|it| mem::take(it).callers);
                let result = round();
                began = Instant::now();
                in_flight.push(async move {
                    let result = result.await;
                    // A caller may have given up.
                    callers.into_iter().flatten().for_each(|it| drop(it.send(result.clone())));
                    began.elapsed()
                });
                continue;
            }
            tokio::select! {
                biased;
                Some(took) = in_flight.next() => spacing = SPACING_MIN.max(took / OVERLAP),
                () = self.arrived.notified(), if !is_wanted => {}
                () = sleep_until(began + spacing), if is_open => {}
            }
        }
    }
}

/// Fails the current and all later callers when dropped.
struct Ends<'a, T>(&'a Rounds<T>);

impl<T> Drop for Ends<'_, T> {
    fn drop(&mut self) {
        self.0.waiting.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Lets a caller arrive every millisecond. Returns the longest wait after the first 500, and the number of rounds.
    async fn steady(took: Duration) -> (Duration, usize) {
        let (rounds, count) = (Rounds::new(), Cell::new(0));
        let running = rounds.run(|| {
            count.set(count.get() + 1);
            let began = Instant::now();
            async move {
                sleep(took).await;
                began
            }
        });
        let call = async |at_ms| {
            sleep(Duration::from_millis(at_ms)).await;
            let arrived = Instant::now();
            assert!(rounds.join().await.unwrap() >= arrived);
            arrived.elapsed()
        };
        let waits = tokio::select! {
            () = running => unreachable!(),
            waits = join_all((0..1_000).map(call)) => waits,
        };
        assert!(rounds.join().await.is_none());
        (*waits[500..].iter().max().unwrap(), count.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_little_more_than_its_own_round_and_rounds_are_shared() {
        let (longest, count) = steady(Duration::from_millis(100)).await;
        assert!(longest <= Duration::from_millis(110) && count < 200, "{longest:?}, {count}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_is_not_polled_again_delays_no_other() {
        let rounds = Rounds::new();
        let calling = async {
            let mut stalled = std::pin::pin!(rounds.join());
            assert_eq!(futures::FutureExt::now_or_never(&mut stalled), None);
            (tokio::time::timeout(SPACING_MIN, rounds.join()).await, stalled.await)
        };
        tokio::select! {
            biased;
            () = rounds.run(|| async { 7 }) => unreachable!(),
            results = calling => assert_eq!(results, (Ok(Some(7)), Some(7))),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_that_do_not_end_are_bounded() {
        assert_eq!(steady(Duration::from_secs(60)).await.1, IN_FLIGHT_MAX + 1);
    }
}
