//! The asynchronous runtime that openraft runs on: tokio, with randomness that a simulation can
//! seed.
//!
//! openraft draws election timeouts and the first ticks of its timers from a per-thread generator.
//! In production, the operating system seeds it. After [`seed_thread`], everything on that thread
//! draws from one seed, so a simulation on a current-thread runtime is reproducible.
//!
//! Invariant: outside a simulation, it behaves as openraft's own tokio runtime.

use std::{future::Future, io, time::Duration};

use openraft::{AsyncRuntime, OptionalSend, impls::TokioRuntime};
use quorate_platform::{random, task};
use rand::rngs::StdRng;

/// Seeds the randomness of all coordinators and clients on this thread. For simulations only: machines
/// that share a seed would start elections at the same time.
pub fn seed_thread(seed: u64) {
    random::seed_thread(seed);
}

/// openraft's tokio runtime, with randomness that `seed_thread` can make deterministic.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = StdRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        task::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    /// Returns a new generator on each call, since openraft requests one per draw.
    fn thread_rng() -> Self::ThreadLocalRng {
        random::generator()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(f: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        TokioRuntime::spawn_blocking(f)
    }
}

#[cfg(test)]
mod tests {
    use rand::Rng as _;

    use super::*;

    fn draws() -> Vec<u64> {
        (0..4).map(|_| Runtime::thread_rng().next_u64()).collect()
    }

    #[test]
    fn equal_seeds_give_equal_draws() {
        seed_thread(7);
        let first = draws();
        seed_thread(7);
        assert_eq!(draws(), first);
        seed_thread(8);
        assert_ne!(draws(), first);
        // Another thread has not been seeded.
        let other = std::thread::spawn(|| (draws(), draws())).join();
        assert!(other.is_ok_and(|(one, other)| one != other && one != first));
    }
}
