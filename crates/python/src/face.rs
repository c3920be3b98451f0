//! Runs calls for Python, either blocking or as awaitables.

use std::{future::Future, os::fd::AsRawFd as _, sync::Arc, time::Duration};

use futures::FutureExt as _;
use pyo3::{exceptions::PyRuntimeError, prelude::*, sync::PyOnceLock};
use quorate::internal::Probe;
use quorate_platform::wake::Waker;
use tokio::{sync::oneshot, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    asyncio::{awaitable, into_python, probe},
    error::CallError,
    fork::{Owner, reseed_after_fork},
    runtime::{InRuntime, runtime},
};

/// How often a blocking call checks for signals, such as Ctrl-C.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The call adapter, which selects blocking or async calls. Usable only in the OS process that
/// created it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CallAdapter {
    /// Whether calls block. Otherwise they return awaitables.
    is_blocking: bool,
    pub(crate) owner: Owner,
}

/// Makes a descriptor readable when it is dropped.
struct Wake(Arc<Waker>);

impl CallAdapter {
    pub(crate) fn new(is_blocking: bool) -> Self {
        Self { is_blocking, owner: Owner::current() }
    }

    /// Runs `work`. Returns its result in blocking mode, and otherwise an awaitable.
    pub(crate) fn run<T>(
        self,
        py: Python<'_>,
        work: impl Future<Output = Result<T, CallError>> + Send + 'static,
    ) -> PyResult<Py<PyAny>>
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        self.owner.check()?;
        if self.is_blocking { into_python(py, wait(py, work)?) } else { awaitable(py, work) }
    }

    /// Returns a probe that detects a blocked event loop. Blocking callers have no loop, so their
    /// probe always succeeds.
    pub(crate) fn probe(self, py: Python<'_>) -> PyResult<Probe> {
        if self.is_blocking { Ok(Arc::new(|| async {}.boxed())) } else { probe(py) }
    }

    /// Runs a call that releases a resource. A no-op in a forked child, since the parent still
    /// holds the resource.
    pub(crate) fn close<F>(self, py: Python<'_>, close: impl FnOnce() -> F) -> PyResult<Py<PyAny>>
    where
        F: Future<Output = Result<(), CallError>> + Send + 'static,
    {
        if self.owner.is_current() {
            return self.run(py, close());
        }
        Self::new(self.is_blocking).run(py, async { Ok(()) })
    }

    /// Like `close`, for what others may be waiting for. It goes on if the caller is cancelled.
    pub(crate) fn release<F>(
        self,
        py: Python<'_>,
        release: impl FnOnce() -> F,
    ) -> PyResult<Py<PyAny>>
    where
        F: Future<Output = Result<(), CallError>> + Send + 'static,
    {
        let runtime = runtime()?;
        self.close(py, || {
            let releasing = runtime.spawn(release());
            async move {
                releasing.await.unwrap_or_else(|error| Err(CallError::new("QuorateError", error)))
            }
        })
    }
}

/// Blocks until `work` completes or a signal handler raises an exception. Other threads and
/// greenlets keep running.
pub(crate) fn wait<T: Send + 'static>(
    py: Python<'_>,
    work: impl Future<Output = T> + Send + 'static,
) -> PyResult<T> {
    static GREEN_WAIT: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let wait_read = GREEN_WAIT.import(py, "quorate._threads", "green_wait")?.call0()?;
    if !wait_read.is_none() {
        return wait_in_greenlet(&wait_read, work);
    }
    reseed_after_fork()?;
    let runtime = runtime()?;
    let mut work = Box::pin(work);
    loop {
        let polled = py
            .detach(|| runtime.block_on(async { timeout(SIGNAL_CHECK_INTERVAL, &mut work).await }));
        match polled {
            Ok(result) => return Ok(result),
            Err(_) => {
                if let Err(signal) = py.check_signals() {
                    // What the work holds is released by tasks.
                    let _context = runtime.enter();
                    drop(work);
                    return Err(signal);
                }
            }
        }
    }
}

/// The future runs as a task: a suspended greenlet's stack is moved away, so no other thread may refer to it.
fn wait_in_greenlet<T: Send + 'static>(
    wait_read: &Bound<'_, PyAny>,
    work: impl Future<Output = T> + Send + 'static,
) -> PyResult<T> {
    let event = Arc::new(Waker::new()?);
    let (wake, (sender, mut result)) = (Wake(event.clone()), oneshot::channel());
    let task = InRuntime::new(AbortOnDropHandle::new(runtime()?.spawn(async move {
        let _wake = wake;
        // The greenlet may have been killed.
        let _ = sender.send(work.await);
    })));
    wait_read.call1((event.as_raw_fd(),))?;
    task.checked()?;
    result.try_recv().map_err(|_| PyRuntimeError::new_err("the call panicked"))
}

impl Drop for Wake {
    fn drop(&mut self) {
        self.0.wake();
    }
}
