//! `watch`: starts, filters, ends.

use serde_json::{Value, json};

use crate::harness::{Cluster, NETWORK, Running, command};

#[test]
fn changes_are_followed() {
    let cluster = Cluster::start();
    for (key, value) in [("a/1", "one"), ("b/1", "two"), ("a/1", "uno"), ("a/2", "three")] {
        cluster.run(&["kv", "put", key, value]).text(0);
    }
    cluster.run(&["kv", "delete", "a/1"]).text(0);
    history(&cluster);
    resumed(&cluster);
    snapshot(&cluster);
    refused(&cluster);
    from_now_on(&cluster);
}

fn history(cluster: &Cluster) {
    assert_eq!(
        cluster.run(&["watch", "--from", "2", "--count", "5", "--previous"]).text(0),
        "       2  + entry      a/1  one\n       \
         3  + entry      b/1  two\n       \
         4  ~ entry      a/1  uno  (was one)\n       \
         5  + entry      a/2  three\n       \
         6  - entry      a/1  (was uno)\n"
    );
    let all =
        cluster.json(&["watch", "--from", "4", "--prefix", "a/", "--count", "3", "--previous"]);
    let changes: Vec<_> = all.iter().filter(|line| line["type"] == "changes").collect();
    let revisions: Vec<_> = changes.iter().map(|line| &line["revision"]).collect();
    assert_eq!(revisions, [4, 5, 6]);
    assert_eq!(
        changes[0]["changes"],
        json!([{"kind": "entry", "key": "a/1", "op": "put", "created": false, "value": "uno",
                "previous": "one", "version": 2, "modified": 4}])
    );
    assert_eq!(
        changes[2]["changes"],
        json!([{"kind": "entry", "key": "a/1", "op": "delete", "created": false, "value": null,
                "previous": "uno"}])
    );
}

fn resumed(cluster: &Cluster) {
    let first = cluster.run(&["watch", "--from", "2", "--prefix", "a/", "--count", "1"]);
    let token = first.stderr.split_whitespace().last().unwrap();
    let next = cluster.run(&["watch", "--resume", token, "--prefix", "a/", "--count", "1"]);
    assert_eq!(next.text(0), "       4  ~ entry      a/1  uno\n");

    let foreign = cluster.run(&["watch", "--resume", "1-0-2"]);
    foreign.fails(1, &["WRONG_CLUSTER"]);
    assert!(!foreign.stderr.contains("--resume"), "{foreign:?}");
    cluster.run(&["watch", "--resume", "2"]).fails(2, &["expected the resume token"]);
}

fn snapshot(cluster: &Cluster) {
    let watch = Running::start(command().args([
        "--endpoints",
        &cluster.endpoints,
        "--output",
        "json",
        "watch",
        "--snapshot",
        "--kind",
        "entry",
    ]));
    let is = |name: &'static str| move |line: &Value| line["type"] == name;
    let records = watch.json_where(is("snapshot"));
    assert_eq!(records["revision"], 6);
    let keys: Vec<_> =
        records["changes"].as_array().unwrap().iter().map(|record| &record["key"]).collect();
    assert_eq!(keys, ["a/2", "b/1"]);
    assert_eq!(watch.json_where(is("snapshot_end"))["revision"], 6);
    assert_eq!(watch.json_where(is("progress"))["revision"], 6);
    cluster.run(&["kv", "put", "c", "new"]).text(0);
    assert_eq!(watch.json_where(is("changes"))["revision"], 7);
}

fn refused(cluster: &Cluster) {
    cluster
        .run(&["watch", "--from", "100"])
        .fails(1, &["FUTURE_REVISION", "revision 100 does not exist yet"]);
    cluster
        .run(&["watch", "--kind", "entry", "--worker", "w1"])
        .fails(2, &["no record can match all conditions"]);
}

fn from_now_on(cluster: &Cluster) {
    let watch = Running::start(command().args([
        "--endpoints",
        &cluster.endpoints,
        "--output",
        "json",
        "watch",
        "--count",
        "1",
        "--prefix",
        "now/",
    ]));
    // Progress says that the stream has begun.
    watch.json_where(|line| line["type"] == "progress");
    cluster.run(&["kv", "put", "elsewhere", "x"]).text(0);
    cluster.run(&["kv", "put", "now/1", "x"]).text(0);
    let change = watch.json_where(|line| line["type"] == "changes");
    assert_eq!(change["changes"][0]["key"], "now/1");
    assert_eq!(watch.line(), None, "it ends after one revision");
}

#[test]
#[ignore = "slow"]
fn a_workers_stream_has_its_connections_on_request() {
    let cluster = Cluster::start();
    let start = |args: &str| {
        let global = ["--endpoints", &cluster.endpoints, "--output", "json"];
        Running::start(command().args(global).args(args.split(' ')))
    };
    let keys = |line: Value| -> Value {
        line["changes"].as_array().unwrap().iter().map(|it| it["key"].clone()).collect()
    };
    let file = cluster.dir().join("net.toml");
    std::fs::write(&file, format!("[policy]\npartitions = 2\n{NETWORK}")).unwrap();
    cluster.json(&["network", "apply", file.to_str().unwrap()]);
    let live = start("watch --snapshot --worker w1 --kind partition,connection");
    live.json_where(|line| line["type"] == "snapshot_end");

    let _worker = start("worker register --name w1");
    let grant = live.json_where(|line| line["type"] == "changes");
    assert_eq!(keys(grant), json!(["net/0", "net/1", "net/1->net/0"]));
    for (kinds, expected) in [
        (" --kind partition,connection", json!(["net/0", "net/1", "net/1->net/0"])),
        ("", json!(["w1", "net/0", "net/1", "w1/w1"])),
    ] {
        let late = start(&format!("watch --snapshot --worker w1{kinds}"));
        assert_eq!(keys(late.json_where(|line| line["type"] == "snapshot")), expected);
    }
}
