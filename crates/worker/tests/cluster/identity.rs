//! A redelivered message keeps its id, and a new one never gets an old id.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::entries;
use quorate_testkit::internal::until;

use crate::rig::Rig;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn state_counts_once_behind_timestamps_and_batches() {
    let mut rig = Rig::start().await;
    rig.set_down(true);
    rig.apply(
        "",
        &["log", "stamp1", "batch1", "batch2 parallelism = 2", "stamp2", "count", "sink"],
    )
    .await;
    for part in 0..5 {
        rig.feed(part * 10..part * 10 + 10);
        rig.reaches("state/", part * 10 + 10).await;
    }
    rig.cluster.kill("w1").await;
    rig.feed(50..60);
    rig.set_down(false);
    rig.worker("w2");
    rig.reaches("position/", 60).await;
    assert_eq!((rig.sum("state/").await, rig.distinct_ids()), (60, 60));
    until("settled batches are deleted", async || {
        let before = rig.sum("position/").await;
        rig.feed(0..1);
        rig.reaches("position/", before + 1).await;
        rig.cluster.client.count(entries("networks/net/batches/")).await.unwrap().value == 2
    })
    .await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_source_without_offsets_loses_nothing_at_a_stop_and_reuses_no_id_after_a_kill() {
    let mut rig = Rig::start().await;
    // Only the reserve for spilled messages lets them in.
    let full = std::num::NonZeroU64::new(1);
    rig.cluster.client.set_quota("networks/net/spilled/", full).await.unwrap();
    rig.set_down(true);
    rig.apply("", &["posts", "count", "sink"]).await;
    for (part, (from, to)) in (0..).zip([("w1", "w2"), ("w2", "w3"), ("w3", "w4")]) {
        rig.feed(part * 10..part * 10 + 10);
        rig.reaches("state/", part * 10 + 10).await;
        if part < 2 {
            rig.cluster.stop(from).await
        } else {
            rig.cluster.kill(from).await
        }
        rig.worker(to);
    }
    rig.set_down(false);
    rig.reaches("position/", 20).await;
    rig.feed(30..40);
    rig.reaches("position/", 30).await;
    let delivered: Vec<_> =
        rig.controls.delivered.lock().iter().map(|it| it.data.clone()).collect();
    assert_eq!(delivered, (0..20).chain(30..40).map(|it| it.to_string()).collect::<Vec<_>>());
    assert_eq!(rig.sum("state/").await, 40);
    assert_eq!(rig.cluster.client.count(entries("networks/net/spilled/")).await.unwrap().value, 0);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn ids_are_new_after_a_wipe() {
    let mut rig = Rig::start().await;
    rig.feed(0..10);
    rig.apply("", &["log", "sink"]).await;
    rig.reaches("position/", 10).await;
    rig.cluster.stop("w1").await;
    for (key, _) in rig.cluster.client.keys(entries("networks/net/")).all().await.unwrap().value {
        rig.cluster.client.delete(key).await.unwrap();
    }
    rig.worker("w2");
    rig.reaches("position/", 10).await;
    assert_eq!(rig.distinct_ids(), 20);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn keyless_messages_share_one_state() {
    let rig = Rig::start().await;
    rig.feed(0..500);
    rig.apply("", &["log", "count parallelism = 4"]).await;
    rig.reaches("position/", 500).await;
    assert_eq!(rig.sum("state/").await, 500);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn changed_keyed_targets_keep_order_and_counts() {
    let rig = Rig::start().await;
    rig.apply("", &["log", "key", "pass1|pass2", "count", "sink"]).await;
    for (part, targets) in (0..).zip(["pass1|pass2|pass3", "pass1|pass3", "pass4|pass5"]) {
        rig.set_down(true);
        rig.feed(part * 60..part * 60 + 30);
        rig.reaches("state/", part * 60 + 30).await;
        rig.submit(&["log", "key", targets, "count", "sink"]).await;
        rig.feed(part * 60 + 30..part * 60 + 60);
        rig.set_down(false);
        rig.deployed().await;
        rig.reaches("position/", part * 60 + 60).await;
    }
    assert_eq!(
        (rig.sum("state/").await, rig.distinct_ids(), rig.letters().await.len()),
        (180, 180, 0)
    );
    let (mut seen, mut newest) = (BTreeSet::new(), BTreeMap::new());
    for message in rig.controls.delivered.lock().iter().filter(|it| seen.insert(it.id)) {
        assert!(
            newest.insert(message.key.clone(), message.origin.number) < Some(message.origin.number)
        );
    }
    rig.cluster.end().await;
}
