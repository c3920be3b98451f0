//! A network at its quota waits, reports why, and loses nothing.

use std::{num::NonZeroU64, sync::atomic::Ordering};

use crate::rig::{Rig, until};

#[tokio::test(flavor = "multi_thread")]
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
