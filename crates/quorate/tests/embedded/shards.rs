//! Shards: ownership, routing, handoff and fencing (guarantee 30).

use std::time::Duration;

use futures::{FutureExt as _, future::join_all};
use quorate::{
    Error, Route, Shard, ShardEvent, Shards,
    store::{KeyRange, Kind, Name, Reason, Record},
};

use crate::rig::{Rig, TTL, end_waiting_session, even, event, remote, serve, single, soon, until};

async fn gained(shards: &mut Shards) -> Shard {
    match event(shards).await {
        ShardEvent::Gained(shard) => shard,
        other => panic!("expected Gained, got {other:?}"),
    }
}

fn carts() -> Name {
    Name::new("carts").unwrap()
}

#[tokio::test]
async fn copies_share_evenly_through_a_join_and_a_rolling_restart() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    let clients: Vec<_> = nodes.iter().map(quorate::Node::client).collect();
    let mut copies = join_all(clients.iter().enumerate().map(|(at, it)| serve(it, 64, at))).await;
    even(&copies, 64).await;

    let before: Vec<_> = copies.iter().flat_map(Shards::owned).collect();
    nodes.push(rig.builder(3).start().await.unwrap());
    copies.push(serve(&nodes[3].client(), 64, 3).await);
    even(&copies, 64).await;
    assert_eq!(before.iter().filter(|shard| !shard.is_owned()).count(), 16, "only its share moves");

    for copy in 0..4 {
        nodes.remove(copy).shutdown().await;
        assert!(copies.remove(copy).next().await.is_none());
        nodes.insert(copy, rig.builder(copy).start().await.unwrap());
        copies.insert(copy, serve(&nodes[copy].client(), 64, copy).await);
    }
    even(&copies, 64).await;
}

#[tokio::test]
async fn all_routers_agree_on_the_owner_of_every_key() {
    let (_rig, node) = single().await;
    let gateway = remote(&node).shards("carts", 8).router().await.unwrap();
    assert!(gateway.try_route("cart/1").is_none(), "the set does not exist yet");
    let copies = [serve(&node.client(), 8, 0).await, serve(&remote(&node), 8, 1).await];
    even(&copies, 8).await;
    for key in (0..64).map(|cart| format!("cart/{cart}")) {
        let number = gateway.shard_of(&key);
        let owns = |copy: &Shards| copy.owned().iter().any(|shard| shard.number() == number);
        let owner = copies.iter().position(owns).unwrap();
        let local = copies[owner].router().route(&key).await.unwrap();
        assert!(matches!(local, Route::Local(shard) if shard.number() == number));
        for router in [gateway.clone(), copies[1 - owner].router()] {
            until("the map is current", async || {
                matches!(router.try_route(&key), Some(Route::Remote(at)) if *at == format!("copy{owner}:80"))
            })
            .await;
        }
    }
    for (id, partition) in node.client().list_partitions(Some(&carts())).await.unwrap().value {
        let process = partition.value.processes[0].id.to_string();
        assert_eq!(format!("carts/{}", process[6..].parse::<u32>().unwrap()), id.to_string());
    }
}

#[tokio::test]
async fn a_handoff_waits_for_requests_then_for_the_leaving_guard() {
    let (_rig, node) = single().await;
    let client = node.client();
    let mut old = serve(&client, 1, 0).await;
    let shard = gained(&mut old).await;
    let mut new = serve(&client, 1, 1).await;
    let Route::Local(request) = old.router().route("k").await.unwrap() else { panic!("not local") };

    old.stop();
    until("routing stops", async || old.router().try_route("k").is_none()).await;
    request.put("k", "in flight").await.unwrap();
    assert!(old.next().now_or_never().is_none(), "a request is still running");
    drop(request);
    let ShardEvent::Leaving(leaving) = event(&mut old).await else { panic!("not leaving") };
    leaving.put("k", "saved").await.unwrap();
    assert!(new.owned().is_empty());
    drop(leaving);

    let successor = gained(&mut new).await;
    assert!(successor.epoch() > shard.epoch() && !shard.is_owned());
    assert_eq!(shard.put("k", "stale").await.unwrap_err().reason(), Some(Reason::StaleEpoch));
    assert_eq!(shard.delete("k").await.unwrap_err().reason(), Some(Reason::StaleEpoch));
    assert_eq!(client.value("k").await.unwrap().unwrap(), "saved");
    assert!(soon("the end", old.next()).await.is_none());
    assert!(
        matches!(old.router().route("k").await.unwrap(), Route::Remote(at) if &*at == "copy1:80")
    );
}

#[tokio::test]
async fn a_guard_that_is_never_dropped_delays_a_handoff_only_until_the_timeout() {
    let (_rig, node) = single().await;
    let set = node.client().shards("carts", 1).handoff_timeout(Duration::from_millis(200));
    let mut old = set.serve_at("copy0:80").await.unwrap();
    gained(&mut old).await;
    let mut new = serve(&node.client(), 1, 1).await;
    let Route::Local(stuck) = old.router().route("k").await.unwrap() else { panic!("not local") };
    old.stop();
    gained(&mut new).await;
    assert!(!stuck.is_owned());
    assert!(matches!(event(&mut old).await, ShardEvent::Lost(_)));
}

#[tokio::test]
async fn a_host_that_never_read_gained_hears_nothing_and_delays_nothing() {
    let (_rig, node) = single().await;
    let set = node.client().shards("carts", 4).handoff_timeout(Duration::from_secs(3_600));
    let mut shards = set.serve_at("copy0:80").await.unwrap();
    until("it owns all", async || shards.owned().len() == 4).await;
    soon("the last copy leaves", node.client().close()).await;
    assert!(shards.next().await.is_none());
    assert!(node.client().list_workers().await.unwrap().value.is_empty());
    let again = node.client().shards("carts", 4).serve_at("copy0:80").await;
    assert!(matches!(again, Err(Error::Stopped)));
}

