//! Keeps the user's code, including its destructors, off the threads that renew sessions.

use std::{
    fmt,
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use quorate_platform::task::{inherit, spawn_blocking, spawn_blocking_on};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::JobError;

/// A value that is dropped on a thread for blocking work, where it may block or panic.
pub(crate) struct UserValue<T: Send + 'static> {
    /// `None` only while it is dropped or taken.
    value: Option<T>,
    runtime: Handle,
}

impl<T: Send + 'static> UserValue<T> {
    /// The destructor runs within the current runtime.
    pub(crate) fn new(value: T) -> Self {
        Self { value: Some(value), runtime: Handle::current() }
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(crate) fn into_inner(mut self) -> T {
        self.value.take().expect("it is taken only here")
    }
}

/// Runs the user's code, such as a `Deserialize`, on a thread for blocking work. A panic is an error.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(work).await.map_err(|error| error.to_string())
}

/// Starts `work` as a task of the runtime that `functions` came from. Dropping the result cancels it.
pub(crate) fn spawn<F, T, Work>(
    functions: &Arc<UserValue<F>>,
    work: impl FnOnce(Arc<UserValue<F>>) -> Work,
) -> AbortOnDropHandle<Result<T, String>>
where
    F: Send + 'static,
    T: Send + 'static,
    Work: Future<Output = Result<T, JobError>> + Send + 'static,
{
    spawn_on(&functions.runtime, functions, work)
}

/// Like [`spawn`], on this runtime.
pub(crate) fn spawn_on<F, T, Work>(
    runtime: &Handle,
    functions: &Arc<UserValue<F>>,
    work: impl FnOnce(Arc<UserValue<F>>) -> Work,
) -> AbortOnDropHandle<Result<T, String>>
where
    F: Send + 'static,
    T: Send + 'static,
    Work: Future<Output = Result<T, JobError>> + Send + 'static,
{
    let work = work(functions.clone());
    // An error's `Display` and `Drop` are the user's code too.
    let task = async move { work.await.map_err(|error| error.to_string()) };
    AbortOnDropHandle::new(runtime.spawn(inherit(task)))
}

/// Like [`spawn`], and waits for the result. A panic is an error.
pub(crate) async fn call<F, T, Work>(
    functions: &Arc<UserValue<F>>,
    work: impl FnOnce(Arc<UserValue<F>>) -> Work,
) -> Result<T, String>
where
    F: Send + 'static,
    T: Send + 'static,
    Work: Future<Output = Result<T, JobError>> + Send + 'static,
{
    spawn(functions, work).await.map_err(|error| error.to_string())?
}

impl<T: Send + 'static> Deref for UserValue<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("it is there until it is dropped")
    }
}

impl<T: Send + 'static> Drop for UserValue<T> {
    fn drop(&mut self) {
        let Some(value) = self.value.take() else { return };
        let destroy = move || {
            if catch_unwind(AssertUnwindSafe(|| drop(value))).is_err() {
                tracing::error!(
                    "the destructor of a state, a callback or a followed value panicked"
                );
            }
        };
        spawn_blocking_on(&self.runtime, Box::new(destroy));
    }
}

impl<T: Send + 'static> fmt::Debug for UserValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UserValue")
    }
}
