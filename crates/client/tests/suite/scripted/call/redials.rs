//! How many connections a client opens to coordinators that do not respond. Each costs a starved one a TLS handshake.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::join_all};
use quorate_client::{ClientConfig, access::security::Security, internal::Embedding};
use quorate_testkit::internal::simulated;
use tokio::time::Instant;

/// Returns the connections of a client whose twenty callers get no response for this long.
async fn connections(endpoints: usize, silence: Duration) -> usize {
    let count = Arc::new(AtomicUsize::new(0));
    let counter = count.clone();
    let mut embedding = Embedding::default();
    embedding.in_process = Some(Arc::new(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        Arc::new(|_| pending().boxed())
    }));
    let config = ClientConfig::new((1..=endpoints).map(|port| format!("silent:{port}")));
    let client = embedding.client(config, Security::default()).unwrap();

    let until = Instant::now() + silence;
    while Instant::now() < until {
        let results = join_all((0..20).map(|_| client.get("key").into_future())).await;
        assert!(results.iter().all(Result::is_err));
    }
    count.load(Ordering::Relaxed)
}

#[tokio::test(crate = "simulated")]
async fn a_connection_is_kept_for_ten_seconds_once_new_ones_do_not_help() {
    let minute = Duration::from_secs(60);
    assert!(connections(1, Duration::from_secs(5)).await > 3);
    assert!(connections(1, 2 * minute).await - connections(1, minute).await <= 7);
    assert_eq!(connections(3, Duration::from_secs(5)).await, 3);
    assert!(connections(3, minute).await <= 3 * 7);
}