#[tokio::test]
async fn copies_leave_at_the_same_time_with_or_without_shards() {
    let (_rig, node) = single().await;
    let client = node.client();
    let mut copies = join_all((0..4).map(|copy| serve(&client, 2, copy))).await;
    even(&copies, 2).await;
    let stays = copies.remove(copies.iter().position(|it| it.owned().is_empty()).unwrap());
    soon("they leave", join_all(copies.into_iter().map(Shards::leave))).await;
    even(&[stays], 2).await;
}

#[tokio::test]
async fn a_copy_that_is_cut_off_loses_its_shards_and_says_why_it_cannot_route() {
    let (rig, port) = (Rig::new(1), quorate::config::ReservedPort::new().unwrap());
    let address = port.address();
    let node = rig.builder(0).listen_clients(address).start().await.unwrap();
    let client = remote(&node).with_session_ttl(TTL);
    let mut shards = serve(&client, 1, 0).await;
    let first = gained(&mut shards).await;
    node.shutdown().await;
    assert!(
        matches!(event(&mut shards).await, ShardEvent::Lost(lost) if lost.epoch() == first.epoch())
    );
    assert!(!first.is_owned());
    let error = shards.router().route("k").await.unwrap_err().to_string();
    assert!(
        error.contains("shard 0 of carts") && error.contains("the shard map is outdated"),
        "{error}"
    );

    let _node = rig.builder(0).listen_clients(address).start().await.unwrap();
    assert!(gained(&mut shards).await.epoch() > first.epoch());
}

#[tokio::test]
async fn copies_with_different_counts_never_both_serve() {
    let (_rig, node) = single().await;
    let client = node.client();
    let start = |count| client.shards("carts", count).serve_at(format!("copy{count}:80"));
    let (served, refused): (Vec<_>, Vec<_>) =
        join_all([4, 5, 6, 7].map(start)).await.into_iter().partition(Result::is_ok);
    assert_eq!(served.len(), 1);
    for error in refused.into_iter().map(Result::unwrap_err) {
        assert!(error.to_string().contains("shards, not"), "{error}");
    }
    assert!(matches!(client.shards("carts", 9).router().await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn two_live_processes_cannot_serve_at_one_address() {
    let (_rig, node) = single().await;
    let _first = serve(&node.client(), 1, 0).await;
    let second = remote(&node).with_session_ttl(Duration::from_secs(1));
    let error = second.shards("carts", 1).serve_at("copy0:80").await.unwrap_err().to_string();
    assert_eq!(error, "another live process serves carts at copy0:80, or as carts.copy0-80");
    assert_eq!(
        node.client().list_workers().await.unwrap().value.len(),
        1,
        "the first is still there"
    );
}

#[tokio::test]
async fn the_longest_name_is_served_at_a_long_address() {
    let (_rig, node) = single().await;
    let set = node.client().shards(&"n".repeat(64), 1);
    even(&[set.serve_at("h".repeat(120) + ":80").await.unwrap()], 1).await;
}

#[tokio::test]
async fn a_copy_that_waits_for_its_address_outlives_its_own_session() {
    let (_rig, node) = single().await;
    let (client, restarted) = (node.client(), remote(&node));
    let previous = serve(&client, 2, 0).await;
    let outage = async {
        end_waiting_session(&node).await;
        previous.leave().await;
    };
    let (shards, ()) = tokio::join!(serve(&restarted, 2, 0), outage);
    even(&[shards], 2).await;
}

#[tokio::test]
async fn a_deleted_set_is_lost_and_one_with_another_count_is_not_served() {
    let (_rig, node) = single().await;
    let client = node.client();
    let mut old = serve(&client, 1, 0).await;
    gained(&mut old).await;
    client.delete_network(&carts()).await.unwrap();
    assert!(matches!(event(&mut old).await, ShardEvent::Lost(_)));
    until("it is released", async || client.list_partitions(None).await.unwrap().value.is_empty())
        .await;
    even(&[serve(&client, 4, 1).await], 4).await;
    assert!(old.owned().is_empty() && old.router().try_route("k").is_none());
}

#[tokio::test]
async fn sets_of_one_process_are_independent_and_loads_reach_the_cluster() {
    let (_rig, node) = single().await;
    let client = node.client();
    let mut carts = serve(&client, 1, 0).await;
    let orders = client.shards("orders", 3).serve_at("copy0:80").await.unwrap();
    gained(&mut carts).await.report_load(0.75);
    even(&[orders], 3).await;
    assert_eq!(carts.owned().len(), 1);
    until("the load is stored", async || {
        let loads =
            client.range(KeyRange::Prefix(Kind::Load, Default::default())).await.unwrap().value;
        loads
            .records
            .iter()
            .any(|(_, it)| matches!(it.value, Record::Load(load) if load.load_ppm == 750_000))
    })
    .await;
}

#[tokio::test]
async fn an_embedded_copy_waits_for_a_quorum_to_serve() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    nodes.truncate(1);
    let quorum_returns = async {
        tokio::time::sleep(nodes[0].client().config().timeout + TTL).await;
        rig.builder(1).start().await.unwrap()
    };
    let client = nodes[0].client();
    let (shards, _second) = tokio::join!(serve(&client, 2, 0), quorum_returns);
    even(&[shards], 2).await;
}
