//! Named sets, and sets that are created again.

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{
    operate,
    rig::{Scripted, Sidecar},
};
use crate::harness::{Cluster, NOWHERE};

/// No timeout can be what ends a wait, and pings are frequent.
const PATIENT: &str = "--ttl 90s --handoff-timeout 90s --pong-timeout 10s";
const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/tenants.mjs");

/// Waits for a map whose first entry satisfies the condition, and returns that entry.
fn entry_where(follower: &Scripted, holds: impl Fn(&Value) -> bool) -> Value {
    std::iter::repeat_with(|| follower.receives("map")["owners"][0].take()).find(holds).unwrap()
}

#[test]
#[ignore = "slow"]
fn a_named_partition_is_prepared_moved_and_saved_before_its_removal() {
    let cluster = Cluster::start();
    let a = Scripted::start(&cluster, &format!("s --named --name a --warm-up 10m {PATIENT}"));
    until_blocking("an empty set is served", || a.ping()["ready"] == true);
    operate(&cluster, "shards add s eu/größe");
    let first = a.receives("gained");
    let subject = json!({"partition": "s/eu/größe", "name": "eu/größe", "lineage": ["eu%2Fgröße"]});
    let mut expected = subject.clone();
    for field in ["type", "epoch", "token"] {
        expected[field] = first[field].clone();
    }
    assert_eq!(first, expected);

    // These two find out for themselves that the set is named.
    let follower = Scripted::start(&cluster, "s --follow");
    let b = Scripted::start(&cluster, &format!("s --name b --capacity shards=2 {PATIENT}"));
    until_blocking("the second worker is ready", || b.ping()["ready"] == true);
    operate(&cluster, "partition move s/eu/größe --to s.b");
    let prepare = b.receives("prepare");
    assert_eq!(prepare["lineage"], subject["lineage"]);
    b.reply("ready", prepare);
    a.reply("released", a.receives("leaving"));
    let second = b.receives("gained");
    assert_eq!(
        entry_where(&follower, |entry| entry["worker"] == "s.b"),
        json!({"partition": "s/eu/größe", "name": "eu/größe", "worker": "s.b", "address": NOWHERE, "token": second["token"]})
    );

    operate(&cluster, "shards remove s eu/größe");
    let leaving = b.receives("leaving");
    assert_eq!(leaving["token"], second["token"]);
    let mut save = leaving.clone();
    save["id"] = 1.into();
    save["success"] = json!([{"put": {"key": "k", "value": "saved"}}]);
    b.reply("transaction", save);
    let result = b.receives("result");
    assert_eq!(result["succeeded"], true, "{result}");
    b.reply("released", leaving);
    entry_where(&follower, |entry| entry["removed"] == true);
    until_blocking("the release", || cluster.json(&["partition", "list"]).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_worker_serves_a_new_set_that_is_alike_and_exits_for_another() {
    let cluster = Cluster::start();
    operate(&cluster, "shards create s 1");
    let follower = Scripted::start(&cluster, "s --follow");
    let mut a = Scripted::start(&cluster, &format!("s {PATIENT}"));
    let delete = |a: &Scripted| {
        operate(&cluster, "shards delete s --force");
        a.reply("released", a.receives("lost"));
        until_blocking("it is unready", || a.ping()["ready"] == false);
        until_blocking("the release", || cluster.json(&["partition", "list"]).is_empty());
    };
    assert_eq!(a.receives("gained")["shard"], 0);

    delete(&a);
    operate(&cluster, "shards create s 1");
    a.receives("gained");
    until_blocking("it is ready", || a.ping()["ready"] == true);

    delete(&a);
    operate(&cluster, "shards create s 3");
    a.sidecar.exits(1, "is now a set of 3 shards");
    while follower.receives("map")["shards"] != 3 {}
}

#[test]
#[ignore = "slow"]
fn the_example_keeps_the_state_of_a_tenant_that_returns() {
    if quorate_skip::missing_programs(&["node"]) {
        return;
    }
    let cluster = Cluster::start();
    operate(&cluster, "shards create s --named");
    operate(&cluster, "shards add s 42");
    let mut sidecar =
        Sidecar::start(&cluster, &format!("s {PATIENT}"), &format!("exec node '{EXAMPLE}' a"));
    until_blocking("the first load", || sidecar.log().contains("42: run 1"));

    operate(&cluster, "shards remove s 42");
    operate(&cluster, "shards add s 42");
    until_blocking("the second load", || sidecar.log().contains("42: run 2"));
    sidecar.signal(Signal::TERM);
    sidecar.exits(0, "");
}
