//! Helpers for unit tests.

use std::{net::TcpListener, time::Duration};

use futures::FutureExt as _;
use quorate_client::{Client, ClientConfig};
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

/// Returns a client and its server, which never responds.
pub(crate) fn unanswered_client() -> (Client, TcpListener) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = ClientConfig::new([server.local_addr().unwrap().to_string()]);
    (Client::new(config).unwrap(), server)
}
