//! Shards on embedded nodes: shutdown, the quorum, the owner's reads, and takeover after a crash.

use std::time::Duration;

use futures::{FutureExt as _, future::join_all};
use quorate::{
    Client, Node, ShardSet, StatefulShards,
    store::{SessionOptions, entries},
};
use quorate_testkit::internal::{DEADLINE, soon, until};
use tokio::{runtime::Builder, time::sleep};

use crate::{
    common::{even, local, serve},
    rig::Rig,
};

/// A session TTL or grace period that no test can wait out.
const UNREACHED: Duration = DEADLINE.saturating_mul(10);

#[tokio::test]
#[ignore = "slow"]
async fn a_shutdown_hands_off_the_shards_and_a_restarted_node_gets_its_share_back() {
    let rig = Rig::new(1);
    let start = async |copy| {
        let node = rig.builder(copy).start().await.unwrap();
        // Only a handoff can move the shards in time.
        let shards = serve(&node.client().with_session_ttl(UNREACHED), 4, copy).await;
        (node, shards)
    };
    let ((_seed, first), (joined, second)) = (start(0).await, start(1).await);
    let mut copies = vec![first, second];
    even(&copies, 4).await;
    joined.shutdown().await;
    assert!(copies.remove(1).next().await.is_none());
    even(&copies, 4).await;
    let (_restarted, second) = start(1).await;
    copies.push(second);
    even(&copies, 4).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_shutdown_releases_the_locks_of_its_node() {
    let rig = Rig::new(1);
    let (seed, joined) =
        (rig.builder(0).start().await.unwrap(), rig.builder(1).start().await.unwrap());
    let open = async |node: &Node| {
        node.client().open_session(SessionOptions::new(UNREACHED)).await.unwrap()
    };
    let (holder, waiter) = (open(&joined).await, open(&seed).await);
    let lock = holder.lock("billing").await.unwrap();
    joined.shutdown().await;
    assert!(!lock.is_held());
    drop(soon("the lock", waiter.lock("billing")).await.unwrap());
}

#[tokio::test]
#[ignore = "slow"]
async fn an_embedded_copy_waits_for_a_quorum_to_serve() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    nodes.truncate(1);
    let quorum_returns = async {
        // Long enough for the first call to fail.
        sleep(nodes[0].client().config().timeout + Duration::from_secs(1)).await;
        rig.builder(1).start().await.unwrap()
    };
    let client = nodes[0].client();
    let (shards, _second) = tokio::join!(serve(&client, 2, 0), quorum_returns);
    even(&[shards], 2).await;
}

/// Serves six shards. Later copies save more slowly.
async fn serve_slowly(client: Client, copy: usize) -> StatefulShards<()> {
    // A copy keeps its lease while it saves, however long the quorum takes to stop.
    let set = client.with_session_ttl(DEADLINE).shards("carts", 6);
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

/// Guarantee 37. They serve again once the quorum is back.
#[tokio::test]
#[ignore = "slow"]
async fn a_shutdown_that_ends_the_quorum_lets_the_other_copies_save_first() {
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

/// Guarantee 36.
#[tokio::test]
#[ignore = "slow"]
async fn an_owner_reads_without_a_quorum_unless_a_write_is_in_flight_or_unknown() {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    // The lease must outlast the loss of the quorum.
    let client = nodes[0].client().with_session_ttl(UNREACHED);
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

/// Guarantee 38.
#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_node_ends_its_dead_session_and_never_a_live_one() {
    restart_after_a_crash(|set| set).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restart_grace_does_not_delay_the_takeover_of_a_dead_session() {
    restart_after_a_crash(|set| set.restart_grace(UNREACHED)).await;
}

async fn restart_after_a_crash(options: fn(ShardSet) -> ShardSet) {
    let rig = Rig::new(3);
    let mut nodes = rig.start().await;
    // Only a takeover can end this session in time.
    let lasting = async |node: &Node| {
        let set = options(node.client().with_session_ttl(UNREACHED).shards("carts", 1));
        set.serve_at("copy0:80").await.unwrap()
    };
    let old = lasting(&nodes[0]).await;
    let shard = local(&old.router(), "k").await.clone();
    // A second process at the same address gives up after three of its own TTLs.
    let twins = nodes.iter().map(|it| it.client().with_session_ttl(Duration::from_secs(1)));
    let twins = join_all(twins.map(|it| it.shards("carts", 1).serve_at("copy0:80"))).await;
    assert!(twins.iter().all(Result::is_err));
    shard.put("k", "still owned").await.unwrap();

    // Without a quorum, the session stays behind as after a crash.
    nodes.truncate(1);
    until("it has no leader", async || !nodes[0].client().is_ready().await).await;
    nodes.clear();
    assert!(!shard.is_owned());
    // On other platforms, a file lock has no identity and there is no takeover.
    if quorate_platform::boot_time().is_some() {
        let nodes = rig.start().await;
        let new = soon("the takeover", lasting(&nodes[0])).await;
        assert!(local(&new.router(), "k").await.epoch() > shard.epoch());
    }
}

/// The saves of a runtime with one thread cannot run there, since the drop blocks it.
#[test]
#[ignore = "slow"]
fn dropping_a_node_saves_its_shards_on_either_kind_of_runtime() {
    let rig = Rig::new(1);
    for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        builder.enable_all().build().unwrap().block_on(async {
            let node = rig.builder(0).start().await.unwrap();
            let set = node.client().shards("s", 16).with_state(
                async |_, _| Ok(()),
                async |shard, _| {
                    Ok(shard.put(format!("saved/{}", shard.number()), "1").await.map(drop)?)
                },
            );
            let shards = set.serve_at("a").await.unwrap();
            until("all are loaded", async || shards.owned().len() == 16).await;
            drop(node);
            shards.stop().await.unwrap();

            let node = rig.builder(0).start().await.unwrap();
            assert_eq!(node.client().values::<u8>("saved/").list().await.unwrap().len(), 16);
            node.client().delete(entries("saved/")).await.unwrap();
        });
    }
}
