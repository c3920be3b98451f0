//! The Python object that is a shard's state.

use std::sync::Arc;

use pyo3::prelude::*;

use crate::{fork::Owner, gate::gate, runtime::runtime};

/// Cheap to clone, also without the GIL.
#[derive(Clone)]
pub(crate) struct State(Arc<Object>);

/// Its finalizer runs on a thread for blocking work. PyO3 would leave it to the next thread that takes the GIL, and many
/// finalizers in a row could then block the event loop for longer than the TTL.
struct Object(Option<Py<PyAny>>, Owner);

impl State {
    pub(crate) fn new(object: Option<Py<PyAny>>) -> Self {
        Self(Arc::new(Object(object, Owner::current())))
    }

    pub(crate) fn object(&self, py: Python<'_>) -> Py<PyAny> {
        self.0.0.as_ref().map_or_else(|| py.None(), |it| it.clone_ref(py))
    }
}

impl Drop for Object {
    fn drop(&mut self) {
        if self.1.is_current()
            && let Some(object) = self.0.take()
            && let Ok(runtime) = runtime()
        {
            runtime.spawn_blocking(move || gate().enter(|_| drop(object)));
        }
    }
}
