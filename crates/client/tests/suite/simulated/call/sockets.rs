//! HTTP/2 flow control, which the simulator does not have.

use futures::future::join_all;
use quorate_client::Start;
use quorate_testkit::TestCluster;

use crate::simulated::streams::{follow, next, only_entries};

/// The watches share a connection with the client's other calls, and hold more than 16 MiB together.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn unread_watches_delay_no_other_call() {
    let cluster = TestCluster::start_direct(1, |_| {}).await.unwrap();
    let client = cluster.client().unwrap();
    let mut watches: Vec<_> = (0..24).map(|_| client.watch(only_entries(Start::Now))).collect();
    // The first event shows that a watch is open.
    join_all(watches.iter_mut().map(next)).await;
    let mut written = Vec::new();
    for _ in 0..30 {
        written.push(client.put("key", vec![7; 50_000]).await.unwrap().revision());
        assert!(client.get("key").await.unwrap().value.is_some());
    }
    for watch in watches {
        assert_eq!(follow(watch, written[29]).await, written);
    }
    cluster.shutdown().await;
}
