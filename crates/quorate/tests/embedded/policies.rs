//! The ownership policies of shard sets.

use std::time::Duration;

use futures::future::join_all;
use quorate::{Client, Error, Shard, ShardSet, Shards, store::Name};

use crate::rig::{even, remote, single, soon, until};

const HOUR: Duration = Duration::from_secs(3_600);

fn numbers(shards: &Shards) -> Vec<u32> {
    shards.owned().iter().map(Shard::number).collect()
}

async fn policies(client: &Client) -> Vec<String> {
    let holds = client.list_holds(Some(&Name::new("carts").unwrap())).await.unwrap().value;
    holds.into_iter().map(|hold| hold.policy).collect()
}

/// Restarts each of four copies at a new address. Returns whether any shard was with another copy meanwhile.
async fn restart_all(options: fn(ShardSet) -> ShardSet) -> bool {
    let (_rig, node) = single().await;
    let client = node.client();
    let start = async |copy: usize, port: u16| {
        let set = options(client.shards("carts", 16)).identity(format!("disk{copy}"));
        set.serve_at(format!("host{copy}:{port}")).await.unwrap()
    };
    let mut copies = join_all((0..4).map(|copy| start(copy, 80))).await;
    even(&copies, 16).await;
    let (before, mut has_moved) = (copies.iter().map(numbers).collect::<Vec<_>>(), false);
    for copy in 0..4 {
        copies.remove(copy).leave().await;
        let owned = || copies.iter().map(|it| it.owned().len()).sum::<usize>();
        until("its shards wait or have moved", async || {
            owned() == 16 || policies(&client).await.contains(&"restart_grace".to_owned())
        })
        .await;
        has_moved |= owned() > 12;
        copies.insert(copy, start(copy, 81).await);
        even(&copies, 16).await;
    }
    assert_eq!(copies.iter().map(numbers).collect::<Vec<_>>(), before);
    has_moved
}

#[tokio::test]
async fn shards_return_to_a_copy_that_restarts() {
    assert!(restart_all(|set| set).await);
}

#[tokio::test]
async fn with_restart_grace_they_wait_for_it() {
    assert!(!restart_all(|set| set.restart_grace(HOUR)).await);
}

#[tokio::test]
async fn the_owner_serves_until_the_target_has_warmed_up_and_a_failed_target_cancels_the_move() {
    let (_rig, node) = single().await;
    let start =
        async |at| remote(&node).shards("carts", 2).warm_up(HOUR).serve_at(at).await.unwrap();
    let old = start("old:80").await;
    until("it owns both", async || old.owned().len() == 2).await;
    let before = old.owned();

    let failing = start("failing:80").await;
    let warm_up = soon("a warm-up", failing.warm_ups().next()).await.unwrap();
    assert_eq!(policies(&node.client()).await, ["warm_up"]);
    failing.leave().await;
    assert!(!soon("the outcome", warm_up.ready()).await);

    let new = start("new:80").await;
    let warm_up = soon("a warm-up", new.warm_ups().next()).await.unwrap();
    for shard in &before {
        shard.put("key", "under the first epoch").await.unwrap();
    }
    let number = warm_up.number();
    assert!(new.owned().is_empty());
    assert!(soon("the outcome", warm_up.ready()).await);
    until("it has moved", async || numbers(&new) == [number]).await;
}

#[tokio::test]
async fn a_target_that_never_gets_ready_delays_a_move_only_until_the_timeout() {
    let (_rig, node) = single().await;
    let set = || node.client().shards("carts", 2).warm_up(Duration::from_millis(300));
    let old = set().serve_at("old:80").await.unwrap();
    until("it owns both", async || old.owned().len() == 2).await;
    even(&[old, set().serve_at("new:80").await.unwrap()], 2).await;
}

#[tokio::test]
async fn shares_follow_capacities() {
    let (_rig, node) = single().await;
    let set = |capacity| node.client().shards("carts", 12).capacity(capacity).zone("a");
    let small = set(8).serve_at("small:80").await.unwrap();
    until("it is full", async || small.owned().len() == 8).await;
    let large = set(16).serve_at("large:80").await.unwrap();
    until("one to two", async || (small.owned().len(), large.owned().len()) == (4, 8)).await;
    assert!(matches!(set(0).serve_at("none:80").await, Err(Error::Invalid(_))));
    let too_long = set(1).restart_grace(2 * HOUR).serve_at("late:80").await;
    assert!(matches!(too_long, Err(Error::Invalid(_))));
}
