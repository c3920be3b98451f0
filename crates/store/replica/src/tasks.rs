//! The tasks of one coordinator.
//!
//! Critical tasks must run as long as the coordinator. If one exits or panics, the coordinator
//! could appear healthy while doing nothing, so it fails and names the task.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use quorate_platform::{log, task::inherit};
use quorate_storage::Fatal;
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerWaitFuture},
};

/// How long to wait for a root cause before blaming the task: one of its dependencies may have
/// failed first.
const REASON_MAX: Duration = Duration::from_secs(1);

/// A cloneable handle that spawns tasks and waits for them to end.
#[derive(Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
    failed: watch::Sender<Option<Fatal>>,
}

impl Tasks {
    /// Creates an empty set. Critical tasks must run until `stop`; an early exit is reported on
    /// `failed`.
    pub fn new(stop: CancellationToken, failed: watch::Sender<Option<Fatal>>) -> Self {
        Self { tracker: TaskTracker::new(), stop, failed }
    }

    /// Starts a task that may end.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.tracker.spawn(inherit(work))
    }

    /// Starts a critical task, which must run as long as the coordinator.
    pub fn spawn_critical(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.tracker.spawn(inherit(self.critical(name, self.stop.clone(), work)));
    }

    /// Wraps a critical task. If it exits before `stop` or the coordinator's shutdown, the
    /// coordinator fails with `name` as the cause.
    pub fn critical(
        &self,
        name: &'static str,
        stop: CancellationToken,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        self.supervise(name, stop, Box::pin(work))
    }

    fn supervise(
        &self,
        name: &'static str,
        stop: CancellationToken,
        work: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        let (whole, failed) = (self.stop.clone(), self.failed.clone());
        async move {
            let ended = AssertUnwindSafe(work).catch_unwind().await;
            let how = if ended.is_ok() { "ended" } else { "panicked" };
            let mut reason = failed.subscribe();
            tokio::select! {
                biased;
                () = whole.cancelled() => {}
                () = stop.cancelled() => {}
                _ = reason.wait_for(Option::is_some) => {}
                () = tokio::time::sleep(REASON_MAX) => {
                    log::error!(task = name, "a task of this coordinator {how} unexpectedly");
                    failed.send_if_modified(|failed| {
                        let is_first = failed.is_none();
                        failed.get_or_insert_with(|| Fatal(format!("its task `{name}` {how} unexpectedly")));
                        is_first
                    });
                }
            }
        }.boxed()
    }

    /// Closes the set, so that `wait` returns once all tasks have ended.
    pub(crate) fn close(&self) {
        self.tracker.close();
    }

    /// Waits until the set is closed and all tasks have ended.
    pub(crate) fn wait(&self) -> TaskTrackerWaitFuture<'_> {
        self.tracker.wait()
    }

    /// Returns the number of running tasks.
    pub(crate) fn len(&self) -> usize {
        self.tracker.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn told<W: Future<Output = ()> + Send + 'static>(
        work: impl FnOnce(CancellationToken) -> W,
    ) -> Option<Fatal> {
        let (stop, failed) = (CancellationToken::new(), watch::Sender::new(None));
        let work = work(stop.clone());
        let tasks = Tasks::new(stop.clone(), failed.clone());
        tasks.spawn_critical("sweeper", work);
        tokio::time::sleep(2 * REASON_MAX).await;
        stop.cancel();
        tasks.close();
        tasks.wait().await;
        failed.borrow().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_task_that_ends_fails_the_coordinator_by_name() {
        let said = |fatal: Option<Fatal>| fatal.map(|fatal| fatal.to_string());
        let ended = said(told(|_| async {}).await);
        assert_eq!(ended.as_deref(), Some("its task `sweeper` ended unexpectedly"));
        let panicked = said(told(|_| async { panic!("a mistake") }).await);
        assert_eq!(panicked.as_deref(), Some("its task `sweeper` panicked unexpectedly"));
        assert_eq!(
            said(told(CancellationToken::cancelled_owned).await),
            None,
            "it ends with the others"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn what_made_a_task_end_is_the_reason() {
        let (stop, failed) = (CancellationToken::new(), watch::Sender::new(None));
        let tasks = Tasks::new(stop, failed.clone());
        tasks.spawn_critical("sweeper", async {});
        failed.send_replace(Some(Fatal("the disk is gone".into())));
        tokio::time::sleep(2 * REASON_MAX).await;
        assert_eq!(
            failed.borrow().as_ref().map(ToString::to_string).as_deref(),
            Some("the disk is gone")
        );
    }
}
