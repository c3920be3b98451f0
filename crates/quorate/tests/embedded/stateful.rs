//! Shards with state: its life cycle, the stop of a whole service, and the owner's reads.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::join_all};
use quorate::{
    Client, Error, Node, Route, Router, ShardEvent, ShardGuard, ShardSet, StatefulShards,
};
use tokio::{sync::Barrier, time::sleep};

use crate::rig::{PATIENCE, Rig, TTL, event, remote, serve, single, soon, until};

async fn local(router: &Router, key: &str) -> ShardGuard {
    let Route::Local(shard) = router.route(key).await.unwrap() else { panic!("not local") };
    shard
}

/// Serves six shards. Later copies save more slowly.
async fn serve_slowly(client: Client, copy: usize) -> StatefulShards<()> {
    let set = client.with_session_ttl(PATIENCE).shards("carts", 6).handoff_timeout(PATIENCE);
    let set = set.with_state(
        |_, _| async { Ok(()) },
        move |shard, _| async move {
            sleep(Duration::from_millis(700) * u32::try_from(copy)?).await;
            Ok(shard.put(format!("saved/{}", shard.number()), "").await.map(drop)?)
        },
    );
    set.serve_at(format!("copy{copy}:80")).await.unwrap()
}

async fn shares(copies: &[StatefulShards<()>], each: usize) {
    until("even shares", async || copies.iter().all(|it| it.owned().len() == each)).await;
}

#[tokio::test]
async fn loads_and_saves_run_concurrently_and_are_retried() {
    let (_rig, node) = single().await;
    let (barrier, calls) = (Arc::new(Barrier::new(8)), Arc::new(AtomicU64::new(0)));
    let together = move || {
        let (barrier, call) = (barrier.clone(), calls.fetch_add(1, SeqCst));
        async move {
            assert_ne!(call, 1, "a planted panic");
            if call % 10 == 0 {
                return Err("a planted failure".into());
            }
            barrier.wait().await;
            Ok(())
        }
    };
    let (client, save) = (remote(&node), together.clone());
    let set = client.shards("carts", 8).handoff_timeout(PATIENCE).with_state(
        move |shard, _| together().map(move |done| done.map(|()| shard.number())),
        move |_, _| save(),
    );
    let shards = set.serve_at("copy0:80").await.unwrap();
    let router = shards.router();
    assert_eq!(*shards.state(&local(&router, "k").await), router.shard_of("k"));
    until("all are loaded", async || shards.owned().len() == 8).await;
    soon("the stop", shards.stop()).await.unwrap();
    assert!(client.metrics().render().contains("quorate_shards_handed_off_total{set=\"carts\"} 8"));
    let error = router.route("k").await.unwrap_err().to_string();
    assert!(error.contains("the last copy has left"), "{error}");
}

#[tokio::test]
async fn a_failed_save_a_stuck_request_and_a_lost_ownership_are_reported() {
    let (_rig, node) = single().await;
    let start = async |name, can_save: bool| {
        let set = node.client().shards(name, 1).handoff_timeout(TTL);
        let save = move |_, _| async move { can_save.then_some(()).ok_or("disk full".into()) };
        let shards =
            set.with_state(|_, _| async { Ok(()) }, save).serve_at("copy0:80").await.unwrap();
        until("it is loaded", async || shards.owned().len() == 1).await;
        shards
    };
    let (failing, stuck) = (start("failing", false).await, start("stuck", true).await);
    let request = local(&stuck.router(), "k").await;
    let foreign = catch_unwind(AssertUnwindSafe(|| *failing.state(&request)));
    assert!(foreign.is_err(), "a guard gives no state through another set");
    let (failed, held) = tokio::join!(failing.stop(), stuck.stop());
    assert_eq!(
        failed.unwrap_err().to_string(),
        "the state of shards [0] of failing is lost: save failed: disk full"
    );
    assert!(failing.stop().await.is_err(), "a second stop fails too");
    assert!(held.unwrap_err().to_string().contains("saved while a request still held it"));

    let deleted = start("deleted", true).await;
    node.client().delete_network(&"deleted".parse().unwrap()).await.unwrap();
    assert!(
        matches!(soon("the loss", deleted.lost()).await, Error::StateLost { shards, .. } if shards == [0])
    );
    deleted.stop().await.unwrap();
}

#[tokio::test]
async fn load_gets_the_result_of_the_warm_up_and_routers_see_the_move() {
    let (_rig, node) = single().await;
    let start = async |address| {
        let set = node.client().shards("carts", 1);
        let set = set.with_state(
            |_, warm| async move { Ok(warm.unwrap_or("cold")) },
            |_, _| async { Ok(()) },
        );
        set.warm_up(PATIENCE, |_| async { Ok("warm") }).serve_at(address).await.unwrap()
    };
    let old = start("old:80").await;
    assert_eq!(*old.state(&local(&old.router(), "k").await), "cold");
    let new = start("new:80").await;
    let router = new.router();
    assert!(!router.wait_for_move("k", "old:80", Duration::from_millis(10)).await);
    let (has_moved, stopped) =
        tokio::join!(router.wait_for_move("k", "old:80", PATIENCE), old.stop());
    assert!(has_moved && stopped.is_ok());
    assert_eq!(*new.state(&local(&router, "k").await), "warm");
}

