//! Coordinators and a client on the portable fallback of `quorate-platform`.

use std::process::Command;

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;

use crate::harness::{Cluster, Running, command, signal};

fn portable() -> Command {
    let mut command = command();
    command.env("QUORATE_PLATFORM", "portable");
    command
}

#[test]
#[ignore = "slow"]
fn a_cluster_stores_data_and_keeps_a_session_until_its_holder_pauses() {
    let cluster = Cluster::start_from(portable(), &["--base-port", "0"]);
    cluster.run(&["kv", "put", "key", "value"]).text(0);
    assert_eq!(cluster.run(&["kv", "get", "key"]).text(0), "value\n");

    // A short TTL, since the test waits for the session to expire.
    let mut holder = portable();
    holder.env("QUORATE_ENDPOINTS", &cluster.endpoints).args(["--output", "json"]);
    let mut holder =
        Running::start(holder.args(["worker", "register", "--name", "w", "--ttl", "4s"]));
    let first = holder.json_where(|line| line["type"] == "valid");
    assert!(
        first["boot_ms"].as_u64().unwrap() > 1_700_000_000_000,
        "the fallback counts from 1970"
    );
    let until_ms = first["until_boot_ms"].as_u64();
    holder.json_where(|line| line["type"] == "valid" && line["boot_ms"].as_u64() > until_ms);

    signal(holder.child.id(), Signal::STOP);
    until_blocking("the session to expire", || cluster.json(&["session", "list"]).is_empty());
    signal(holder.child.id(), Signal::CONT);
    assert_eq!(holder.ended().code(), Some(4));
}
