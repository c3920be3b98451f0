//! A call that outlives the futures that wait for it, so that a cancelled method does not start it again.

use std::fmt;

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;

/// At most one unfinished call. The mutex is never locked: it keeps the owner `Sync`.
pub(crate) struct InFlight<T>(Mutex<Option<BoxFuture<'static, T>>>);

impl<T> InFlight<T> {
    pub(crate) fn none() -> Self {
        Self(Mutex::new(None))
    }

    /// Waits for the unfinished call, or else for a new one from `start`. Cancel safe.
    pub(crate) async fn resume_or<F>(&mut self, start: impl FnOnce() -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        let call = self.0.get_mut();
        let output = call.get_or_insert_with(|| start().boxed()).await;
        *call = None;
        output
    }
}

impl<T> fmt::Debug for InFlight<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InFlight").finish_non_exhaustive()
    }
}
