//! Killed sidecars. Their TTL exceeds the deadline, so expiry cannot be what ends a wait.

use std::fs;

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;

use super::{STARTED, copy, rig::Sidecar};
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
