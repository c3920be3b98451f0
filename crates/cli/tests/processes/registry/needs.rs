//! Needs, connections and loads of shard sets, and the commands that operate their workers. The workers use heartbeats.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
};

use quorate_testkit::internal::until_blocking;
use serde_json::{Value, json};

use super::shards::{http_address, post_to};
use crate::harness::{Cluster, Ran};

/// A worker of the set `in` that releases at once. Worker `wN` has GPU N. It reports the load 900 for `in/hot`, and 50 for other shards.
struct Worker {
    stops: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    fn start(cluster: &Cluster, name: &str, host: &str) -> Self {
        let mut request = json!({
            "set": "in", "name": name, "labels": {"host": host}, "resources": {"gpu": [&name[1..]]},
        });
        let address = http_address(cluster).to_owned();
        let stops = Arc::new(AtomicBool::new(false));
        let stopped = stops.clone();
        let thread = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let response = post_to(&address, "partition/heartbeat", &request);
                // After an error, the same request is sent again.
                let Some(shards) = response["shards"].as_array() else { continue };
                let leaving = shards.iter().filter(|shard| shard["release"] == true);
                request["reports"] = leaving.map(released).collect();
                request["loads"] = shards.iter().map(load).collect();
                request["cursor"] = response["cursor"].clone();
            }
        });
        Self { stops, thread: Some(thread) }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stops.store(true, Ordering::Relaxed);
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(thread::panicking() || matches!(ended, Some(Ok(()))), "the worker has failed");
    }
}

fn released(shard: &Value) -> Value {
    json!({
        "partition": shard["partition"], "token": shard["token"],
        "release_id": shard["release_id"], "type": "released",
    })
}

fn load(shard: &Value) -> Value {
    let load = if shard["partition"] == "in/hot" { 900 } else { 50 };
    json!({"partition": shard["partition"], "load": load})
}

fn run(cluster: &Cluster, line: &str) -> Ran {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

/// Returns the shard with this name, as `shards show` has it.
fn shard(cluster: &Cluster, name: &str) -> Value {
    let shown = cluster.json(&["shards", "show", "in"]).remove(0);
    let mut routes = shown["routes"].as_array().unwrap().iter();
    routes.find(|route| route["partition"] == format!("in/{name}")).unwrap().clone()
}

#[test]
fn needs_and_connections_are_declared_changed_and_shown() {
    let cluster = Cluster::start();
    let text = |line| run(&cluster, line).text(0).to_owned();
    text("pool create licences --capacity licence=[l1]");
    text("shards create in --named --pool licences --needs licence=1");
    text("shards create totals 2");
    run(&cluster, "shards create in --named --needs licence=2").fails(1, &["quorate shards set"]);
    run(&cluster, "shards add in a --needs gpu").fails(2, &["RESOURCE=AMOUNT"]);
    run(&cluster, "shards add in a --needs gpu=1 --needs gpu=2").fails(2, &["gpu is given twice"]);
    run(&cluster, "shards update in").fails(2, &["an option is required"]);

    text("shards add in a");
    let changed = text("shards add in a --needs gpu=1 --requires host=m7");
    assert!(changed.starts_with("~ in/a\n"), "{changed}");
    let _worker = Worker::start(&cluster, "w1", "m7");
    until_blocking("the shard is granted", || !shard(&cluster, "a")["owner"].is_null());
    assert_eq!(shard(&cluster, "a")["units"], json!({"gpu": ["1"], "licence": ["l1"]}));
    assert_eq!(cluster.json(&["worker", "list"])[0]["units"], json!({"gpu": ["1"]}));
    text("shards add in b");
    until_blocking("the wait is explained", || {
        shard(&cluster, "b")["hold"].as_str().is_some_and(|hold| hold.contains("pool licences"))
    });

    let alerts = cluster.json(&["health"]);
    let wait = alerts.iter().find(|alert| alert["subject"] == "in/b").expect("it is not healthy");
    assert!(wait["message"].as_str().unwrap().contains("pool licences"), "{wait}");

    assert_eq!(text("shards connect in totals"), "in now sends to totals\n");
    assert_eq!(text("shards connect in totals"), "in already sends to totals\n");
    text("shards connect in/a totals/1");
    run(&cluster, "shards connect in absent").fails(3, &["absent"]);
    let shown = text("shards get in --wide");
    for part in [
        "pool=licences needs licence=1\nsends to: totals\n",
        "gpu=[1],licence=[l1]",
        "needs gpu=1 requires host=m7; sends to totals/1",
    ] {
        assert!(shown.contains(part), "{part:?} in {shown}");
    }
    assert_eq!(cluster.json(&["shards", "disconnect", "in", "totals"])[0]["changed"], true);
    assert_eq!(cluster.json(&["shards", "disconnect", "in", "totals"])[0]["changed"], false);

    let changed = text("shards update in --needs licence=0 --no-pool");
    assert_eq!(changed, "options of shard set in: named\n");
    until_blocking("the other shard is granted", || !shard(&cluster, "b")["owner"].is_null());
}

#[test]
#[ignore = "slow"]
fn a_noisy_shard_gets_its_own_worker_and_a_machine_is_drained_by_label() {
    let cluster = Cluster::start();
    let text = |line| run(&cluster, line).text(0).to_owned();
    let counts = || -> Vec<Value> {
        cluster.json(&["worker", "list"]).iter().map(|row| row["partitions"].clone()).collect()
    };
    text("settings set load_report_interval_ms 100");
    text("shards create in --named");
    let hosts = [("w1", "m7"), ("w2", "m7"), ("w3", "m8")];
    let _workers = hosts.map(|(name, host)| Worker::start(&cluster, name, host));
    until_blocking("all are registered", || counts().len() == 3);
    text("shards add in hot a b");

    run(&cluster, "partition pin in/a in/b --alone").fails(2, &["one partition"]);
    until_blocking("the loads are stored", || {
        ["hot", "a", "b"].iter().all(|name| !shard(&cluster, name)["load"].is_null())
    });
    assert!(text("partition list").contains(" 900 "));
    let owner = shard(&cluster, "hot")["owner"]["worker"].take();
    let listed = cluster.json(&["worker", "list"]);
    let load = &listed.iter().find(|row| row["name"] == owner).unwrap()["load_ppm"];
    assert_eq!(
        load.as_u64().map(|ppm| (ppm + 500) / 1_000),
        Some(2_700),
        "900 of a third of 1,000"
    );
    assert_eq!(&cluster.json(&["partition", "explain", "in/hot"])[0]["load_ppm"], load);

    run(&cluster, "worker drain --label host=m9").fails(3, &["host=m9"]);
    run(&cluster, "worker drain --label m7").fails(2, &["NAME=VALUE"]);
    let drained = cluster.json(&["worker", "drain", "--label", "host=m7"]);
    assert_eq!(drained[0]["workers"], json!(["in.w1", "in.w2"]));
    until_blocking("the machine is empty", || counts() == [0, 0, 3]);

    assert_eq!(
        cluster.json(&["worker", "undrain", "in.w3", "--label", "deploy"])[0]["name"],
        "in.w3"
    );
    assert!(text("worker undrain --label host=m7").starts_with("workers in.w1, in.w2 back in"));
    text("partition pin in/hot --to in.w3 --alone");
    until_blocking("the noisy shard is alone", || counts()[2] == 1);
    assert_eq!(shard(&cluster, "hot")["owner"]["worker"], "in.w3");
}