#[tokio::test]
async fn a_slow_reader_gets_leaving_for_every_shard_even_if_gained_was_unread() {
    let (_rig, node) = single().await;
    let set = node.client().shards("carts", 32).handoff_timeout(2 * TTL);
    let mut shards = set.serve_at("copy0:80").await.unwrap();
    until("it owns all", async || shards.owned().len() == 32).await;
    event(&mut shards).await;
    shards.stop();
    until("routing stops", async || shards.owned().is_empty()).await;
    let (mut gained, mut left) = (1, 0);
    while let Some(event) = soon("an event", shards.next()).await {
        if let ShardEvent::Leaving(shard) = event {
            sleep(TTL / 13).await;
            left += u32::from(shard.is_owned());
        } else {
            gained += 1;
        }
    }
    assert_eq!((gained, left), (32, 32));
}

#[tokio::test]
async fn the_node_that_ends_the_quorum_lets_the_others_save_and_they_resume_after_it() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    let start = nodes.iter().enumerate().map(|(copy, node)| serve_slowly(node.client(), copy));
    let mut copies = join_all(start).await;
    shares(&copies, 2).await;
    for each in [3, 0] {
        soon("the shutdown", nodes.remove(0).shutdown()).await;
        copies.remove(0).stop().await.unwrap();
        shares(&copies, each).await;
    }
    assert!(copies[0].lost().now_or_never().is_none());

    for copy in 0..2 {
        let node = rig.builder(copy).start().await.unwrap();
        copies.push(serve_slowly(node.client(), copy).await);
        nodes.push(node);
    }
    shares(&copies, 2).await;
    soon("all stop concurrently", join_all(nodes.into_iter().map(Node::shutdown))).await;
    for copy in copies {
        copy.stop().await.unwrap();
    }
}

#[tokio::test]
async fn an_owner_reads_without_a_quorum_unless_a_write_is_unsettled() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    let client = nodes[0].client().with_session_ttl(10 * PATIENCE);
    let shards = serve(&client, 1, 0).await;
    let shard = local(&shards.router(), "k").await.clone();
    let values = client.values::<u64>("").through(&shard);
    values.put("k", &1).await.unwrap();
    assert_eq!(values.get("k").await.unwrap(), Some(1));
    nodes.truncate(1);
    assert_eq!(values.get("k").await.unwrap(), Some(1));

    let mut write = shard.put("k", "2").into_future();
    assert!((&mut write).now_or_never().is_none());
    assert!(shard.get("k").now_or_never().is_none(), "a write is in flight");
    drop(write);
    assert!(shard.get("k").await.is_err(), "its outcome is unknown");

    nodes.push(rig.builder(1).start().await.unwrap());
    until("a write succeeds", async || values.put("k", &3).await.is_ok()).await;
    until("reads are local again", async || shard.get("k").now_or_never().is_some()).await;
    assert_eq!(values.get("k").await.unwrap(), Some(3));
    shards.leave().await;
    nodes.truncate(1);
    assert!(shard.get("k").now_or_never().is_none(), "a former owner needs a quorum");
}

#[tokio::test]
async fn a_restarted_node_ends_its_dead_session_and_never_a_live_one() {
    restart_after_a_crash(|set| set).await;
}

#[tokio::test]
async fn a_restart_grace_does_not_delay_that_takeover() {
    restart_after_a_crash(|set| set.restart_grace(10 * PATIENCE)).await;
}

async fn restart_after_a_crash(options: fn(ShardSet) -> ShardSet) {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    let lasting = async |node: &Node| {
        let set = options(node.client().with_session_ttl(10 * PATIENCE).shards("carts", 1));
        set.serve_at("copy0:80").await.unwrap()
    };
    let old = lasting(&nodes[0]).await;
    let shard = local(&old.router(), "k").await.clone();
    let twins = nodes.iter().map(|it| it.client().with_session_ttl(Duration::from_secs(1)));
    let twins = join_all(twins.map(|it| it.shards("carts", 1).serve_at("copy0:80"))).await;
    assert!(twins.iter().all(Result::is_err));
    shard.put("k", "still owned").await.unwrap();

    // Without a quorum, the session stays behind as after a crash.
    nodes.truncate(1);
    until("it has no leader", async || !nodes[0].client().is_ready().await).await;
    nodes.clear();
    assert!(!shard.is_owned());
    if quorate_platform::boot_time().is_some() {
        let nodes = rig.start().await;
        let new = soon("the takeover", lasting(&nodes[0])).await;
        assert!(local(&new.router(), "k").await.epoch() > shard.epoch());
    }
}
