//! The tasks of one coordinator.
//!
//! Some last as long as the coordinator. When one of those ends by itself or panics, the coordinator could look well
//! and do nothing, so it fails, and says which task it was.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt;
use quorate_storage::Fatal;
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerWaitFuture},
};

/// How long a better reason is waited for: what a task worked with may have failed before it.
const REASON_MAX: Duration = Duration::from_secs(1);

/// Starts tasks, and waits for their end. A clone is another handle.
#[derive(Clone)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
    failed: watch::Sender<Option<Fatal>>,
}

impl Tasks {
    /// None yet. They last until `stop`; `failed` learns of one that does not.
    pub(crate) fn new(stop: CancellationToken, failed: watch::Sender<Option<Fatal>>) -> Self {
        Self { tracker: TaskTracker::new(), stop, failed }
    }

    /// Starts a task that may end.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.tracker.spawn(work)
    }

    /// Starts a task that lasts as long as the coordinator.
    pub(crate) fn spawn_lasting(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.tracker.spawn(self.lasting(name, self.stop.clone(), work));
    }

    /// Work that lasts until `stop`, or as long as the coordinator.
    pub(crate) fn lasting(
        &self,
        name: &'static str,
        stop: CancellationToken,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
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
                    tracing::error!(task = name, "a task of this coordinator {how} unexpectedly");
                    failed.send_if_modified(|failed| {
                        let is_first = failed.is_none();
                        failed.get_or_insert_with(|| Fatal(format!("its task `{name}` {how} unexpectedly")));
                        is_first
                    });
                }
            }
        }
    }

    /// No more are waited for than those that were started.
    pub(crate) fn close(&self) {
        self.tracker.close();
    }

    /// Waits until all have ended, once it is closed.
    pub(crate) fn wait(&self) -> TaskTrackerWaitFuture<'_> {
        self.tracker.wait()
    }

    /// How many have not ended.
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
        tasks.spawn_lasting("sweeper", work);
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
        tasks.spawn_lasting("sweeper", async {});
        failed.send_replace(Some(Fatal("the disk is gone".into())));
        tokio::time::sleep(2 * REASON_MAX).await;
        assert_eq!(
            failed.borrow().as_ref().map(ToString::to_string).as_deref(),
            Some("the disk is gone")
        );
    }
}
