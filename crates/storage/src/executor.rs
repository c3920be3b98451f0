//! Where blocking work runs. Work in the background gives way to writes.

use std::{io, sync::atomic::Ordering, thread, time::Duration};

use quorate_platform::{set_thread_niceness, thread_time};
use tokio::{sync::oneshot, task::JoinHandle};

use crate::metrics::Metrics;

/// Where blocking work runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Executor {
    /// Barriers on a thread of their own, checkpoints on tokio's blocking threads.
    Threads,
    /// All in tasks of the current tokio runtime, without a thread: for simulation, with a
    /// [`crate::MemoryDisk`].
    Tasks,
}

/// Runs blocking work where the executor says.
pub(crate) async fn run<T: Send + 'static>(
    executor: Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    Job::start(executor, work).result().await
}

/// Blocking work that goes on while its owner does something else.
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

/// Does both, beside each other where the executor allows it.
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

/// How far long work gives way to writes: the niceness of its thread.
const NICENESS: i32 = 10;

/// Runs long work where the executor says, on what writes leave of the processor.
pub(crate) async fn run_aside<T: Send + 'static>(
    executor: Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if executor == Executor::Tasks {
        return Ok(work());
    }
    let (done, result) = oneshot::channel();
    // A thread of its own: only root may take a niceness back.
    thread::Builder::new().name("quorate-state".into()).spawn(move || {
        if let Err(error) = set_thread_niceness(NICENESS) {
            tracing::debug!(%error, "long work does not give way");
        }
        // Nobody waits any more when the receiver is gone.
        drop(done.send(work()));
    })?;
    result.await.map_err(|_| io::Error::other("the thread panicked"))
}

/// While the log is written, the pause after a step is this multiple of the step's processor time.
const PAUSE_FACTOR: u32 = 4;

/// Spreads the long work of a thread over time. A low priority alone leaves it the disk, the memory bus
/// and every moment in which a write waits for one of them.
pub(crate) struct Throttle<'a> {
    executor: Executor,
    metrics: &'a Metrics,
    /// Log entries so far, and the thread's processor time, when the last step ended.
    entries: u64,
    computed: Duration,
}

impl<'a> Throttle<'a> {
    pub(crate) fn new(executor: Executor, metrics: &'a Metrics) -> Self {
        let computed = thread_time();
        Self { executor, metrics, entries: metrics.entries.load(Ordering::Relaxed), computed }
    }

    /// Ends a step of the work: pauses if the log has grown since the last one.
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
    use std::time::Instant;

    use super::*;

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
