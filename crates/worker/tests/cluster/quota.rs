//! A network at its quota waits, reports why, and loses nothing.

use std::{num::NonZeroU64, sync::atomic::Ordering};

use quorate_client::internal::deployment_status;
use quorate_testkit::internal::until;

use crate::{name, rig::Rig};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn state_waits_for_the_quota_and_counts_each_message_once() {
    let rig = Rig::start().await;
    let set_quota = async |bytes| {
        rig.cluster.client.set_quota("networks/net/", NonZeroU64::new(bytes)).await.unwrap();
    };
    rig.controls.refuses.store(true, Ordering::SeqCst);
    rig.apply("", &["log", "key", "count", "sink"]).await;
    rig.feed(0..5);
    rig.reaches("position/", 5).await;
    set_quota(1).await;
    rig.feed(5..15);
    rig.alerts("process_stuck/net/count", "quota of prefix networks/net/ exceeded").await;
    rig.alerts("prefix_quota/networks/net/", "95%").await;
    set_quota(0).await;
    rig.reaches("position/", 15).await;
    assert_eq!((rig.sum("state/").await, rig.letters().await.len()), (15, 15));
    until("the alert clears", async || rig.alert("process_stuck/net/count").await.is_none()).await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_step_is_inserted_into_a_network_at_its_quota() {
    let rig = Rig::start().await;
    rig.feed(0..5);
    rig.apply("", &["log", "count", "sink"]).await;
    rig.reaches("position/", 5).await;
    rig.cluster.client.set_quota("networks/net/", NonZeroU64::new(1)).await.unwrap();
    rig.apply("", &["log", "pass", "count", "sink"]).await;
    rig.cluster.client.set_quota("networks/net/", None).await.unwrap();
    rig.feed(5..15);
    rig.reaches("position/", 15).await;
    assert_eq!((rig.sum("state/").await, rig.letters().await.len()), (15, 0));
    rig.cluster.end().await;
}

/// The sessions need ten times the quota, and the counter downstream needs space for the firings.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn timers_free_the_quota_that_their_process_waits_for() {
    let rig = Rig::start().await;
    rig.cluster.client.set_quota("networks/net/", NonZeroU64::new(64 << 10)).await.unwrap();
    rig.feed(0..800);
    rig.apply("", &["log", "own", "session", "key", "count", "sink"]).await;
    rig.reaches("state/count/", 800).await;
    let sessions =
        || rig.cluster.client.count(quorate_client::entries("networks/net/state/session/"));
    until("no session is left", async || sessions().await.unwrap().value == 0).await;
    assert_eq!((rig.sum("state/count/").await, rig.letters().await.len()), (800, 0));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_drain_lets_timers_free_the_quota() {
    let rig = Rig::start().await;
    rig.feed(0..800);
    rig.cluster.client.set_quota("networks/net/", NonZeroU64::new(64 << 10)).await.unwrap();
    rig.apply("", &["log", "own", "session", "key", "count", "sink"]).await;
    until("a session has ended", async || rig.sum("state/count/").await > 0).await;
    rig.cluster.client.put("networks/net/suspend/pause", "").await.unwrap();
    let status = async || deployment_status(&rig.cluster.client, &name("net")).await.unwrap();
    until("it is drained", async || status().await.unwrap().waits_for.is_empty()).await;
    rig.cluster.client.delete("networks/net/suspend/pause").await.unwrap();
    rig.reaches("state/count/", 800).await;
    assert_eq!((rig.sum("state/count/").await, rig.letters().await.len()), (800, 0));
    rig.cluster.end().await;
}
