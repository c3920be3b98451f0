//! Overload: who is shed, what it is told, and that the client library retries exactly once.

use std::{convert::Infallible, future::poll_fn, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, future::try_join_all, stream};
use quorate_client::{Client, ClientConfig};
use quorate_proto::{Reason, WriteOutcome};
use tokio::{task::JoinSet, time::Instant};
use tonic::{
    Code,
    body::Body,
    codegen::{Service as _, http::Request},
    service::AxumBody,
    transport::Channel,
};

use crate::{
    clients::{Clients, assert_error},
    common::{deadline, start_cluster, start_cluster_with},
    http::metric,
};

/// Announces a put of this size, and sends nothing more.
async fn begin_put(mut channel: Channel, bytes: u32) {
    let prefix = Bytes::from([&[0][..], &bytes.to_be_bytes()].concat());
    let body = stream::iter([Ok::<_, Infallible>(prefix)]).chain(stream::pending());
    let request = Request::post("/quorate.v1.StoreService/Put")
        .header("content-type", "application/grpc")
        .body(Body::new(AxumBody::from_stream(body)));
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    drop(channel.call(request.unwrap()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn half_received_requests_use_up_only_the_memory_of_their_own_connection() {
    let cluster = start_cluster(1).await;
    let (noisy, quiet) = (Clients::of(cluster.node(1)).await, Clients::of(cluster.node(1)).await);
    let (value, mut unfinished, end) = ("x".repeat(100_000), JoinSet::new(), deadline());
    let shed = loop {
        unfinished.spawn(begin_put(noisy.channel.clone(), 4 << 20));
        match noisy.put("noisy", &value).await {
            Ok(_) => assert!(Instant::now() < end, "nothing was shed"),
            Err(status) => break status,
        }
    };
    let details = assert_error(&shed, Code::ResourceExhausted, Reason::Overloaded);
    assert!(details.outcome == WriteOutcome::NotApplied && details.retry_after.is_some());
    let name = r#"quorate_requests_shed_total{resource="request_memory"}"#;
    assert!(metric(cluster.node(1), name).await >= 1.0);
    noisy.put("small", "v").await.unwrap();
    quiet.put("quiet", &value).await.unwrap();

    unfinished.shutdown().await;
    let end = deadline();
    while let Err(status) = noisy.put("noisy", &value).await {
        assert!(Instant::now() < end, "the memory was not freed: {status}");
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_retries_what_is_shed_and_applies_it_once() {
    let cluster = start_cluster_with(1, |config| config.limits.proposals_max = 8).await;
    let config = ClientConfig::new([cluster.node(1).client_address().to_string()]);
    let client = Client::new(config.with_timeout(Duration::from_secs(60))).unwrap();
    let name = r#"quorate_requests_shed_total{resource="write_queue"}"#;
    let first = client.put("counter", "first").await.unwrap().revision();
    let mut writes = 0;
    while metric(cluster.node(1), name).await == 0.0 {
        assert!(writes < 2_000, "a queue of eight was never full");
        let puts = (0..40).map(|_| client.put("counter", "v").into_future());
        writes += try_join_all(puts).await.unwrap().len() as u64;
    }
    let counter = cluster.node(1).coordinator().view();
    let counter = counter.state.get(&quorate_core::Key::entry("counter")).unwrap();
    assert_eq!((counter.created, counter.version), (first, 1 + writes));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_reads_take_turns_and_see_what_was_acknowledged() {
    let cluster = start_cluster(1).await;
    let clients = Clients::of(cluster.node(1)).await;
    let revision = clients.put("large", &"x".repeat(300_000)).await.unwrap();
    for read in try_join_all((0..20).map(|_| clients.range("large", None))).await.unwrap() {
        assert_eq!((read.records.len(), read.count), (1, 1));
        assert!(read.header.unwrap().revision >= revision.get());
    }
    cluster.shutdown().await;
}
