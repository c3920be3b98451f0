//! Standbys and resizes in the sidecar's protocol.

use quorate_testkit::internal::until_blocking;
use serde_json::json;

use super::{Cluster, NOWHERE, Scripted, Sidecar, copy, operate, partition};

#[test]
#[ignore = "slow"]
fn a_standby_is_prepared_starts_again_and_swaps_roles() {
    let cluster = Cluster::start();
    let a = copy(&cluster, "a", "--standbys 1");
    let mut gained = a.receives("gained");
    let b = copy(&cluster, "b", "");
    let is_ready = || partition(&cluster)["standbys"] == json!([{"worker": "s.b", "ready": true}]);
    let gate = || cluster.run(&["worker", "what-if-lost", "s.a", "--check"]);
    let first = b.receives("prepare");
    assert_eq!((&first["owner"], &first["shard"]), (&json!(NOWHERE), &json!(0)));
    assert!(gate().text(1).contains("s/0: no ready copy would be left"));
    b.reply("ready", first.clone());
    until_blocking("the standby is ready", is_ready);
    gate().text(0);

    gained["worker"] = "s.b".into();
    a.reply("unready", gained);
    assert_eq!(b.receives("cancelled")["standby"], first["standby"]);
    let second = b.receives("prepare");
    b.reply("ready", first);
    operate(&cluster, "partition move s/0");
    assert_eq!(cluster.json(&["partition", "holds"])[0]["policy"], "standby");
    assert!(!is_ready());
    b.reply("ready", second);
    a.reply("released", a.receives("leaving"));
    b.receives("gained");
    assert!(a.receives("prepare")["standby"].is_string());
}

#[test]
#[ignore = "slow"]
fn a_shard_splits_after_its_release_and_a_gateway_follows() {
    let cluster = Cluster::start();
    let (a, gateway) =
        (copy(&cluster, "a", "--resizable"), Scripted::start(&cluster, "s --shards 1 --follow"));
    assert_eq!(a.receives("gained")["lineage"], json!(["0"]));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            crate::harness::run(&cluster.endpoints, &["network", "resize", "s", "2"], b"").text(0);
        });
        let leaving = a.receives("leaving");
        assert_eq!(leaving["shards"], 1);
        a.reply("released", leaving);
    });
    let children =
        [0, 1].map(|_| a.receives("gained")).map(|it| json!([it["shards"], it["lineage"]]));
    assert_eq!(children, [json!([2, ["0-of-2", "0"]]), json!([2, ["1-of-2", "0"]])]);
    while gateway.receives("map")["shards"] != 2 {}
    Sidecar::start(&cluster, "s --shards 2", "").exits(1, "see --resizable");
}
