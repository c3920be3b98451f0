//! Delivers the results of Rust futures to an asyncio event loop.
//!
//! ```text
//!   tokio task --result--> Mailbox --waker--> the loop --> Drain: sets the results of futures
//! ```
//!
//! Each loop has one mailbox and is woken once for all pending results, because a wake-up costs
//! more than most results. Waking needs neither the GIL nor a dedicated thread. Dropping an
//! awaitable aborts its task.

use std::{future::Future, os::fd::AsRawFd as _, sync::Arc};

use futures::FutureExt as _;
use parking_lot::Mutex;
use pyo3::{IntoPyObjectExt as _, intern, prelude::*, sync::PyOnceLock, types::PyWeakrefReference};
use quorate::internal::Probe;
use quorate_platform::wake::Waker;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    error::CallError,
    runtime::{InRuntime, runtime},
};

/// A deferred conversion of a future's result into a Python object.
type IntoPython = Box<dyn for<'py> FnOnce(Python<'py>) -> PyResult<Py<PyAny>> + Send>;

/// Completed results that have not yet been delivered to their event loop.
struct Mailbox {
    wakes: Waker,
    /// Notified whenever the loop has woken up.
    has_run: Arc<Notify>,
    /// Results with their asyncio futures. The references are weak, so that an abandoned future can
    /// be collected.
    completed: Mutex<Vec<(Py<PyWeakrefReference>, IntoPython)>>,
}

/// The mailboxes of the live event loops, usually one.
static MAILBOXES: Mutex<Vec<(Py<PyWeakrefReference>, Arc<Mailbox>)>> = Mutex::new(Vec::new());

impl Mailbox {
    /// Returns the mailbox of `event_loop`, creating it on first use.
    fn of(event_loop: &Bound<'_, PyAny>) -> PyResult<Arc<Self>> {
        let py = event_loop.py();
        if let Some(known) = Self::known(event_loop) {
            return Ok(known);
        }
        let wakes = Waker::new()?;
        let mailbox =
            Arc::new(Self { wakes, has_run: Arc::default(), completed: Mutex::default() });
        let drain = Drain(mailbox.clone());
        event_loop.call_method1(intern!(py, "add_reader"), (mailbox.wakes.as_raw_fd(), drain))?;
        let of = PyWeakrefReference::new(event_loop)?.unbind();
        // Lock only now: a thread that waits for this lock holds the GIL, which the calls above may
        // release.
        MAILBOXES.lock().push((of, mailbox.clone()));
        Ok(mailbox)
    }

    fn known(event_loop: &Bound<'_, PyAny>) -> Option<Arc<Self>> {
        let py = event_loop.py();
        let mut mailboxes = MAILBOXES.lock();
        mailboxes.retain(|(of, _)| of.bind(py).upgrade().is_some());
        let is_its = |of: &Py<PyWeakrefReference>| {
            of.bind(py).upgrade().is_some_and(|other| other.is(event_loop))
        };
        mailboxes.iter().find(|(of, _)| is_its(of)).map(|(_, mailbox)| mailbox.clone())
    }

    fn put(&self, future: Py<PyWeakrefReference>, into_python: IntoPython) {
        let mut completed = self.completed.lock();
        let is_first = completed.is_empty();
        completed.push((future, into_python));
        drop(completed);
        if is_first {
            self.wakes.wake();
        }
    }
}

/// The callback that the loop runs when the mailbox's waker is readable.
#[pyclass(frozen)]
struct Drain(Arc<Mailbox>);

#[pymethods]
impl Drain {
    fn __call__(&self, py: Python<'_>) -> PyResult<()> {
        // Reset the waker first, so that any result added from now on wakes the loop again.
        self.0.wakes.reset();
        self.0.has_run.notify_waiters();
        let completed = std::mem::take(&mut *self.0.completed.lock());
        // Undelivered results need the runtime when they are dropped.
        let _context = runtime()?.enter();
        for (future, into_python) in completed {
            // The future may have been abandoned.
            let Some(future) = future.bind(py).upgrade() else { continue };
            if future.call_method0(intern!(py, "done"))?.is_truthy()? {
                continue;
            }
            match into_python(py) {
                Ok(value) => future.call_method1(intern!(py, "set_result"), (value,))?,
                Err(error) => future.call_method1(intern!(py, "set_exception"), (error,))?,
            };
        }
        Ok(())
    }
}

/// A Python awaitable. Dropping it aborts its task.
#[pyclass(frozen)]
struct Answer {
    /// The `__await__` iterator of the asyncio future.
    steps: Py<PyAny>,
    _task: InRuntime<AbortOnDropHandle<()>>,
}

#[pymethods]
impl Answer {
    fn __await__(slf: PyRef<'_, Self>) -> PyRef<'_, Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.steps.call_method0(py, intern!(py, "__next__"))
    }
}

/// Spawns `work` and returns an awaitable for it on the running loop.
pub(crate) fn awaitable<T>(
    py: Python<'_>,
    work: impl Future<Output = Result<T, CallError>> + Send + 'static,
) -> PyResult<Py<PyAny>>
where
    T: for<'py> IntoPyObject<'py> + Send + 'static,
{
    let event_loop = running_loop(py)?;
    let mailbox = Mailbox::of(&event_loop)?;
    let future = event_loop.call_method0(intern!(py, "create_future"))?;
    let steps = future.call_method0(intern!(py, "__await__"))?.unbind();
    let future = PyWeakrefReference::new(&future)?.unbind();
    let task = runtime()?.spawn(async move {
        let result = work.await;
        mailbox.put(future, Box::new(|py| into_python(py, result)));
    });
    let answer = Answer { steps, _task: InRuntime::new(AbortOnDropHandle::new(task)) };
    Ok(answer.into_pyobject(py)?.into_any().unbind())
}

/// Returns a probe that checks that the running loop responds. It does not need the GIL, which a
/// blocked loop may hold.
pub(crate) fn probe(py: Python<'_>) -> PyResult<Probe> {
    let mailbox = Mailbox::of(&running_loop(py)?)?;
    Ok(Arc::new(move || {
        let has_run = mailbox.has_run.clone().notified_owned();
        mailbox.wakes.wake();
        has_run.boxed()
    }))
}

fn running_loop(py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
    static RUNNING_LOOP: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    RUNNING_LOOP.import(py, "asyncio", "get_running_loop")?.call0()
}

/// Converts a result into a Python object or exception.
pub(crate) fn into_python<T>(py: Python<'_>, result: Result<T, CallError>) -> PyResult<Py<PyAny>>
where
    T: for<'py> IntoPyObject<'py>,
{
    result.map_err(|trouble| trouble.into_exception(py))?.into_py_any(py)
}
