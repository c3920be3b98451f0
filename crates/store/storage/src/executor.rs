//! Runs blocking work, and throttles background work in favor of writes.

use std::{
    io,
    sync::atomic::Ordering,
    thread,
    time::{Duration, Instant},
};

use quorate_platform::{set_thread_niceness, thread_time};
use tokio::{sync::oneshot, task::JoinHandle};

use crate::metrics::Metrics;

/// Where blocking work runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Executor {
    /// Log syncs run on a dedicated thread, and checkpoints on tokio's blocking threads.
    Threads,
    /// Everything runs in tasks of the current tokio runtime, without extra threads. For simulation
    /// with a [`crate::MemoryDisk`].
    Tasks,
}

/// Runs blocking work on `executor` and waits for the result.
pub(crate) async fn run<T: Send + 'static>(
    executor: Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    Job::start(executor, work).result().await
}

/// Like [`run`], for work that only computes. Also returns how long it has waited for a CPU, which is zero in a simulation.
pub(crate) async fn run_timed<T: Send + 'static>(
    executor: Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<(T, Duration)> {
    if executor == Executor::Tasks {
        return Ok((work(), Duration::ZERO));
    }
    let began = Instant::now();
    let timed = move || {
        let before = thread_time();
        let result = work();
        let computed = thread_time().saturating_sub(before);
        (result, began.elapsed().saturating_sub(computed))
    };
    run(executor, timed).await
}

/// Blocking work that runs concurrently with its owner.
pub(crate) enum Job<T> {
    Done(T),
    Running(JoinHandle<T>),
}

impl<T: Send + 'static> Job<T> {
    pub(crate) fn start(executor: Executor, work: impl FnOnce() -> T + Send + 'static) -> Self {
        match executor {
            Executor::Tasks => Self::Done(work()),
            Executor::Threads => Self::Running(tokio::task::spawn_blocking(work)),
        }
    }

    pub(crate) async fn result(self) -> io::Result<T> {
        match self {
            Self::Done(result) => Ok(result),
            Self::Running(task) => task.await.map_err(io::Error::other),
        }
    }
}

/// Runs two closures, in parallel if the executor uses threads.
pub(crate) fn both<A: Send, B>(
    executor: Executor,
    one: impl FnOnce() -> A + Send,
    other: impl FnOnce() -> B,
) -> (A, B) {
    if executor == Executor::Tasks {
        return (one(), other());
    }
    thread::scope(|scope| {
        let one = scope.spawn(one);
        let other = other();
        (one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), other)
    })
}

/// The niceness of the threads for background work.
const NICENESS: i32 = 10;

/// Runs long background work, on a low-priority thread if the executor uses threads.
pub(crate) async fn run_in_background<T: Send + 'static>(
    executor: Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if executor == Executor::Tasks {
        return Ok(work());
    }
    let (done, result) = oneshot::channel();
    // Use a dedicated thread, because only root can lower the niceness again.
    thread::Builder::new().name("quorate-state".into()).spawn(move || {
        if let Err(error) = set_thread_niceness(NICENESS) {
            tracing::debug!(%error, "long work does not give way");
        }
        // The caller may have been cancelled.
        drop(done.send(work()));
    })?;
    result.await.map_err(|_| io::Error::other("the thread panicked"))
}

/// While the log is being written, the pause after a step is this multiple of the step's CPU time.
const PAUSE_FACTOR: u32 = 4;

/// Throttles a thread's background work. At low priority alone, it would still compete for the disk
/// and the memory bus, and run whenever a write waits for either.
pub(crate) struct Throttle<'a> {
    executor: Executor,
    metrics: &'a Metrics,
    /// The log entry count and the thread's CPU time at the end of the last step.
    entries: u64,
    computed: Duration,
}

impl<'a> Throttle<'a> {
    pub(crate) fn new(executor: Executor, metrics: &'a Metrics) -> Self {
        let computed = thread_time();
        Self { executor, metrics, entries: metrics.entries.load(Ordering::Relaxed), computed }
    }

    /// Ends a step, and pauses if the log has grown since the previous one.
    pub(crate) fn step(&mut self) {
        let last = std::mem::replace(self, Self::new(self.executor, self.metrics));
        if self.executor == Executor::Threads && self.entries != last.entries {
            thread::sleep(self.computed.saturating_sub(last.computed) * PAUSE_FACTOR);
            // The portable clock also runs during the pause, which must not lengthen the next one.
            self.computed = thread_time();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_time_that_work_spends_off_the_cpu_is_its_wait() {
        let time = Duration::from_millis(20);
        let work = move || {
            let until = thread_time() + time;
            while thread_time() < until {}
            thread::sleep(time);
        };

        let began = Instant::now();
        let ((), wait) = run_timed(Executor::Threads, work).await.unwrap();
        assert!(wait + time <= began.elapsed(), "computing is no wait: {wait:?}");
        // The portable clock cannot tell the two apart.
        assert!(wait >= time / 2 || quorate_platform::boot_time().is_none(), "{wait:?}");
        assert_eq!(run_timed(Executor::Tasks, work).await.unwrap(), ((), Duration::ZERO));
    }

    #[test]
    fn long_work_pauses_when_the_log_has_grown() {
        let (metrics, work) = (Metrics::default(), Duration::from_millis(10));
        let mut throttle = Throttle::new(Executor::Threads, &metrics);
        let until = thread_time() + work;
        while thread_time() < until {
            metrics.entries.fetch_add(1, Ordering::Relaxed);
        }
        let began = Instant::now();
        throttle.step();
        assert!(began.elapsed() >= work * PAUSE_FACTOR);
    }
}
