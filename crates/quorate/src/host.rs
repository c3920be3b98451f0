//! Detects a host whose event loop stays blocked.
//!
//! Keep-alives run on other threads, so a blocked host would otherwise keep what it owns forever.

use std::{fmt, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_platform::task::inherit;
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};

/// Probes per timeout: a block is noticed at most this fraction of the timeout late.
const PROBES_PER_TIMEOUT: u32 = 10;

/// Returns a future that completes once the host's event loop has run.
pub type Probe = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The event loop that serves shards or runs a singleton.
#[derive(Clone)]
pub(crate) struct Host(pub(crate) Probe);

impl Host {
    /// Probes a tokio runtime. A runtime that was shut down never responds.
    pub(crate) fn of(runtime: Handle) -> Self {
        Self(Arc::new(move || {
            let ran = runtime.spawn(inherit(async {}));
            async {
                if ran.await.is_err() {
                    std::future::pending().await
                }
            }
            .boxed()
        }))
    }

    /// Completes once the host has run a task.
    pub(crate) async fn responds(&self) {
        (self.0)().await;
    }

    /// Completes once the host has run no task for `limit`.
    pub(crate) async fn blocked(&self, limit: Duration) {
        while timeout(limit, self.responds()).await.is_ok() {
            sleep(limit / PROBES_PER_TIMEOUT).await;
        }
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Host")
    }
}
