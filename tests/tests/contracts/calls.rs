//! Many calls on one connection.

use std::time::Duration;

use quorate_core::Revision;
use quorate_proto::{ErrorDetails, Reason};
use tonic::Code;

use crate::{
    clients::Clients,
    common::{PATIENCE, start_cluster, start_cluster_with},
};

/// More than HTTP/2 libraries tolerate in all the life of a connection, unless told otherwise.
const CANCELLED: usize = 3_000;

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_calls_end_no_stream_of_their_connection() {
    let cluster = start_cluster(1).await;
    let clients = Clients::of(cluster.node(1)).await;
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
    tokio::time::timeout(PATIENCE, async {
        while watch.next().await.expect("the stream goes on").revision() < last {}
    })
    .await
    .unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_too_many_on_a_connection_is_refused_by_name() {
    let cluster = start_cluster_with(1, |config| {
        config.limits.connection_streams_max = 3;
    })
    .await;
    let clients = Clients::of(cluster.node(1)).await;
    let mut streams = Vec::new();
    for _ in 0..3 {
        streams.push(clients.watch_from(Revision(1)).await.unwrap());
    }
    let calls = (0..20).map(|_| clients.range("k", None));
    let refused = futures::future::join_all(calls);
    for refused in tokio::time::timeout(PATIENCE, refused).await.expect("an answer to each") {
        let refused = refused.unwrap_err();
        let details = ErrorDetails::from_status(&refused).expect("has details");
        assert_eq!(
            (refused.code(), details.reason),
            (Code::ResourceExhausted, Some(Reason::LimitExceeded))
        );
        assert_eq!(details.rule, "limits.connection_streams_max = 3");
    }
    Clients::of(cluster.node(1)).await.put("k", "v").await.expect("another connection has room");
    streams.pop();
    let freed = async {
        while clients.range("k", None).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, freed).await.expect("a stream that ends gives its place back");
    drop(streams);
    cluster.shutdown().await;
}
