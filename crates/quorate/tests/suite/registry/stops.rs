//! A stop waits for as long as a save can succeed, and no handoff leaves a request behind (guarantees 30 and 47).

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use quorate::{Client, ShardEvent, StatefulShards};
use quorate_core::fixtures::name;
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::time::{sleep, timeout};

use super::keeping::error_of;
use crate::{
    HANDOFF_TIMEOUT, TTL,
    common::{even, event, gained, local, serve},
    connect,
};

const SECOND: Duration = Duration::from_secs(1);

/// Serves one shard with an unsaved count of 1. Its save waits, and then writes the count and `padding` more bytes.
async fn counter(client: &Client, wait: Duration, padding: usize) -> StatefulShards<AtomicU32> {
    let set = client.shards("s", 1).with_state(
        async |_, _| Ok(AtomicU32::new(0)),
        move |shard, state| async move {
            let count = state.load(SeqCst).to_string() + &" ".repeat(padding);
            sleep(wait).await;
            Ok(shard.put("count", count).await.map(drop)?)
        },
    );
    let shards = set.serve_at("a").await.unwrap();
    shards.state(&local(&shards.router(), "k").await).store(1, SeqCst);
    shards
}

#[tokio::test(crate = "simulated")]
async fn a_stop_waits_for_a_slow_save_and_reports_it() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let shards = counter(&client, 45 * SECOND, 0).await;
    let meanwhile = async {
        sleep(2 * HANDOFF_TIMEOUT).await;
        error_of(&cluster, "s/0").await
    };
    let (stopped, error) = tokio::join!(timeout(47 * SECOND, shards.stop()), meanwhile);
    stopped.unwrap().unwrap();
    assert_eq!(error, "save has not returned within the handoff timeout");
    assert_eq!(client.value("count").await.unwrap().unwrap(), "1");
}

#[tokio::test(crate = "simulated")]
async fn a_stop_ends_with_a_loss_if_the_cluster_refuses_its_save() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    client.put_setting(&name("value_bytes_max"), "65536").await.unwrap();
    let shards = counter(&client, Duration::ZERO, 100_000).await;
    let error = timeout(2 * HANDOFF_TIMEOUT, shards.stop()).await.unwrap().unwrap_err();
    assert!(matches!(error, quorate::Error::StateLost { .. }), "{error}");
}

#[tokio::test(crate = "simulated")]
async fn a_stop_that_is_cut_off_ends_with_a_loss_once_another_copy_owns_the_shard() {
    // The second successor takes the first copy's name.
    for address in ["b", "a"] {
        let cluster = SimCluster::serving(1).await;
        let program = cluster.program();
        let shards = counter(&program.connect(), Duration::ZERO, 0).await;
        program.isolate();
        let takeover = async {
            let successor = connect(&cluster).shards("s", 1).serve_at(address).await.unwrap();
            sleep(4 * TTL).await;
            assert_eq!(successor.owned().len(), 1);
            program.heal();
            successor
        };
        let (stopped, _successor) = tokio::join!(timeout(12 * TTL, shards.stop()), takeover);
        stopped.unwrap().unwrap_err();
    }
}

#[tokio::test(crate = "simulated")]
async fn a_stop_that_began_in_an_outage_releases_what_is_saved_while_another_save_fails() {
    let mut cluster = SimCluster::serving(1).await;
    let is_repaired = Arc::new(AtomicBool::new(false));
    let set = |cluster: &SimCluster| {
        let is_repaired = is_repaired.clone();
        connect(cluster).shards("s", 2).with_state(
            async |_, _| Ok(()),
            move |shard, _| {
                let works = shard.number() == 0 || is_repaired.load(SeqCst);
                std::future::ready(works.then_some(()).ok_or("down".into()))
            },
        )
    };
    let old = set(&cluster).serve_at("old").await.unwrap();
    until("all are loaded", async || old.owned().len() == 2).await;
    cluster.crash(quorate_core::MemberId(1));
    let stop = tokio::spawn(async move { old.stop().await });
    sleep(3 * TTL).await;
    cluster.start_stopped().await.unwrap();
    cluster.wait_until_serving().await;

    let new = set(&cluster).serve_at("new").await.unwrap();
    until("the saved shard moves", async || new.owned().len() == 1).await;
    sleep(3 * TTL).await;
    assert!(!stop.is_finished());
    is_repaired.store(true, SeqCst);
    soon("the stop", stop).await.unwrap().unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_stop_saves_beside_a_slow_request_and_again_after_it() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let shards = counter(&client, Duration::ZERO, 0).await;
    let guard = local(&shards.router(), "k").await;
    let request = async {
        sleep(25 * SECOND).await;
        assert_eq!(client.value("count").await.unwrap().unwrap(), "1");
        assert!(guard.is_owned());
        shards.state(&guard).store(2, SeqCst);
        drop(guard);
    };
    tokio::join!(shards.stop(), request).0.unwrap();
    assert_eq!(client.value("count").await.unwrap().unwrap(), "2");
}

#[tokio::test(crate = "simulated")]
async fn a_stop_waits_for_a_host_that_holds_leaving_and_has_yet_to_read_another() {
    let cluster = SimCluster::serving(1).await;
    let mut shards = serve(&connect(&cluster), 2, 0).await;
    gained(&mut shards).await;
    gained(&mut shards).await;
    shards.stop();
    for _ in 0..2 {
        let ShardEvent::Leaving(shard) = event(&mut shards).await else { panic!("not leaving") };
        sleep(25 * SECOND).await;
        shard.put("saved", "").await.unwrap();
    }
    assert!(soon("the end", shards.next()).await.is_none());
}

#[tokio::test(crate = "simulated")]
async fn a_shard_stays_served_until_its_slow_request_has_ended_and_then_moves() {
    let cluster = SimCluster::serving(1).await;
    let old = serve(&connect(&cluster), 2, 0).await;
    even(std::slice::from_ref(&old), 2).await;
    let requests = [0, 1].map(|number| old.router().guard(number).unwrap());
    let new = serve(&connect(&cluster), 2, 1).await;

    let mut paused = [0, 0];
    for _ in 0..150 {
        sleep(SECOND).await;
        assert!(new.owned().is_empty());
        for (paused, request) in paused.iter_mut().zip(&requests) {
            *paused += u32::from(request.is_leaving());
        }
    }
    assert!(paused.iter().all(|seconds| *seconds <= 11) && paused != [0, 0], "{paused:?}");

    drop(requests);
    sleep(30 * SECOND).await;
    even(&[old, new], 2).await;
}

#[tokio::test(crate = "simulated")]
async fn a_copy_is_unready_while_it_is_cut_off_whether_or_not_it_has_shards() {
    let cluster = SimCluster::serving(1).await;
    let program = cluster.program();
    let owner = counter(&program.connect(), Duration::ZERO, 0).await;
    let set = program.connect().shards("s", 1).with_state(async |_, _| Ok(()), async |_, _| Ok(()));
    let spare = set.serve_at("b").await.unwrap();
    until("both are ready", async || owner.is_ready() && spare.is_ready()).await;

    program.isolate();
    for _ in 0..4 {
        sleep(TTL + SECOND).await;
        assert!(!owner.is_ready() && !spare.is_ready());
    }
    program.heal();
    until("both are ready again", async || owner.is_ready() && spare.is_ready()).await;
}
