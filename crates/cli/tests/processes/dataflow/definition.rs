//! `network apply` is atomic: whether it is rejected or killed, workers never see half a definition.

use std::{
    fs,
    io::{self, Read as _},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

use quorate_testkit::internal::{DEADLINE, until_blocking};
use serde_json::Value;

use crate::harness::{Cluster, Running, command};

const ENTRY: &str = "networks/net/options";

/// Writes a network file whose spec and options both depend on `version`.
fn file(cluster: &Cluster, version: &str, policy: &str) -> String {
    let config = version.repeat(300);
    let text = format!(
        "[policy]\ndead_letter_overflow = 'block'\n{policy}\n\
         [[processes]]\nid = 'a'\ncomponent = '{version}'\nconfig = '{config}'\ntimeout_ms = '2s'\n"
    );
    let path = cluster.dir().join("net.toml");
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// A cluster at its newest feature level, with version 1 of the network.
fn start() -> Cluster {
    let cluster = Cluster::start();
    until_blocking("the feature level is raised", || {
        let members = cluster.json(&["status"]);
        members.iter().all(|row| row["level"] == row["level_known"])
    });
    cluster.json(&["network", "apply", &file(&cluster, "v1", "")]);
    cluster
}

/// The records that workers watch. They include version counters, so a rolled-back write shows too.
fn records(cluster: &Cluster) -> [Value; 2] {
    [["network", "get", "net"], ["kv", "get", ENTRY]].map(|args| cluster.json(&args).remove(0))
}

#[test]
#[ignore = "slow"]
fn a_rejected_apply_changes_nothing_that_workers_see() {
    let cluster = start();
    let before = records(&cluster);
    // The planner rejects the first, the state machine the second.
    for policy in ["strategy = 'missing'", "pool = 'missing'\ntenant = 't'"] {
        for verb in ["plan", "apply"] {
            let ran = cluster.run(&["network", verb, &file(&cluster, "v2", policy)]);
            assert!(ran.code != Some(0) && ran.stderr.contains("missing"), "{ran:?}");
            assert_eq!(records(&cluster), before);
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_apply_that_is_killed_at_any_point_is_all_or_nothing() {
    let cluster = start();
    let file = file(&cluster, "v2", "");
    let mut kills = 0;
    let after = loop {
        kills += 1;
        assert!(kills < 100, "the apply never completed");
        apply_and_kill(&cluster, &file, kills * 128);
        let export = cluster.run(&["network", "get", "net", "--output", "toml"]);
        let (old, new) = (export.text(0).contains("v1"), export.text(0).contains("v2"));
        assert_ne!(old, new, "half a definition after {kills} kills: {}", export.text(0));
        if new {
            break records(&cluster);
        }
    };
    assert!(kills > 4, "no kill interrupted the request");
    assert_eq!(after[0]["modified"], after[1]["modified"]);
    assert!(after.iter().all(|record| record["version"] == 2), "{after:?}");
}

/// Runs `network apply` through a proxy that forwards its first `bytes`, then kills it with SIGKILL.
fn apply_and_kill(cluster: &Cluster, file: &str, bytes: u64) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let proxy = listener.local_addr().unwrap().to_string();
    let args = ["--endpoints", &proxy, "--timeout", "20s", "network", "apply", file];
    let apply = Running::start(command().args(args));
    let (client, _) = until_blocking("the command connects", || listener.accept().ok());
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    let server = TcpStream::connect(cluster.endpoints.split(',').next().unwrap()).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &client));
        // A command that finishes first may reset the connection.
        let _ = io::copy(&mut (&client).take(bytes), &mut &server);
        drop(apply);
        let _ = server.shutdown(Shutdown::Both);
    });
}

#[test]
#[ignore = "slow"]
fn options_are_exported_planned_and_deleted_with_their_network() {
    let cluster = start();
    let [network, entry] = records(&cluster);
    let options: Value = serde_json::from_str(entry["value"].as_str().unwrap()).unwrap();
    assert_eq!(network["options"], options);
    assert_eq!(options["dead_letter_overflow"], "block");
    assert_eq!(options["processes"]["a"]["timeout_ms"], 2000);

    let export = cluster.run(&["network", "get", "net", "--output", "toml"]).text(0).to_owned();
    let path = cluster.dir().join("net.toml");
    let run = |verb, text: &str| {
        fs::write(&path, text).unwrap();
        cluster.run(&["network", verb, path.to_str().unwrap()])
    };
    assert!(run("plan", &export).text(0).contains("would not change"));
    run("apply", &export.replace("2000", "0")).fails(1, &["timeout_ms", "at least 1"]);
    run("apply", &export.replace("block", "wait")).fails(1, &["policy.dead_letter_overflow"]);
    let changed = export.replace("block", "drop");
    assert!(run("plan", &changed).text(0).contains("would get new options"));
    assert!(run("apply", &changed).text(0).contains("workers have new options"));
    cluster.json(&["network", "delete", "net"]);
    cluster.run(&["kv", "get", ENTRY]).fails(3, &[]);
}
