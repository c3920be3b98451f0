//! The sink stores each message once, and the messages of a key in order.

use quorate_testkit::internal::until;
use serde_json::json;

use super::{Server, in_key_order};
use crate::rig::Rig;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_sink_waits_for_its_stream_and_survives_a_killed_server() {
    let Some(mut server) = Server::with_input("").await else { return };
    let rig = Rig::with_file(server.sink("output")).await;
    rig.feed(0..5000);
    rig.apply("", &["log", "key", "output"]).await;
    rig.alerts("process_stuck/net/output", "out.output: no stream is available").await;
    server.create("OUT", json!({})).await;
    server.holds("OUT", 1).await;
    server.kill();
    server.start().await;
    rig.reaches("position/log", 5000).await;
    assert_eq!(in_key_order(&server.read("OUT").await), Vec::from_iter(0..5000));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replay_is_deduplicated_and_a_broadcast_is_not() {
    let Some(server) = Server::with_input("").await else { return };
    server.create("OUT", json!({ "duplicate_window": 600_000_000_000_u64 })).await;
    let mut rig = Rig::with_file(server.source("") + &server.sink("a") + &server.sink("b")).await;
    server.feed("in.a", 0..100).await;
    rig.set_down(true);
    let processes = ["a", "b", "input", "sink"].map(|it| (it, it));
    rig.cluster.apply("net", &processes, &["a", "b", "sink"].map(|to| ("input", to))).await;
    server.holds("OUT", 200).await;
    rig.cluster.kill("w1").await;
    rig.worker("w2");
    server.feed("in.a", 100..101).await;
    server.holds("OUT", 202).await;
    rig.set_down(false);
    rig.reaches_offset(101).await;
    assert_eq!(server.state("OUT").await["messages"], 202);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_full_stream_causes_no_duplicates_and_no_overtaking() {
    let Some(server) = Server::with_input("").await else { return };
    // Retries outlast this window, and small messages still fit when a large one does not.
    let mut config =
        json!({ "discard": "new", "max_bytes": 20_000, "duplicate_window": 100_000_000 });
    server.create("OUT", config.clone()).await;
    let rig = Rig::with_file(server.sink("output")).await;
    let padded =
        |number: u64| format!("{}{number}", "0".repeat(if number == 30 { 19_000 } else { 0 }));
    rig.controls.input.lock().extend((0..100).map(padded));
    rig.apply("", &["log", "key", "output"]).await;
    rig.alerts("process_stuck/net/output", "maximum bytes exceeded").await;
    (config["name"], config["subjects"]) = ("OUT".into(), json!(["out.*"]));
    config["max_bytes"] = (-1).into();
    server.api("STREAM.UPDATE.OUT", config).await;
    rig.reaches("position/log", 100).await;
    assert_eq!(in_key_order(&server.read("OUT").await), Vec::from_iter(0..100));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn oversized_messages_fail_alone() {
    let Some(server) = Server::with_input("max_payload: 4096").await else { return };
    server.create("OUT", json!({ "max_msg_size": 1000 })).await;
    let rig = Rig::with_file(server.sink("output")).await;
    rig.controls.input.lock().extend([1, 2000, 2, 4090, 3].map(|bytes| "x".repeat(bytes)));
    rig.apply("", &["log", "key", "output"]).await;
    until("all are finished", async || rig.sum("position/log").await == 5).await;
    let stored = server.read("OUT").await;
    assert_eq!(Vec::from_iter(stored.iter().map(|it| it.1.len())), [1, 2, 3]);
    let letters = rig.letters().await;
    assert_eq!(letters.len(), 2);
    for (letter, why) in letters.iter().zip(["exceeds maximum", "max_payload is 4096"]) {
        assert!(letter.message.why.contains(why), "{letter:?}");
    }
    rig.cluster.end().await;
}
