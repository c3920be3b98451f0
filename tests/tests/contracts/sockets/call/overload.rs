//! The memory for requests is shared fairly between connections.

use std::future::poll_fn;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use quorate_proto::{Reason, WriteOutcome};
use quorate_testkit::internal::{Channel, until};
use tokio::task::JoinSet;
use tonic::{
    Code,
    body::Body,
    codegen::{Service as _, http::Request},
    service::AxumBody,
};

use crate::{
    clients::assert_error,
    sockets::{
        cluster::{connect, start_cluster},
        http::metric,
    },
};

/// Announces a put of this size, and sends nothing more.
async fn begin_put(mut channel: Channel, bytes: u32) {
    let prefix = Bytes::from([&[0][..], &bytes.to_be_bytes()].concat());
    let body = stream::iter([Ok::<_, !>(prefix)]).chain(stream::pending());
    let request = Request::post("/quorate.v1.StoreService/Put")
        .header("content-type", "application/grpc")
        .body(Body::new(AxumBody::from_stream(body)));
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    drop(channel.call(request.unwrap()).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn half_received_requests_use_up_only_the_memory_of_their_own_connection() {
    let cluster = start_cluster(1).await;
    let (noisy, quiet) = (connect(cluster.node(1)).await, connect(cluster.node(1)).await);
    let (value, mut unfinished) = ("x".repeat(100_000), JoinSet::new());
    let shed = until("a request is shed", async || {
        unfinished.spawn(begin_put(noisy.channel.clone(), 4 << 20));
        noisy.put("noisy", &value).await.err()
    })
    .await;
    let details = assert_error(&shed, Code::ResourceExhausted, Reason::Overloaded);
    assert!(details.outcome == WriteOutcome::NotApplied && details.retry_after.is_some());
    let name = r#"quorate_requests_shed_total{resource="request_memory"}"#;
    assert!(metric(cluster.node(1), name).await >= 1.0);
    noisy.put("small", "v").await.unwrap();
    quiet.put("quiet", &value).await.unwrap();

    unfinished.shutdown().await;
    until("the memory is freed", async || noisy.put("noisy", &value).await.is_ok()).await;
    cluster.shutdown().await;
}
