//! What workers of sets report about the shards that they send to, and about their own loads.

use std::time::Duration;

use quorate::{
    Client,
    cluster::{ConnectionObservation, ConnectionState, PeerReport},
    views::Path,
};
use quorate_core::fixtures::name;
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};
use tokio::time::sleep;

use crate::{
    TTL,
    common::{even, local, serve},
    connect,
};

async fn path_in(client: &Client, state: ConnectionState) -> Path {
    let path = async || client.list_paths(Some(&name("ingest"))).await.unwrap().value.pop();
    until(&format!("{state:?}"), async || path().await.filter(|path| path.state == Some(state)))
        .await
}

#[tokio::test(crate = "simulated")]
async fn the_map_follows_reports_on_a_peer_and_skips_those_on_its_former_owner() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let old = connect(&cluster).shards("totals", 1).serve_at("old:80").await.unwrap();
    let sender = connect(&cluster);
    let ingest = sender.shards("ingest", 1).serve_at("a:80").await.unwrap();
    let totals = sender.shards("totals", 1).router().await.unwrap();
    let shard = local(&ingest.router(), "k").await;
    assert!(client.connect_shards("ingest", "totals").await.unwrap().value);
    assert_eq!(client.get_shard_set(&name("ingest")).await.unwrap().value.sends_to, ["totals"]);
    path_in(&client, ConnectionState::Unknown).await;

    let peer = totals.peer("k").await.unwrap();
    assert_eq!(peer.address(), "old:80");
    assert_eq!(old.router().peer("k").await.unwrap(), peer, "a worker is its own peer too");
    shard.report_broken(&peer, "refused\n".repeat(100));
    assert!(path_in(&client, ConnectionState::Broken).await.error.starts_with("refused"));
    shard.report_up(&peer);
    path_in(&client, ConnectionState::Up).await;

    let revision = client.count("").await.unwrap().revision();
    for _ in 0..50 {
        shard.report_up(&peer);
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(client.count("").await.unwrap().revision(), revision);

    let _new = connect(&cluster).shards("totals", 1).serve_at("new:80").await.unwrap();
    old.leave().await;
    until("the move", async || totals.try_peer("k").is_some_and(|peer| peer.address() == "new:80"))
        .await;
    shard.report_broken(&peer, "refused");
    sleep(TTL).await;
    path_in(&client, ConnectionState::Unknown).await;

    assert!(client.disconnect_shards("ingest", "totals").await.unwrap().value);
    let peer = totals.peer("k").await.unwrap();
    let workers = client.list_workers().await.unwrap().value;
    let report =
        PeerReport::new(peer.partition().clone(), peer.epoch().token(), ConnectionObservation::Up);
    let skipped =
        client.report_peers(workers[0].worker.value.session.unwrap(), vec![report]).await.unwrap();
    assert_eq!(skipped.value.len(), 1);
}

#[tokio::test(crate = "simulated")]
async fn loads_above_1_separate_the_two_hot_shards_of_a_worker() {
    let cluster = SimCluster::serving(1).await;
    let copies = [serve(&connect(&cluster), 8, 0).await, serve(&connect(&cluster), 8, 1).await];
    even(&copies, 8).await;
    let hot: Vec<_> = copies[0].owned().iter().take(2).map(|shard| shard.number()).collect();

    for _ in 0..600 {
        for shard in copies.iter().flat_map(|copy| copy.owned()) {
            shard.report_load(if hot.contains(&shard.number()) { 5_000.0 } else { 100.0 });
        }
        if copies[1].owned().iter().any(|shard| hot.contains(&shard.number())) {
            return;
        }
        sleep(Duration::from_secs(1)).await;
    }
    panic!("both hot shards are still on one worker");
}
