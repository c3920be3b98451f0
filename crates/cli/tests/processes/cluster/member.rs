//! `member`: coordinators that come, go, are replaced and come back, as real processes.

use std::{
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
    process::Stdio,
};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, NOWHERE, Running, command, pid, run, signal};

#[test]
#[ignore = "slow"]
fn members_are_added_removed_and_rejoined() {
    let mut cluster = Cluster::start_with(&["--base-port", "0", "--processes"]);
    cluster.run(&["kv", "put", "greeting", "hello"]).text(0);
    refusals(&cluster);
    come_and_go(&cluster);
    come_back(&cluster);
    assert_eq!(cluster.run(&["kv", "get", "greeting"]).text(0), "hello\n");
    // Its children are to have ended before the test has.
    cluster.running.stop();
}

fn refusals(cluster: &Cluster) {
    cluster.run(&["member", "remove", "9"]).fails(3, &["NOT_FOUND", "no member 9"]);
    cluster.run(&["member", "promote", "9"]).fails(3, &["NOT_FOUND"]);
    let addresses = ["--peer", "127.0.0.1:2", "--client", "127.0.0.1:3"];
    cluster
        .run(&[&["member", "add", "1"], &addresses[..]].concat())
        .fails(1, &["ALREADY_EXISTS", "different addresses"]);
    cluster
        .run(&[&["member", "replace", "9"], &addresses[..]].concat())
        .fails(3, &["no coordinator 9"]);
    let config = cluster.dir().join("node3.toml");
    let rejoin = ["member", "rejoin", "--config", config.to_str().unwrap()];
    cluster.run(&rejoin).fails(1, &["coordinator 3 is running", "stop the coordinator first"]);
    assert_eq!(states(cluster), ["1 voter", "2 voter", "3 voter"], "nothing was changed");
}

fn states(cluster: &Cluster) -> Vec<String> {
    let rows = cluster.json(&["member", "list"]);
    let state = |row: &Value| format!("{} {}", row["member_id"], row["state"].as_str().unwrap());
    rows.iter().map(state).collect()
}

/// A coordinator that is not of the cluster yet.
struct Newcomer {
    config: PathBuf,
    peer: String,
    client: String,
    /// Its own for as long as it is there.
    _ports: [ReservedPort; 3],
}

impl Newcomer {
    fn new(cluster: &Cluster, id: u64) -> Self {
        let ports = [(); 3].map(|()| ReservedPort::new().unwrap());
        let [client, peer, metrics] = ports.each_ref().map(|port| port.address().to_string());
        let rows = cluster.json(&["member", "list"]);
        let join: Vec<_> = rows.iter().map(|row| row["peer_address"].to_string()).collect();
        let (config, data) = (cluster.dir().join(format!("node{id}.toml")), cluster.dir());
        let text = format!(
            "[node]\nid = {id}\ndata_dir = {:?}\n[listen]\nclient = {client:?}\npeer = {peer:?}\n\
             metrics = {metrics:?}\n[cluster]\nname = \"dev\"\njoin = [{}]\n",
            data.join(format!("node{id}")),
            join.join(", ")
        );
        fs::write(&config, text).unwrap();
        Self { config, peer, client, _ports: ports }
    }

