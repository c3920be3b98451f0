//! A graceful stop drains its HTTP/2 connections, so open streams receive their last messages.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use quorate_core::MemberId;
use quorate_proto::{Reason, convert::WatchSpec, v1::pipelined_call::Request as Asked};
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::{
    call::pipeline::Pipeline,
    clients::{assert_error, entry, put_request},
    sockets::cluster::{connect, start_cluster},
};

/// Guarantee 9.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stop_ends_watches_with_unavailable() {
    let mut cluster = start_cluster(3).await;
    let clients = connect(cluster.node(2)).await;
    let mut stream = clients.watch(WatchSpec::default()).await.unwrap();
    stream.next().await.unwrap();
    let (end, stopped) = tokio::join!(stream.end(), cluster.stop(MemberId(2)));
    stopped.unwrap();
    assert_error(&end, Code::Unavailable, Reason::NoQuorum);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stop_is_announced_on_pipelines_and_late_calls_get_a_response() {
    let mut cluster = start_cluster(3).await;
    let clients = connect(cluster.node(3)).await;
    let mut pipeline = Pipeline::open(&clients).await;
    pipeline.send([(1, Some(Asked::Put(put_request(entry("key"), "value"))))]).await;
    assert_eq!(pipeline.answers(1).await.len(), 1);
    let stopping = tokio::spawn(async move { cluster.stop(MemberId(3)).await.map(|()| cluster) });
    let told = pipeline.responses.next().await.unwrap().unwrap();
    assert!(told.ending && told.answers.is_empty(), "{told:?}");
    pipeline.send([(2, Some(Asked::Put(put_request(entry("key"), "late"))))]).await;
    assert!(pipeline.answers(1).await.contains_key(&2), "it succeeds or fails");
    drop(pipeline.requests);
    assert!(pipeline.responses.next().await.is_none());
    stopping.await.unwrap().unwrap().shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stop_ends_health_watches_with_not_serving_and_does_not_wait_for_them() {
    let mut cluster = start_cluster(3).await;
    let mut health = HealthClient::new(connect(cluster.node(1)).await.channel);
    let mut stream = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let mut last = stream.message().await.unwrap().unwrap().status();
    assert_eq!(last, ServingStatus::Serving);
    let began = Instant::now();
    cluster.stop(MemberId(1)).await.unwrap();
    while let Some(update) = stream.message().await.unwrap() {
        assert_ne!(update.status(), last, "only changes are reported");
        last = update.status();
    }
    assert_eq!(last, ServingStatus::NotServing);
    assert!(began.elapsed() < Duration::from_secs(5), "the stop waited out its grace period");
    cluster.shutdown().await;
}
