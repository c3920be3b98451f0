//! Overload: the client library retries shed writes, and concurrent large reads all succeed.

use futures::future::try_join_all;
use quorate_testkit::{SimCluster, internal::simulated};

use crate::{clients::Clients, common::metric};

/// Guarantees 5 and 6.
#[tokio::test(crate = "simulated")]
async fn the_client_retries_shed_writes_and_each_is_applied_once() {
    // Filling the default queue takes thousands of concurrent writes.
    let cluster = SimCluster::serving_with(1, |server| server.limits.proposals_max = 8).await;
    let client = cluster.client();
    let first = client.put("counter", "first").await.unwrap().revision();
    try_join_all((0..40).map(|_| client.put("counter", "v").into_future())).await.unwrap();
    let queue = [("resource", "write_queue")];
    assert!(metric(cluster.node(1), "quorate_requests_shed_total", &queue) > 0.0, "none was shed");
    let counter = cluster.node(1).coordinator().view();
    let counter = counter.state.get(&quorate_core::Key::entry("counter")).unwrap();
    assert_eq!((counter.created, counter.version), (first, 41));
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn concurrent_large_reads_all_see_the_acknowledged_write() {
    let cluster = SimCluster::serving(1).await;
    let clients = Clients::of(&cluster, 1);
    let revision = clients.put("large", &"x".repeat(300_000)).await.unwrap();
    for read in try_join_all((0..20).map(|_| clients.range("large", None))).await.unwrap() {
        assert_eq!((read.records.len(), read.count), (1, 1));
        assert!(read.header.unwrap().revision >= revision.get());
    }
    cluster.shutdown().await;
}
