//! Units, loads and peers of a set, and networks that take their resources from a pool.

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{operate, rig::Scripted};
use crate::harness::Cluster;

/// No timeout can be what ends a wait, and pings are frequent.
const PATIENT: &str = "--ttl 90s --pong-timeout 30s";

const TRAINING: &str = r#"
policy = { pool = "gpus" }
processes = [{ id = "train", component = "train", needs = { cpu = 1, gpu = 1 } }]
"#;

#[test]
#[ignore = "slow"]
fn a_program_gets_the_units_of_its_shard_and_reports_its_load_and_its_peer() {
    let cluster = Cluster::start();
    operate(&cluster, "pool create licences --capacity licence=[l1]");
    operate(&cluster, "shards create ingest --named --pool licences --needs licence=1");
    let started = json!({"type": "started", "address": "totals.example:1"});
    let totals = Scripted::start_with(&cluster, &format!("totals --shards 1 {PATIENT}"), started);
    let token = totals.receives("gained")["token"].take();
    operate(&cluster, "shards connect ingest totals");

    let flags = "--resources gpu=[g7],memory=1GiB --labels disk=ssd --map-of totals";
    let ingest = Scripted::start(&cluster, &format!("ingest {flags} {PATIENT}"));
    let mut map = ingest.receives("map");
    assert_eq!(map["set"], "totals");
    let mut peer = map["owners"][0].take();
    assert_eq!([&peer["address"], &peer["token"]], [&json!("totals.example:1"), &token]);

    operate(&cluster, "shards add ingest acme --needs gpu=1,memory=1GiB --requires disk=ssd");
    assert_eq!(ingest.receives("gained")["units"], json!({"gpu": ["g7"], "licence": ["l1"]}));
    ingest.reply("load", json!({"partition": "ingest/acme", "load": 4500}));

    let shows = |state: &str| {
        until_blocking("the map shows the report", || {
            cluster.json(&["connection", "list"]).pop().filter(|path| path["state"] == state)
        })
    };
    shows("unknown");
    peer["up"] = false.into();
    peer["error"] = "connection refused".into();
    ingest.reply("peer", peer.clone());
    assert!(shows("broken").to_string().contains("connection refused"));
    ingest.reply("peer", json!({"partition": peer["partition"], "token": token, "up": true}));
    shows("up");
    until_blocking("the load", || {
        let partitions = cluster.json(&["partition", "list"]);
        partitions.iter().any(|partition| partition["observed_load_ppm"] == 4_500_000_000_u64)
    });
}

#[test]
#[ignore = "slow"]
fn a_failing_save_does_not_postpone_a_revocation_and_the_other_shard_stays() {
    revoke_one_of_two_shards(|program, mut leaving| {
        leaving["error"] = "disk full".into();
        program.reply("failed", leaving);
    });
}

#[test]
#[ignore = "slow"]
fn an_endless_save_does_not_postpone_a_revocation_and_the_other_shard_stays() {
    revoke_one_of_two_shards(|_, _| {});
}

/// `save` handles each `leaving`, and never succeeds.
fn revoke_one_of_two_shards(save: impl Fn(&Scripted, Value)) {
    let cluster = Cluster::start();
    let tenants = ["--tenant=team", "--tenant=urgent guarantee=licence=1"];
    let create = ["pool", "create", "licences", "--capacity=licence=2", "--grace=2s"];
    cluster.run(&[&create[..], &tenants].concat()).text(0);
    operate(&cluster, "shards create s 2 --pool licences --tenant team --needs licence=1");
    let program = Scripted::start(&cluster, &format!("s {PATIENT}"));
    let gained = [program.receives("gained"), program.receives("gained")];

    operate(&cluster, "shards create u 1 --pool licences --tenant urgent --needs licence=1");
    let urgent = Scripted::start(&cluster, &format!("u {PATIENT}"));
    let mut event = program.receives("leaving");
    while event["type"] == "leaving" {
        assert!(event["deadline_ms"].is_u64(), "{event}");
        save(&program, event);
        event = program.next();
    }
    assert_eq!(event["type"], "lost", "{event}");
    let kept = gained.iter().find(|other| other["partition"] != event["partition"]).unwrap();
    program.reply("released", event);

    urgent.receives("gained");
    let partitions = cluster.json(&["partition", "list", "--network", "s"]);
    let assigned = partitions.iter().filter(|partition| partition["state"] == "assigned");
    let tokens: Vec<_> = assigned.map(|partition| &partition["token"]).collect();
    assert_eq!(tokens, [&kept["token"]]);
}

#[test]
#[ignore = "slow"]
fn a_partition_of_a_network_is_gained_only_with_its_grant() {
    let cluster = Cluster::start();
    operate(&cluster, "pool create gpus --capacity gpu=[g7]");
    operate(&cluster, "shards create first 1 --pool gpus --needs gpu=1");
    let first = Scripted::start(&cluster, &format!("first {PATIENT}"));
    first.receives("gained");

    let file = cluster.dir().join("n.toml");
    std::fs::write(&file, TRAINING).unwrap();
    cluster.json(&["network", "apply", file.to_str().unwrap()]);
    let worker = Scripted::start(&cluster, &format!("n --name w {PATIENT}"));
    until_blocking("the network waits for its pool", || {
        let holds = cluster.json(&["partition", "holds"]);
        holds.iter().any(|hold| hold["partition"] == "n/0" && hold["policy"] == "pool")
    });

    operate(&cluster, "shards delete first --force");
    let lost = first.receives("lost");
    let partitions = cluster.json(&["partition", "list", "--network", "n"]);
    assert_eq!(partitions[0]["token"], Value::Null);
    first.reply("released", lost);
    assert_eq!(worker.receives("gained")["units"], json!({"gpu": ["g7"]}));

    worker.reply("load", json!({"partition": "n/0", "load": 80}));
    assert_eq!(worker.receives("error")["message"], "`load` must be from 0 to 1");
}

#[test]
#[ignore = "slow"]
fn a_program_whose_unit_is_taken_is_not_ready_until_the_other_worker_has_gone() {
    let cluster = Cluster::start();
    let flags = "s --named --resources gpu=[7] --ttl 90s --pong-timeout 10s";
    let first = Scripted::start(&cluster, &format!("{flags} --name first"));
    until_blocking("the first is ready", || first.ping()["ready"] == true);

    let second = Scripted::start(&cluster, &format!("{flags} --name second"));
    second.ping();
    assert_eq!(second.ping()["ready"], false);

    first.sidecar.signal(Signal::TERM);
    until_blocking("the second is ready", || second.ping()["ready"] == true);
}
