//! Starts the tasks of coordinators and clients, so that a simulation can pause them as a process.
//!
//! Outside a simulation, these functions are tokio's. Inside a [`Process`], a new task belongs to
//! that process too, and blocking work needs no thread.
//!
//! Invariant: no task of a paused process is polled, whatever wakes it.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

use futures::{FutureExt as _, future::BoxFuture};
use rand::seq::SliceRandom as _;
use tokio::{
    runtime::Handle,
    task::{JoinError, JoinHandle},
};

thread_local! {
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
    /// Whether the task that is about to be spawned has passed through [`inherit`].
    static HAS_INHERITED: Cell<bool> = const { Cell::new(false) };
}

/// Starts a task on the current runtime.
#[track_caller]
pub fn spawn<F: Future<Output: Send> + Send + 'static>(task: F) -> JoinHandle<F::Output> {
    tokio::spawn(inherit(task))
}

/// Starts work that may block its thread.
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    spawn_boxed(Box::new(work))
}

/// Runs work that may block its thread, and waits for the result.
///
/// The result is boxed, so that Tokio's code is compiled once and not for each type of result.
///
/// # Errors
/// The work has panicked, or the runtime is shutting down.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let result = spawn_untyped(Box::new(move || Box::new(work()))).await?;
    Ok(*result.downcast().expect("the work returns a T"))
}

type Untyped = Box<dyn Any + Send>;

fn spawn_untyped(work: Box<dyn FnOnce() -> Untyped + Send>) -> JoinHandle<Untyped> {
    spawn_boxed(work)
}

/// Like [`spawn_blocking`], on another runtime and without a result.
#[track_caller]
pub fn spawn_blocking_on(runtime: &Handle, work: Box<dyn FnOnce() + Send>) {
    match CURRENT.try_with(|it| it.borrow().is_some()) {
        Ok(true) => runtime.spawn(inherit(async move { work() })),
        _ => runtime.spawn_blocking(work),
    };
}

#[track_caller]
fn spawn_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    match CURRENT.with_borrow(Option::is_some) {
        true => spawn(async move { work() }),
        false => tokio::task::spawn_blocking(work),
    }
}

/// Prepares a task for a spawner other than [`spawn`], such as a runtime handle or a task tracker.
///
/// The task is boxed, so that Tokio's code is compiled for each type of result and not for each task.
pub fn inherit<F: Future + Send + 'static>(task: F) -> BoxFuture<'static, F::Output> {
    inherit_boxed(Box::pin(task))
}

fn inherit_boxed<T: 'static>(task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let Some(process) = CURRENT.with_borrow(Clone::clone) else { return task };
    HAS_INHERITED.set(true);
    process.run(task).boxed()
}

/// Returns whether the task that is being spawned would keep running while its process is paused.
/// For the spawn hook of a simulation's runtime.
#[must_use]
pub fn escapes() -> bool {
    !HAS_INHERITED.take() && CURRENT.with_borrow(Option::is_some)
}

/// A simulated operating system process: a group of tasks on a shared thread. Clones are the same
/// process.
#[derive(Debug, Clone, Default)]
pub struct Process {
    /// The tasks that were woken during the current pause. `None` while the process runs.
    paused: Arc<Mutex<Option<Vec<Waker>>>>,
}

impl Process {
    /// Stops polling the tasks, as `SIGSTOP` does. Their timers keep running.
    pub fn pause(&self) {
        self.paused().get_or_insert_default();
    }

    /// Lets the tasks continue, in random order.
    pub fn resume(&self) {
        let Some(mut woken) = self.paused().take() else { return };
        woken.shuffle(&mut crate::random::generator());
        woken.into_iter().for_each(Waker::wake);
    }

    /// Returns whether the process is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused().is_some()
    }

    /// Calls `work` as code of this process, even if that is paused.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<Process>);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let _restore = Restore(CURRENT.replace(Some(self.clone())));
        work()
    }

    /// Runs `task` as part of this process.
    pub async fn run<F: Future>(self, task: F) -> F::Output {
        let mut task = pin!(task);
        poll_fn(|context| {
            if let Some(woken) = &mut *self.paused() {
                woken.push(context.waker().clone());
                return Poll::Pending;
            }
            self.enter(|| task.as_mut().poll(context))
        })
        .await
    }

    fn paused(&self) -> MutexGuard<'_, Option<Vec<Waker>>> {
        self.paused.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Duration};

    use tokio::time::{Instant, sleep};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_pause_delays_the_descendants_of_a_process_and_no_other_task() {
        let (process, began) = (Process::default(), Instant::now());
        let sleeper = move || async move {
            sleep(SECOND).await;
            began.elapsed()
        };
        let inside = process.enter(|| spawn(async move { spawn(sleeper()).await }));
        let outside = spawn(sleeper());
        sleep(SECOND / 2).await;
        process.pause();
        sleep(2 * SECOND).await;
        process.resume();
        assert_eq!(outside.await.unwrap(), SECOND);
        assert_eq!(inside.await.unwrap().unwrap(), 5 * SECOND / 2);
    }

    #[tokio::test]
    async fn blocking_work_returns_its_result_or_its_panic() {
        assert_eq!(run_blocking(|| "done").await.unwrap(), "done");
        assert!(run_blocking::<()>(|| panic!("planted")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn blocking_work_takes_a_thread_only_outside_a_process() {
        let (here, id) = (thread::current().id(), || thread::current().id());
        assert_ne!(spawn_blocking(id).await.unwrap(), here);
        assert_eq!(Process::default().enter(|| spawn_blocking(id)).await.unwrap(), here);
    }
}
