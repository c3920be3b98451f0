//! The Python side of one instance of a process, and the thread on which it is created, called and dropped.

use std::{
    cell::RefCell,
    io,
    sync::{Arc, OnceLock, Weak, mpsc},
    thread,
};

use futures::{executor::block_on, future::BoxFuture};
use parking_lot::Mutex;
use pyo3::prelude::*;
use quorate_worker::Failure;
use serde_json::Value;
use tokio::{runtime::Handle, sync::oneshot};

use super::{HandlerFactory, process::failure};
use crate::gate::{Gate, gate};

/// The stack size of a Python thread on Linux.
const STACK_BYTES: usize = 8 << 20;

thread_local! {
    /// The instance of this thread, which its concurrent calls share.
    static CURRENT: RefCell<Weak<Instance>> = const { RefCell::new(Weak::new()) };
}

/// The Python handler of one process instance. Dropping it waits for its cancelled coroutines.
pub(super) struct Instance {
    gate: &'static Gate,
    make: Arc<HandlerFactory>,
    config: String,
    /// Created for the first message.
    handler: OnceLock<Py<PyAny>>,
    /// Each coroutine has a clone of the sender until it ends.
    coroutines: Option<(mpsc::Sender<()>, Mutex<mpsc::Receiver<()>>)>,
}

/// The callback that the event loop calls when a coroutine ends, with its exception or `None`.
#[pyclass(frozen)]
struct Done(Mutex<Option<Coroutine>>);

struct Coroutine {
    result: oneshot::Sender<Result<(), Failure>>,
    _running: mpsc::Sender<()>,
}

/// Cancels a coroutine when it is dropped, unless it has ended.
struct Cancel(&'static Gate, Option<Py<PyAny>>);

/// Runs an instance on a new thread. Avoids Tokio's `block_on`, within which a handler could not
/// call a blocking client.
pub(super) fn spawn(instance: BoxFuture<'static, ()>) -> io::Result<()> {
    let runtime = Handle::current();
    let run = move || {
        let _context = runtime.enter();
        gate().as_one_thread(|| block_on(instance));
    };
    thread::Builder::new()
        .name("quorate-handler".into())
        .stack_size(STACK_BYTES)
        .spawn(run)
        .map(drop)
}

/// Holds the GIL for a batch of calls, since releasing and reacquiring it costs more than a short
/// call. Python still switches threads during a long one.
pub(super) fn with_gil(calls: &mut dyn FnMut()) {
    if gate().enter(|_| calls()).is_none() {
        // The program is exiting, which each call then detects.
        calls();
    }
}

impl Instance {
    /// Returns this thread's instance, creating it if necessary.
    pub(super) fn current(make: &Arc<HandlerFactory>, config: &Value) -> Arc<Self> {
        CURRENT.with_borrow(Weak::upgrade).unwrap_or_else(|| {
            let (sender, receiver) = mpsc::channel();
            let instance = Arc::new(Self {
                gate: gate(),
                make: make.clone(),
                config: config.to_string(),
                handler: OnceLock::new(),
                coroutines: Some((sender, Mutex::new(receiver))),
            });
            CURRENT.set(Arc::downgrade(&instance));
            instance
        })
    }

    /// Runs Python code on behalf of a message.
    pub(super) fn enter<T>(
        &self,
        work: impl FnOnce(Python<'_>) -> PyResult<T>,
    ) -> Result<T, Failure> {
        let done = self.gate.enter(|py| work(py).map_err(|error| failure(py, &error)));
        done.unwrap_or_else(|| Err(Failure::retry("the program ends")))
    }

    /// Returns the handler from `make_handler` in `quorate/components.py`, creating it on first
    /// use.
    pub(super) fn handler<'py>(&self, py: Python<'py>) -> PyResult<&Bound<'py, PyAny>> {
        if let Some(handler) = self.handler.get() {
            return Ok(handler.bind(py));
        }
        let made = self.make.call1(py, (&self.config,))?;
        Ok(self.handler.get_or_init(|| made).bind(py))
    }

    /// Starts the coroutine of an async handler. The future waits for it, and cancels it if it is dropped.
    pub(super) fn start(
        &self,
        given: &Bound<'_, PyAny>,
    ) -> PyResult<impl Future<Output = Result<(), Failure>> + use<>> {
        let (sender, result) = oneshot::channel();
        let (running, _) = self.coroutines.as_ref().expect("it is there until the drop");
        let done = Done(Mutex::new(Some(Coroutine { result: sender, _running: running.clone() })));
        let cancel = self.handler(given.py())?.call1((given, done))?;
        let cancel = Cancel(self.gate, Some(cancel.unbind()));
        Ok(async move {
            let result = result.await;
            cancel.disarm();
            result.unwrap_or_else(|_| Err(Failure::crash("its task was destroyed")))
        })
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        if let Some((sender, receiver)) = self.coroutines.take() {
            drop(sender);
            // Nothing is ever sent: `recv` fails once the last sender is dropped.
            let _ = receiver.into_inner().recv();
        }
        if let Some(handler) = self.handler.take() {
            self.gate.enter(|_| drop(handler));
        }
    }
}

#[pymethods]
impl Done {
    fn __call__(&self, py: Python<'_>, error: Option<Bound<'_, PyAny>>) {
        let result = error.map_or(Ok(()), |error| Err(failure(py, &PyErr::from_value(error))));
        if let Some(coroutine) = self.0.lock().take() {
            // The call may have been cancelled.
            let _ = coroutine.result.send(result);
        }
    }
}

impl Cancel {
    fn disarm(mut self) {
        self.1 = None;
    }
}

impl Drop for Cancel {
    fn drop(&mut self) {
        let Some(cancel) = self.1.take() else { return };
        self.0.enter(move |py| {
            if let Err(error) = cancel.call0(py) {
                error.write_unraisable(py, None);
            }
        });
    }
}
