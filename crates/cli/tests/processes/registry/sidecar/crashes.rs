//! Killed sidecars. Their TTL exceeds the deadline, so expiry cannot be what ends a wait.

use std::{fs, path::Path};

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;
use serde_json::Value;

use super::{STARTED, copy, partition, rig::Sidecar};
use crate::harness::{Cluster, Running, command, runs, signal};

#[test]
#[ignore = "slow"]
fn a_killed_sidecar_takes_over_immediately_when_it_is_restarted() {
    let cluster = Cluster::start();
    let mut killed = copy(&cluster, "a", "--ttl 10m");
    let first = killed.receives("gained");
    killed.sidecar.signal(Signal::KILL);
    killed.sidecar.running.ended();
    let second = copy(&cluster, "a", "--ttl 10m").receives("gained");
    assert_ne!(second["epoch"], first["epoch"]);
    assert!(!runs(killed.sidecar.program()));
}

#[test]
#[ignore = "slow"]
fn a_running_copy_takes_over_from_one_that_is_killed_on_its_machine() {
    let cluster = Cluster::start();
    let killed = copy(&cluster, "a", "--ttl 10m");
    let first = killed.receives("gained");
    let survivor = copy(&cluster, "b", "--ttl 10m");
    killed.sidecar.signal(Signal::KILL);
    assert_ne!(survivor.receives("gained")["epoch"], first["epoch"]);
    assert!(!runs(killed.sidecar.program()));
}

#[test]
#[ignore = "slow"]
fn a_coordinator_ends_the_session_of_a_copy_that_is_killed_on_its_machine() {
    let machine = tempfile::tempdir().unwrap();
    let on_machine = || {
        let mut command = command();
        command.env("QUORATE_RUN_DIR", machine.path().join("run"));
        command
    };
    let cluster = Cluster::start_from(on_machine(), &["--base-port", "0", "--processes"]);
    let mut sidecar = on_machine();
    sidecar.args([
        "--endpoints",
        &cluster.endpoints,
        "sidecar",
        "s",
        "--shards",
        "1",
        "--ttl",
        "10m",
    ]);
    let sidecar =
        Running::start(sidecar.args(["--", "bash", "-c", &format!("{STARTED}; cat >/dev/null")]));

    let is_owned =
        || cluster.json(&["partition", "list"]).iter().any(|it| it["state"] == "assigned");
    until_blocking("the grant", || is_owned().then_some(()));
    signal(sidecar.child.id(), Signal::KILL);
    until_blocking("the end of the grant", || (!is_owned()).then_some(()));
}

#[test]
#[ignore = "slow"]
fn the_program_dies_with_its_sidecar_and_its_supervisor() {
    let cluster = Cluster::start();
    // It no longer reads, so it does not notice the end of its input.
    let script =
        format!("{STARTED}; grep -q gained; sleep 600 & echo $$ $! $PPID >tmp; mv tmp pids; wait");
    let sidecar = Sidecar::start(&cluster, "s --shards 1 --ttl 10m", &script);
    let pids = until_blocking("the grant", || fs::read_to_string(sidecar.file("pids")).ok());
    let pids: Vec<u32> = pids.split_whitespace().map(|it| it.parse().unwrap()).collect();
    let [program, child, supervisor] = pids[..] else { panic!("{pids:?}") };
    // Suspended, the sidecar cannot react to its supervisor's death.
    sidecar.signal(Signal::STOP);
    signal(supervisor, Signal::KILL);
    sidecar.signal(Signal::KILL);
    until_blocking("the process group is killed", || !runs(program) && !runs(child));
}

#[test]
#[ignore = "slow"]
fn a_killed_copy_keeps_its_shard_until_the_last_process_that_it_started_has_exited() {
    let cluster = Cluster::start();
    // The child has nothing else in common with its parent: no session, variable or descriptor.
    let child = "for fd in {3..99}; do eval \"exec $fd>&-\"; done; echo $$ $1 >tmp; mv tmp pids; exec sleep 60";
    let script = format!(
        "{STARTED}; grep -q gained; setsid env -i PATH=\"$PATH\" bash -c '{child}' child $PPID & wait"
    );
    let killed = Sidecar::start(&cluster, "s --shards 1 --name a --ttl 10m", &script);
    let pids = until_blocking("the grant", || fs::read_to_string(killed.file("pids")).ok());
    let pids: Vec<u32> = pids.split_whitespace().map(|it| it.parse().unwrap()).collect();
    let [child, supervisor] = pids[..] else { panic!("{pids:?}") };
    let next = copy(&cluster, "b", "--log info");

    killed.signal(Signal::STOP);
    signal(supervisor, Signal::KILL);
    killed.signal(Signal::KILL);
    until_blocking("the search", || next.sidecar.log().contains("that it started is running"));
    until_blocking("the program's end", || !runs(killed.program()));
    assert!(runs(child));
    assert_eq!(partition(&cluster)["owner"], "s.a");

    signal(child, Signal::KILL);
    next.receives("gained");
}

#[test]
#[ignore = "slow"]
fn a_lock_file_that_names_another_session_ends_nothing() {
    let cluster = Cluster::start();
    let owner = copy(&cluster, "a", "");
    let gained = owner.receives("gained");
    let files = || {
        let entries = fs::read_dir(cluster.dir().join("run")).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
    };
    let claim = |path: &Path| serde_json::from_slice::<Value>(&fs::read(path).unwrap()).unwrap();
    let of_owner = files().remove(0);

    let killed = copy(&cluster, "b", "");
    let file = files().into_iter().find(|path| *path != of_owner).unwrap();
    let mut wrong = claim(&file);
    wrong["session"] = claim(&of_owner)["session"].take();
    fs::write(&file, wrong.to_string()).unwrap();
    killed.sidecar.signal(Signal::KILL);

    until_blocking("the refusal", || {
        owner.sidecar.log().contains("has not declared this file lock")
    });
    assert_eq!(partition(&cluster)["epoch"], gained["epoch"]);
}
