//! Helpers for unit tests.

use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::{Instant, sleep};

/// Cancels the call whenever a poll leaves it pending, and makes it again.
pub(crate) async fn cancelling<T>(what: &str, mut call: impl AsyncFnMut() -> T) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(result) = call().now_or_never() {
            return result;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        sleep(Duration::from_millis(1)).await;
    }
}
