//! Shards with state: `load`, `save`, warm-ups and lost state (guarantee 37).

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::FutureExt as _;
use quorate::{Error, ShardEvent};
use quorate_testkit::{
    SimCluster,
    internal::{DEADLINE, simulated, soon, until},
};
use tokio::{sync::Barrier, time::sleep};

use crate::{
    HANDOFF_TIMEOUT,
    common::{event, local, serve},
    connect,
};

#[tokio::test(crate = "simulated")]
async fn loads_and_saves_run_concurrently_and_are_retried() {
    let cluster = SimCluster::serving(3).await;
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
    let (client, save) = (connect(&cluster), together.clone());
    let set = client.shards("carts", 8).with_state(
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
    assert!(error.contains("the last worker has left"), "{error}");
}

#[tokio::test(crate = "simulated")]
async fn a_forced_stop_and_a_lost_ownership_report_what_they_lose() {
    let cluster = SimCluster::serving(3).await;
    let start = async |name, can_save: bool| {
        let set = connect(&cluster).shards(name, 1).force_stop_after(Duration::ZERO);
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
    let status = quorate_core::Key::of::<quorate_core::PartitionStatus>(
        &quorate_core::PartitionId::parse("failing/0").unwrap(),
    );
    let status = format!("{:?}", connect(&cluster).get(&status).await.unwrap().value);
    assert!(
        status.contains("disk full"),
        "the last report is stored before the copy leaves: {status}"
    );
    assert!(held.unwrap_err().to_string().contains("saved while a request still held it"));

    let deleted = start("deleted", true).await;
    connect(&cluster).delete_shard_set(&"deleted".parse().unwrap()).force().await.unwrap();
    assert!(
        matches!(soon("the loss", deleted.lost()).await, Error::StateLost { shards, .. } if shards == [0])
    );
    deleted.stop().await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn load_gets_the_result_of_the_warm_up_and_routers_see_the_move() {
    let cluster = SimCluster::serving(3).await;
    let start = async |address| {
        let set = connect(&cluster).shards("carts", 1);
        let set = set.with_state(
            |_, warm| async move { Ok(warm.unwrap_or("cold")) },
            |_, _| async { Ok(()) },
        );
        set.warm_up(DEADLINE, |_| async { Ok("warm") }).serve_at(address).await.unwrap()
    };
    let old = start("old:80").await;
    assert_eq!(*old.state(&local(&old.router(), "k").await), "cold");
    let new = start("new:80").await;
    let router = new.router();
    assert!(!router.wait_for_move("k", "old:80", Duration::from_millis(10)).await);
    let (has_moved, stopped) =
        tokio::join!(router.wait_for_move("k", "old:80", DEADLINE), old.stop());
    assert!(has_moved && stopped.is_ok());
    assert_eq!(*new.state(&local(&router, "k").await), "warm");
}

#[tokio::test(crate = "simulated")]
async fn a_stop_waits_for_a_warm_up_that_was_turned_on_after_the_worker_started() {
    let cluster = SimCluster::serving(3).await;
    let set = || {
        connect(&cluster).shards("carts", 1).with_state(
            |_, warm| async move { Ok(warm.unwrap_or("cold")) },
            |_, _| async { Ok(()) },
        )
    };
    let old = set().serve_at("old:80").await.unwrap();
    assert_eq!(*old.state(&local(&old.router(), "k").await), "cold");

    let new = set().warm_up(DEADLINE, |_| async { Ok("warm") }).serve_at("new:80").await.unwrap();
    old.stop().await.unwrap();
    assert_eq!(*new.state(&local(&new.router(), "k").await), "warm");
}

#[tokio::test(crate = "simulated")]
async fn a_slow_reader_gets_leaving_for_every_shard_even_if_gained_was_unread() {
    let cluster = SimCluster::serving(3).await;
    let mut shards = serve(&connect(&cluster), 32, 0).await;
    until("it owns all", async || shards.owned().len() == 32).await;
    event(&mut shards).await;
    shards.stop();
    until("routing stops", async || shards.owned().is_empty()).await;
    let (mut gained, mut left) = (1, 0);
    while let Some(event) = soon("an event", shards.next()).await {
        if let ShardEvent::Leaving(shard) = event {
            // All events together take longer than the timeout, which restarts with each of them.
            sleep(HANDOFF_TIMEOUT / 25).await;
            left += u32::from(shard.is_owned());
        } else {
            gained += 1;
        }
    }
    assert_eq!((gained, left), (32, 32));
}
