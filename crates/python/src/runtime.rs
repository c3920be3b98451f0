//! The tokio runtime that runs all calls from Python.

use std::ops::Deref;

use pyo3::{PyResult, exceptions::PyOSError};
use tokio::runtime::{Builder, Runtime};

use crate::{
    fork::{Owner, PerProcess},
    logs,
};

static RUNTIME: PerProcess<std::io::Result<Runtime>> = PerProcess::new();

/// Returns this process's runtime, starting it on first use. A forked child gets a new one.
pub(crate) fn runtime() -> PyResult<&'static Runtime> {
    let started = RUNTIME.get_or_init(|| {
        logs::start()?;
        Builder::new_multi_thread().thread_name("quorate").enable_all().build()
    });
    let failed = |error| PyOSError::new_err(format!("quorate cannot start its threads: {error}"));
    started.as_ref().map_err(failed)
}

/// Wraps a value that needs the runtime when dropped, to notify the cluster, since Python may drop
/// it on any thread. A forked child leaks the value, which belongs to the parent.
pub(crate) struct InRuntime<T>(Option<T>, Owner);

impl<T> InRuntime<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Some(value), Owner::current())
    }

    /// Returns the value. Fails in a forked child.
    pub(crate) fn checked(&self) -> PyResult<&T> {
        self.1.check().map(|()| &**self)
    }

    pub(crate) fn into_inner(mut self) -> T {
        self.0.take().expect("it is there until it is dropped")
    }
}

impl<T> Deref for InRuntime<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("it is there until it is dropped")
    }
}

impl<T> Drop for InRuntime<T> {
    fn drop(&mut self) {
        if !self.1.is_current() {
            return std::mem::forget(self.0.take());
        }
        let _context = runtime().map(Runtime::enter);
        self.0 = None;
    }
}
