//! Components whose code runs in an interpreter: each instance has a thread of its own, and may have concurrent calls.

use std::{future::poll_fn, io, num::NonZeroUsize, pin::pin, sync::Arc, task::Poll};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::watchdog::Watched;

type Enter = fn(&mut dyn FnMut());

/// How the instances of a component run. A graceful stop or a move waits for their calls instead of cancelling them.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Hosting {
    /// Runs an instance to completion on a new thread, within the context of the Tokio runtime. The
    /// component's processes are created, called and dropped there.
    pub spawn: fn(BoxFuture<'static, ()>) -> io::Result<()>,
    /// Maximum number of concurrent calls of one instance, each with a different key and its own
    /// process object. Ignored for batches.
    pub concurrency: NonZeroUsize,
    /// Calls its argument once, inside the interpreter. Consecutive calls of a process share one
    /// entry, until one of them awaits.
    pub enter: Enter,
}

impl Hosting {
    /// Creates a hosting whose `enter` calls its argument directly.
    #[must_use]
    pub fn new(
        spawn: fn(BoxFuture<'static, ()>) -> io::Result<()>,
        concurrency: NonZeroUsize,
    ) -> Self {
        Self { spawn, concurrency, enter: |work| work() }
    }

    /// Polls a batch of calls within the interpreter, if there is one.
    pub(super) async fn entered<T>(hosting: Option<Self>, calls: impl Future<Output = T>) -> T {
        let mut calls = pin!(calls);
        let Some(Self { enter, .. }) = hosting else { return calls.await };
        poll_fn(|context| {
            let mut polled = Poll::Pending;
            enter(&mut || polled = calls.as_mut().poll(context));
            polled
        })
        .await
    }

    /// Runs an instance on its thread. Dropping this cancels it; `tasks` then waits until it has stopped.
    pub(super) async fn run(
        self,
        instance: impl Future<Output = ()> + Send + 'static,
        watched: Arc<Watched>,
        tasks: &TaskTracker,
    ) -> io::Result<()> {
        let (stop, (end, ended)) = (CancellationToken::new(), oneshot::channel());
        let _stop = stop.clone().drop_guard();
        // Cancel while the watchdog is watching: dropping a process may block on its calls.
        let instance = async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = instance => drop(end.send(())),
            }
        };
        (self.spawn)(tasks.track_future(async move { watched.over(instance).await }).boxed())?;
        ended.await.map_err(|_| io::Error::other("its thread has ended"))
    }
}
