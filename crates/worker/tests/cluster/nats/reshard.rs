//! Exact counts from stream to stream, through resharding, a killed worker and a killed server.

use quorate_testkit::internal::until;
use serde_json::json;

use super::{Server, in_key_order};
use crate::rig::Rig;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn counts_are_exact_through_resharding_and_crashes() {
    let total: u64 = if std::env::var_os("QUORATE_LONG").is_some() { 1_000_000 } else { 10_000 };
    let Some(mut server) = Server::with_input("").await else { return };
    server.create("OUT", json!({ "duplicate_window": 3_600_000_000_000_u64 })).await;
    let mut rig = Rig::with_file(server.source("") + &server.sink("output")).await;
    for worker in ["w2", "w3", "w4"] {
        rig.worker(worker);
    }
    // Each event meets messages that are counted and not finished, and usually a backlog.
    let round = total / 5;
    for (step, shards) in (0..).zip([1, 4, 4, 4, 2]) {
        let fed = step * round;
        rig.set_down(true);
        server.feed("in.a", fed..fed + round).await;
        if step == 0 {
            rig.apply("", &["input", "count", "sink", "output"]).await;
        }
        rig.reaches("state/count/", fed + 1).await;
        match step {
            2 => rig.cluster.kill(&rig.hosts("input").await[0]).await,
            3 => {}
            _ => {
                rig.apply("", &["input", &format!("count shards = {shards}"), "sink", "output"])
                    .await
            }
        }
        rig.set_down(false);
        if step == 3 {
            server.holds("OUT", fed + 1).await;
            server.kill();
            server.start().await;
        }
        // In slices, so that only a standstill times out.
        for stored in (fed..=fed + round).step_by(2000) {
            server.holds("OUT", stored).await;
        }
        rig.reaches_offset(fed + round).await;
        let is_resharded = async || rig.hosts("count").await.len() == shards;
        until("each shard has a partition", is_resharded).await;
    }
    for key in 0..10 {
        assert_eq!(rig.sum(&format!("state/count/{key}")).await, total / 10, "key {key}");
    }
    assert_eq!(in_key_order(&server.read("OUT").await), Vec::from_iter(0..total));
    assert_eq!((rig.letters().await.len(), rig.alert("input_skipped/net/input").await), (0, None));
    rig.cluster.end().await;
}
