//! The one deadline of the project's tests, and the ways to wait within it.

use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};

/// How long a test waits for something that must happen. It is generous, since tests on real clocks
/// share their cores. A test of how soon something happens runs in simulated time, and states its own
/// bound.
pub const DEADLINE: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of one poll: `false` and `None` mean "not yet".
pub trait Polled {
    /// What the wait returns.
    type Found;

    /// Returns the result, if the wait is over.
    fn found(self) -> Option<Self::Found>;
}

impl Polled for bool {
    type Found = ();

    fn found(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Polled for Option<T> {
    type Found = T;

    fn found(self) -> Self {
        self
    }
}

/// Waits for a future.
///
/// # Panics
/// After [`DEADLINE`], naming `what` did not happen.
pub async fn soon<T>(what: &str, future: impl IntoFuture<Output = T>) -> T {
    timeout(DEADLINE, future).await.unwrap_or_else(|_| missed(what))
}

/// Polls until the result is `true` or `Some`.
///
/// # Panics
/// After [`DEADLINE`], naming `what` did not happen.
pub async fn until<P: Polled>(what: &str, mut poll: impl AsyncFnMut() -> P) -> P::Found {
    let polling = async {
        loop {
            if let Some(found) = poll().await.found() {
                return found;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    soon(what, polling).await
}

/// Like [`soon`], but cancels the call whenever a poll leaves it pending, and makes it again.
///
/// # Panics
/// After [`DEADLINE`], naming `what` did not happen.
pub async fn cancelling<T>(what: &str, mut call: impl AsyncFnMut() -> T) -> T {
    until(what, async || call().now_or_never()).await
}

/// Like [`until`], for a test without a runtime.
///
/// # Panics
/// After [`DEADLINE`], naming `what` did not happen.
#[track_caller]
pub fn until_blocking<P: Polled>(what: &str, mut poll: impl FnMut() -> P) -> P::Found {
    let began = std::time::Instant::now();
    while began.elapsed() < DEADLINE {
        if let Some(found) = poll().found() {
            return found;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    missed(what)
}

#[track_caller]
fn missed(what: &str) -> ! {
    panic!("not within {DEADLINE:?}: {what}")
}
