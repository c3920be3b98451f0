//! The runtime on which everything runs that Python calls.

use std::ops::Deref;

use pyo3::{PyResult, exceptions::PyOSError};
use tokio::runtime::{Builder, Runtime};

use crate::{
    fork::{Owner, PerProcess},
    logs,
};

static RUNTIME: PerProcess<std::io::Result<Runtime>> = PerProcess::new();

/// See the module. A forked child gets a new one.
pub(crate) fn runtime() -> PyResult<&'static Runtime> {
    let started = RUNTIME.get_or_init(|| {
        logs::start()?;
        Builder::new_multi_thread().thread_name("quorate").enable_all().build()
    });
    let failed = |error| PyOSError::new_err(format!("quorate cannot start its threads: {error}"));
    started.as_ref().map_err(failed)
}

/// Something that tells the cluster when it is dropped, for which it needs the runtime. Python drops it anywhere. A forked
/// child leaks it: it is the parent's.
pub(crate) struct InRuntime<T>(Option<T>, Owner);

impl<T> InRuntime<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Some(value), Owner::current())
    }

    /// Fails in a forked child.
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
