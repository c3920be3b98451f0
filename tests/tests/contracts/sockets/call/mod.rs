//! Many calls on one HTTP/2 connection: cancellation, the stream limit, empty frames and flow control.

mod frames;
mod overload;
mod shutdown;

use quorate_core::Revision;
use quorate_proto::v1::{self, pipelined_call::Request as Asked};
use quorate_testkit::internal::soon;

use crate::{
    call::pipeline::Pipeline,
    clients::prefixed,
    sockets::{
        cluster::{connect, start_cluster, start_cluster_with},
        http::metric,
    },
};

/// More resets than HTTP/2 libraries tolerate on one connection by default.
const CANCELLED: usize = 3_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn cancelled_calls_end_no_other_stream_of_their_connection() {
    let cluster = start_cluster(1).await;
    let clients = connect(cluster.node(1)).await;
    let mut watch = clients.watch_from(Revision(1)).await.unwrap();
    for round in 0..CANCELLED / 500 {
        let calls: Vec<_> = (0..500)
            .map(|_| {
                let clients = clients.clone();
                tokio::spawn(async move { clients.range("k", None).await })
            })
            .collect();
        // Some were answered by now, some were sent, some were not.
        clients.put(&format!("k{round}"), "v").await.unwrap();
        calls.iter().for_each(tokio::task::JoinHandle::abort);
    }
    let last = clients.put("last", "v").await.unwrap();
    soon("the watch delivers the last write", async {
        while watch.next().await.expect("the watch continues").revision() < last {}
    })
    .await;
    cluster.shutdown().await;
}

/// Responses are not computed far ahead of the reader.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn unread_pipeline_responses_apply_backpressure_to_their_client_only() {
    const CALLS: usize = 200;
    // A limit that a few calls reach.
    let cluster = start_cluster_with(1, |config| {
        config.limits.connection_streams_max = 4;
    })
    .await;
    let (slow, quick) = (connect(cluster.node(1)).await, connect(cluster.node(1)).await);
    quick.put("large", &"x".repeat(512 << 10)).await.unwrap();
    let range = |id| {
        let selector = Some(prefixed("large"));
        (id, Some(Asked::Range(v1::RangeRequest { selector, ..v1::RangeRequest::default() })))
    };
    let mut pipeline = Pipeline::open(&slow).await;
    pipeline.send((0..CALLS as u64).map(range)).await;
    let ranges = "quorate_rpc_requests_total{code=\"OK\",method=\"StoreService/Range\"}";
    let mut answered = 0.0;
    loop {
        for _ in 0..10 {
            quick.put("key", "value").await.unwrap();
        }
        let now = metric(cluster.node(1), ranges).await;
        if now > 0.0 && now == answered {
            break;
        }
        answered = now;
    }
    assert!(answered < 50.0, "{answered} answers were made that nobody reads");
    assert_eq!(pipeline.answers(CALLS).await.len(), CALLS, "they come when they are read");
    cluster.shutdown().await;
}
