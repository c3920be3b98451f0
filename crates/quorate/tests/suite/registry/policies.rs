//! The ownership policies of shard sets.

use std::time::Duration;

use futures::future::join_all;
use quorate::{Client, Error, Shard, ShardSet, Shards, cluster::ShardSetOptions, store::Name};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::time::{Instant, sleep};

use crate::{common::even, connect};

const HOUR: Duration = Duration::from_secs(3_600);

fn numbers(shards: &Shards) -> Vec<u32> {
    shards.owned().iter().map(Shard::number).collect()
}

async fn policies(client: &Client) -> Vec<String> {
    let holds = client.list_holds(Some(&Name::new("carts").unwrap())).await.unwrap().value;
    holds.into_iter().map(|hold| hold.policy).collect()
}

/// Restarts each of four copies at a new address. Each must get the same shards back.
async fn restart_all(options: fn(ShardSet) -> ShardSet, owned_by_others: usize) {
    let cluster = SimCluster::serving(3).await;
    let start = async |copy: usize, port: u16| {
        let set = options(connect(&cluster).shards("carts", 16)).identity(format!("disk{copy}"));
        set.serve_at(format!("host{copy}:{port}")).await.unwrap()
    };
    let mut copies = join_all((0..4).map(|copy| start(copy, 80))).await;
    even(&copies, 16).await;
    let before: Vec<_> = copies.iter().map(numbers).collect();
    for copy in 0..4 {
        copies.remove(copy).leave().await;
        // Without a grace, the shards of a copy that has left move long before this.
        sleep(Duration::from_secs(1)).await;
        let owned: usize = copies.iter().map(|it| it.owned().len()).sum();
        assert_eq!(owned, owned_by_others, "while copy {copy} is down");
        copies.insert(copy, start(copy, 81).await);
        even(&copies, 16).await;
    }
    assert_eq!(copies.iter().map(numbers).collect::<Vec<_>>(), before);
}

#[tokio::test(crate = "simulated")]
async fn shards_return_to_a_copy_that_restarts() {
    restart_all(|set| set, 16).await;
}

#[tokio::test(crate = "simulated")]
async fn with_a_restart_grace_no_shard_moves_while_its_copy_restarts() {
    restart_all(|set| set.restart_grace(HOUR), 12).await;
}

#[tokio::test(crate = "simulated")]
async fn a_starting_worker_keeps_an_operators_change_until_its_code_asks_for_another_value() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let carts = Name::new("carts").unwrap();
    let start = async |grace_s, deadline_s, disk| {
        let set = client.shards("carts", 1).restart_grace(Duration::from_secs(grace_s));
        let set = set.release_deadline(Duration::from_secs(deadline_s)).requires("disk", disk);
        set.serve_at("a:80").await.unwrap().leave().await;
        let options = client.get_shard_set(&carts).await.unwrap().value.options;
        let disk = options.requires.get("disk").cloned();
        (options.restart_grace_ms, options.release_deadline_ms, disk)
    };
    let first = (Some(30_000), Some(60_000), Some("ssd".to_owned()));
    assert_eq!(start(30, 60, "ssd").await, first);

    let mut change = ShardSetOptions::default();
    change.restart_grace_ms = Some(0);
    change.requires = [("disk".to_owned(), String::new())].into();
    client.update_shard_set(&carts, change).await.unwrap();
    assert_eq!(start(30, 60, "ssd").await, (None, Some(60_000), None));
    assert_eq!(start(30, 90, "ssd").await, (None, Some(90_000), None));
    assert_eq!(start(40, 90, "hdd").await, (Some(40_000), Some(90_000), Some("hdd".to_owned())));

    // A set that is created again has no declaration of its predecessor.
    client.delete_shard_set(&carts).await.unwrap();
    assert_eq!(start(40, 90, "hdd").await.0, Some(40_000));
}

/// Guarantee 27: the grace is measured on the cluster clock, whatever the machine's clock reads.
#[tokio::test(crate = "simulated")]
async fn a_shard_that_waits_for_its_copy_is_listed_as_held_by_the_restart_grace() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let shards = client.shards("carts", 1).restart_grace(HOUR).serve_at("old:80").await.unwrap();
    until("it owns the shard", async || shards.owned().len() == 1).await;
    shards.leave().await;
    let listed = policies(&client).await;
    assert!(listed.contains(&"restart_grace".to_owned()), "{listed:?}");
}

#[tokio::test(crate = "simulated")]
async fn the_owner_serves_until_the_target_has_warmed_up_and_a_failed_target_cancels_the_move() {
    let cluster = SimCluster::serving(3).await;
    let start =
        async |at| connect(&cluster).shards("carts", 2).warm_up(HOUR).serve_at(at).await.unwrap();
    let old = start("old:80").await;
    until("it owns both", async || old.owned().len() == 2).await;
    let before = old.owned();

    let failing = start("failing:80").await;
    let warm_up = soon("a warm-up", failing.warm_ups().next()).await.unwrap();
    assert_eq!(policies(&connect(&cluster)).await, ["warm_up"]);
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

#[tokio::test(crate = "simulated")]
async fn a_target_that_never_gets_ready_delays_a_move_only_until_the_timeout() {
    let cluster = SimCluster::serving(3).await;
    let timeout = Duration::from_secs(5);
    let set = || connect(&cluster).shards("carts", 2).warm_up(timeout);
    let old = set().serve_at("old:80").await.unwrap();
    until("it owns both", async || old.owned().len() == 2).await;
    let joined = Instant::now();
    even(&[old, set().serve_at("new:80").await.unwrap()], 2).await;
    // The move starts about a second after the join.
    assert!(
        (timeout..timeout + Duration::from_secs(3)).contains(&joined.elapsed()),
        "{:?}",
        joined.elapsed()
    );
}

#[tokio::test(crate = "simulated")]
async fn shares_are_proportional_to_capacities_and_invalid_options_are_rejected() {
    let cluster = SimCluster::serving(3).await;
    let set = |capacity| connect(&cluster).shards("carts", 12).capacity(capacity).zone("a");
    let small = set(8).serve_at("small:80").await.unwrap();
    until("it is full", async || small.owned().len() == 8).await;
    let large = set(16).serve_at("large:80").await.unwrap();
    until("the shares are 4 and 8", async || (small.owned().len(), large.owned().len()) == (4, 8))
        .await;
    assert!(matches!(set(0).serve_at("none:80").await, Err(Error::Invalid(_))));
    let too_long = set(1).restart_grace(2 * HOUR).serve_at("late:80").await;
    assert!(matches!(too_long, Err(Error::Invalid(_))));
}
