//! A generated client keeps its connection for as long as the server lets it.

use std::net::Ipv4Addr;

use anyhow::Result;
use quorate_core::MemberId;
use quorate_proto::v1::Consistency;
use quorate_testkit::{TestCluster, internal::until};
use quorate_tests::calls;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

/// Passes the first connection to `first`, and all later ones to `later`.
async fn balance(listener: TcpListener, first: String, later: String) -> Result<()> {
    let mut target = first;
    loop {
        let (mut client, _) = listener.accept().await?;
        let mut server = TcpStream::connect(&target).await?;
        tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        target.clone_from(&later);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_without_a_quorum_sends_its_clients_away_and_still_serves_local_reads()
-> Result<()> {
    let cluster = TestCluster::start(3).await?;
    let [lost, second, third] = [1, 2, 3].map(MemberId);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let balanced = calls::connect(lost, listener.local_addr()?)?;
    let direct = calls::connect(lost, cluster.endpoint(lost)?.parse()?)?;
    tokio::spawn(balance(listener, cluster.endpoint(lost)?, cluster.endpoint(second)?));
    until("a write", async || balanced.put("key", b"1").await.is_ok()).await;
    assert!(direct.get("key", Consistency::Linearizable).await?.is_some());
    assert_eq!(balanced.status().await?.member, lost);

    cluster.partition(&[&[lost], &[second, third]])?;
    until("the client moves", async || balanced.status().await.is_ok_and(|it| it.member == second))
        .await;
    until("a write", async || balanced.put("key", b"2").await.is_ok()).await;

    until("a local read", async || {
        direct.get("key", Consistency::Local).await.is_ok_and(|value| value == Some("1".into()))
    })
    .await;
    until("the status", async || direct.status().await.is_ok_and(|it| it.leader.is_none())).await;
    cluster.shutdown().await;
    Ok(())
}