    fn with<'a>(&'a self, args: &[&'a str]) -> Vec<&'a str> {
        [&["member"], args, &["--peer", &self.peer, "--client", &self.client]].concat()
    }
}

fn serve(config: &Path) -> Running {
    Running::start(command().args(["serve", "--config"]).arg(config))
}

fn come_and_go(cluster: &Cluster) {
    let newcomer = Newcomer::new(cluster, 4);
    for _ in 0..2 {
        let args = [&["--reason", "more room"], &newcomer.with(&["add"])[..]].concat();
        let added = cluster.json(&args).pop().unwrap();
        assert_eq!((&added["member_id"], &added["state"]), (&4.into(), &"joining".into()));
    }
    cluster.run(&["member", "promote", "4"]).fails(1, &["PRECONDITION_FAILED", "start it"]);
    let mut serving = serve(&newcomer.config);
    let promoted = cluster.run(&["member", "promote", "4", "--wait"]);
    assert_eq!(promoted.text(0), "coordinator 4 is a voter\n");
    assert_eq!(states(cluster), ["1 voter", "2 voter", "3 voter", "4 voter"]);

    let other = Newcomer::new(cluster, 5);
    let mut replacing = Running::start(
        command()
            .env("QUORATE_ENDPOINTS", &cluster.endpoints)
            .args(other.with(&["replace", "4"]))
            .args(["--timeout", "60s", "--reason", "it broke"])
            .stderr(Stdio::null()),
    );
    let replacement = serve(&other.config);
    assert_eq!(replacing.line().unwrap(), "coordinator 4 removed; coordinator 5 replaces it");
    assert!(replacing.ended().success());
    assert_eq!(serving.ended().code(), Some(1), "a removed member stops");
    run(NOWHERE, &["serve", "--config", newcomer.config.to_str().unwrap()], b"")
        .fails(1, &["member 4 was removed", "quorate member rejoin"]);
    for _ in 0..2 {
        let why = ["--label", "ops", "--reason", "moved", "member", "remove", "5"];
        cluster.run(&why).text(0);
    }
    who_and_why(cluster);
    drop(replacement);
    cluster
        .run(&newcomer.with(&["add", "4"]))
        .fails(1, &["ALREADY_EXISTS", "cannot be used again"]);
    assert_eq!(states(cluster), ["1 voter", "2 voter", "3 voter"]);
}

/// Of every change of a member: added, removed, replaced. Commands here have no label of their own.
fn who_and_why(cluster: &Cluster) {
    let all = cluster.json(&["history"]);
    let of_members = all.iter().filter(|event| event["changes"][0]["kind"] == "member");
    let told: Vec<_> = of_members
        .map(|event| {
            let change = &event["changes"][0];
            format!("{} by {}: {}", change["key"], event["label"], event["reason"])
        })
        .collect();
    let expected = [
        r#""4" by null: "more room""#,
        r#""5" by null: "it broke""#,
        r#""4" by null: "it broke""#,
        r#""5" by "ops": "moved""#,
    ];
    assert_eq!(told, expected);
}

/// Member 3 loses the end of its log, and later all of its data.
fn come_back(cluster: &Cluster) {
    let config = cluster.dir().join("node3.toml");
    let data = cluster.dir().join("node3");
    // Asked to stop it settles its journal, which would bring back what its log has lost.
    signal(pid(cluster.member(3)), Signal::TERM);
    let lock = data.join("lock");
    until_blocking("it lets go of its data", || {
        let file = OpenOptions::new().write(true).open(&lock).unwrap();
        let taken = rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive);
        taken.ok()
    });
    let names =
        fs::read_dir(&data).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    let log = names.filter(|name| name.starts_with("log")).max().unwrap() + "/db";
    let file = OpenOptions::new().write(true).open(data.join(&log)).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    run(NOWHERE, &["serve", "--config", config.to_str().unwrap()], b"")
        .fails(1, &["data directory is corrupt", "quorate member rejoin"]);

    let mut serving = rejoin(cluster, &config, "coordinator 3 is back as coordinator 6, a voter");
    assert!(data.join("removed-1").join(log).exists(), "its data was set aside");
    assert_eq!(states(cluster), ["1 voter", "2 voter", "6 voter"]);
    assert!(serving.stop().success());

    fs::remove_dir_all(&data).unwrap();
    run(NOWHERE, &["serve", "--config", config.to_str().unwrap()], b"")
        .fails(1, &["member 3 was removed", "quorate member rejoin"]);
    let _serving = rejoin(cluster, &config, "coordinator 3 is back as coordinator 7, a voter");
    assert_eq!(states(cluster), ["1 voter", "2 voter", "7 voter"]);
}

/// Runs the command, and the member as soon as it may start; gives the member.
fn rejoin(cluster: &Cluster, config: &Path, says: &str) -> Running {
    let mut rejoining = Running::start(
        command()
            .env("QUORATE_ENDPOINTS", &cluster.endpoints)
            .args(["member", "rejoin", "--timeout", "60s", "--config"])
            .arg(config),
    );
    let note = cluster.dir().join("node3/member.toml");
    until_blocking("the note is there", || note.exists());
    let serving = serve(config);
    assert_eq!(rejoining.line().unwrap(), says);
    assert!(rejoining.ended().success());
    serving
}
