//! `dev`: data that survives, processes that can be killed, and a clean end.

use std::{net::TcpListener, path::Path};

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, NOWHERE, Running, command, pid, run, runs, signal};

#[test]
#[ignore = "slow"]
fn a_temporary_cluster_leaves_nothing_behind() {
    let mut cluster = Cluster::start();
    let dir = cluster.dir().to_owned();
    assert!(dir.join("node1").exists());
    assert!(cluster.running.stop().success());
    assert!(!dir.exists());
    run(&cluster.endpoints, &["--timeout", "1s", "status"], b"").fails(4, &["tried "]);
}

#[test]
fn data_survives_with_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let _ports = Cluster::lay_out(dir.path(), &[]);
    let mut first = Cluster::start_with(&["--dir", path]);
    first.run(&["kv", "put", "a", "kept"]).text(0);
    in_use(path);
    assert!(first.running.stop().success());

    for member in first.members() {
        let file = member["config"].as_str().unwrap();
        let text = std::fs::read_to_string(file)
            .unwrap()
            .replace("[listen]", "[listen]\nhttp_names = ['shop.test']");
        std::fs::write(file, text).unwrap();
    }
    let second = Cluster::start_with(&["--dir", path]);
    let http = second.member(1)["metrics"]
        .as_str()
        .unwrap()
        .trim_start_matches("http://")
        .trim_end_matches("/metrics");
    let mut stream = std::net::TcpStream::connect(http).unwrap();
    std::io::Write::write_all(&mut stream, b"GET /v1 HTTP/1.0\r\nHost: shop.test\r\n\r\n").unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    assert!(response.starts_with("HTTP/1.0 200"), "the files' keys apply: {response}");
    assert_eq!(second.endpoints, first.endpoints);
    assert_eq!(second.run(&["kv", "get", "a"]).text(0), "kept\n");
}

/// A second cluster in the same directory is refused.
fn in_use(dir: &str) {
    run(NOWHERE, &["dev", "--dir", dir], b"").fails(1, &["is already in use", "--base-port"]);
}

#[test]
#[ignore = "slow"]
fn a_port_in_use_is_a_clear_error() {
    // A base such that one of the nine ports is taken by us.
    let (_taken, base) = loop {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        if (2_000..60_000).contains(&port) {
            break (taken, (port - 2).to_string());
        }
    };
    run(NOWHERE, &["dev", "--base-port", &base], b"").fails(1, &["is already in use"]);
}

#[test]
fn the_leader_is_killed_and_it_goes_on() {
    let mut cluster = Cluster::start_with(&["--base-port", "0", "--processes"]);
    let pids: Vec<u32> = cluster.members().iter().map(pid).collect();
    assert!(pids.iter().all(|pid| runs(*pid)));
    cluster.run(&["kv", "put", "a", "before"]).text(0);

    let leader = leader(&cluster);
    let killed = cluster.member(leader.as_u64().unwrap()).clone();
    signal(pid(&killed), Signal::KILL);
    let next = cluster.running.json_where(|line| line["event"] == "leader");
    assert_ne!(next["member_id"], leader);
    assert_eq!(cluster.run(&["kv", "get", "a"]).text(0), "before\n");
    cluster.run(&["kv", "put", "a", "after"]).text(0);

    let mut again = back(&cluster, Path::new(killed["config"].as_str().unwrap()));
    assert!(cluster.running.stop().success());
    assert!(!pids.iter().any(|pid| runs(*pid)), "children end with it");
    assert!(again.ended().success(), "so does the restarted member");
    assert!(!cluster.dir().exists());
}

/// The killed member is started again by hand, as `dev` says, and catches up.
fn back(cluster: &Cluster, config: &Path) -> Running {
    let again = Running::start(command().arg("serve").arg("--config").arg(config));
    cluster.running.json_where(|line| line["event"] == "back");
    until_blocking("all have the same state", || {
        let rows = cluster.json(&["status"]);
        let has_both_puts = rows[0]["revision"].as_u64() >= Some(3);
        has_both_puts && rows.iter().all(|row| row["revision"] == rows[0]["revision"])
    });
    again
}

#[test]
fn the_demo_shows_who_lost_a_partition_and_who_has_it_now() {
    let mut cluster = Cluster::start_with(&["--base-port", "0", "--workers", "2"]);
    let next = |event: &str| {
        cluster
            .running
            .json_where(|line| line["event"] == event && line["partition"] == "shops/games")
    };
    let first = next("partition_granted");
    let mut workers = cluster.ready["workers"].as_array().unwrap().iter();
    let owner =
        workers.find(|it| first["worker"] == format!("shops.{}", it["name"].as_str().unwrap()));
    signal(pid(owner.unwrap()), Signal::KILL);

    let lost = next("partition_lost");
    assert_eq!((&lost["worker"], &lost["epoch"]), (&first["worker"], &first["epoch"]));
    assert_ne!(next("partition_granted")["epoch"], first["epoch"]);

    let games = |more_than: u64| {
        let count = |line: &Value| line["shops"]["games"].as_u64().unwrap_or(0);
        count(&cluster.running.json_where(|line| count(line) > more_than))
    };
    games(games(0));
    let allocations = cluster.json(&["allocation", "list"]);
    assert_eq!(allocations.iter().filter(|it| it["state"] == "granted").count(), 3);
    assert!(cluster.running.stop().success());
}

#[test]
#[ignore = "slow"]
fn children_do_not_outlive_a_killed_parent() {
    let mut cluster = Cluster::start_with(&["--base-port", "0", "--processes"]);
    let pids: Vec<u32> = cluster.members().iter().map(pid).collect();
    let dir = cluster.dir().to_owned();
    signal(pid(cluster.member(1)), Signal::KILL);
    cluster.running.json_where(|line| line["event"] == "lost" && line["member_id"] == 1);
    until_blocking("the member is gone", || !runs(pid(cluster.member(1))));
    let mut again =
        Running::start(command().args(["serve", "--config"]).arg(dir.join("node1.toml")));
    cluster.running.json_where(|line| line["event"] == "back" && line["member_id"] == 1);

    signal(cluster.running.child.id(), Signal::KILL);
    assert!(again.ended().success(), "a member that was restarted by hand ends too");
    assert!(!cluster.running.ended().success());
    until_blocking("the children end", || !pids.iter().any(|pid| runs(*pid)));
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
#[ignore = "slow"]
fn it_outlives_a_rolling_restart_and_ends_with_the_last_member() {
    let mut cluster = Cluster::start_with(&["--base-port", "0", "--processes"]);
    let restarted = [1, 2, 3].map(|id| {
        let member = cluster.member(id);
        signal(pid(member), Signal::KILL);
        cluster.running.json_where(|line| line["event"] == "lost" && line["member_id"] == id);
        until_blocking("the member is gone", || !runs(pid(member)));

        let config = member["config"].as_str().unwrap();
        let again = Running::start(command().args(["serve", "--config", config]));
        cluster.running.json_where(|line| line["event"] == "back" && line["member_id"] == id);
        again
    });
    cluster.run(&["status", "--wait", "60s"]).text(0);

    for member in &restarted {
        signal(member.child.id(), Signal::KILL);
    }
    assert_eq!(cluster.running.ended().code(), Some(1));
    assert!(!cluster.dir().exists());
}

fn leader(cluster: &Cluster) -> Value {
    let rows = cluster.json(&["status"]);
    rows.into_iter().find(|row| row["role"] == "leader").unwrap()["member_id"].clone()
}
