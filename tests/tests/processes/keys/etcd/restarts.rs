//! Starts and bursts refuse no call, since etcd's clients would not retry it.

use std::{io::ErrorKind, net::SocketAddr};

use anyhow::Result;
use futures::future::try_join_all;
use quorate_core::MemberId;
use quorate_etcd_api::etcdserverpb::{self as pb, request_op::Request};
use quorate_proto::v1::{StatusRequest, cluster_service_client::ClusterServiceClient};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::cluster::Cluster;

use crate::keys::etcd::{Api, gateway::text, prepare, start, until_true, wire::Wire};

/// Starts one of two members. It stays in its start until the other one runs.
pub(crate) async fn alone() -> Result<(Cluster, MemberId)> {
    let (mut cluster, id) = (prepare(2, "")?, MemberId(1));
    cluster.spawn(id)?;
    let address = cluster.endpoint(id);
    until_true("it listens", async || Ok(get(address, "/livez").await.is_ok())).await?;
    Ok((cluster, id))
}

async fn get(address: SocketAddr, path: &str) -> Result<(u16, String)> {
    text(address, &format!("GET {path}"), "", "").await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_starting_member_keeps_clients_away_or_waiting_and_reports_its_status() -> Result<()> {
    let (mut cluster, id) = alone().await?;
    let address = cluster.endpoint(id);
    let mut patient = Wire::connect(address).await?;
    // tonic does not wait for the handshake. The empty key gets a response that needs no election.
    let api = Api(cluster.coordinator(id).channel());
    let eager = tokio::spawn(async move { api.put("", "", 0).await });

    let mut ours = ClusterServiceClient::new(cluster.coordinator(id).channel());
    assert_ne!(ours.status(StatusRequest::default()).await?.get_ref().waits_for, "");
    for (path, code) in [("/livez", 200), ("/metrics", 200), ("/readyz", 503), ("/health", 503)] {
        assert_eq!(get(address, path).await?.0, code, "{path}");
    }
    assert_eq!(patient.0.try_read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);

    cluster.spawn(MemberId(2))?;
    assert_eq!(eager.await?.unwrap_err().message(), "etcdserver: key is not provided");
    cluster.wait_healthy().await?;
    patient.handshake().await?;
    patient.put("localhost", "patient").await?;
    patient.responses(1).await?;
    until_true("ready", async || Ok(get(address, "/readyz").await? == (200, "ok\n".into())))
        .await?;

    cluster.kill(MemberId(2))?;
    until_true("not ready", async || Ok(get(address, "/readyz").await?.0 == 503)).await?;
    for (path, code, part) in [
        ("/livez?verbose", 200, "[+]serializable_read ok\nok\n"),
        ("/readyz/linearizable_read", 503, "[-]linearizable_read failed"),
        ("/readyz?exclude=linearizable_read", 200, "ok"),
        ("/readyz/other", 404, ""),
        ("/health?exclude=NOSPACE&serializable=true", 200, "true"),
        ("/metrics", 200, "\netcd_server_has_leader 0\n"),
        ("/metrics", 200, "\nprocess_resident_memory_bytes "),
    ] {
        let response = get(address, path).await?;
        assert!(response.0 == code && response.1.contains(part), "{path}: {response:?}");
    }
    assert_eq!(text(address, "GET /metrics", "Host: other.example\r\n", "").await?.0, 403);
    Ok(())
}

/// Otherwise the writes in flight have no known outcome. A transfer may time out, so this repeats.
#[tokio::test]
#[ignore = "slow"]
async fn a_stopping_leader_serves_its_peers_until_it_follows_its_successor() -> Result<()> {
    let (mut cluster, ..) = start(3, "").await?;
    until_true("a stopping leader follows", async || {
        let leader = cluster.wait_healthy().await?;
        cluster.stop(leader, DEADLINE)?;
        let log = cluster.log(leader);
        cluster.spawn(leader)?;
        Ok(log.rsplit_once("stopping").is_some_and(|it| it.1.contains("is the leader in term")))
    })
    .await
}

#[tokio::test]
#[ignore = "slow"]
async fn bursts_of_lists_and_of_lock_contenders_are_served() -> Result<()> {
    let (_cluster, _, api) = start(1, "").await?;
    let put = |number: u32| {
        let key = format!("lock/{number}").into();
        Request::RequestPut(pb::PutRequest { key, ..Default::default() })
    };
    let txn = async |requests: Vec<Request>| {
        let success = requests.into_iter().map(|it| pb::RequestOp { request: Some(it) }).collect();
        api.kv().txn(pb::TxnRequest { success, ..Default::default() }).await
    };
    let (key, range_end) = ("lock/".into(), "lock0".into());
    let first =
        Request::RequestRange(pb::RangeRequest { key, range_end, limit: 1, ..Default::default() });
    txn((0..300).map(put).collect()).await?;
    try_join_all((0..600).map(|_| txn(vec![first.clone()]))).await?;
    try_join_all((0..300).map(|number| txn(vec![put(number), first.clone()]))).await?;
    Ok(())
}
