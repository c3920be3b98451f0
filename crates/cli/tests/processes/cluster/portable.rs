//! Coordinators, a client and a supervised command on the portable fallback of `quorate-platform`.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _, read_to_string},
    net::TcpStream,
    process::{Command, Stdio},
};

use quorate_testkit::internal::{DEADLINE, until_blocking};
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

#[test]
#[ignore = "slow"]
fn a_coordinator_detects_the_ram_of_its_machine() {
    let getconf = |name: &str| -> u64 {
        let output = Command::new("getconf").arg(name).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
    };
    let cluster = Cluster::start_from(portable(), &["--base-port", "0"]);

    let address = cluster.member(1)["metrics"].as_str().unwrap().split('/').nth(2).unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
    let metrics = read_to_string(stream).unwrap();

    let limit = metrics.lines().find_map(|line| {
        line.strip_prefix("quorate_process_memory_limit_bytes")?.trim().parse::<u64>().ok()
    });
    assert_eq!(limit, Some(getconf("_PHYS_PAGES") * getconf("PAGESIZE")));
}

#[test]
#[ignore = "slow"]
fn a_command_under_a_lock_gets_its_input_and_dies_with_its_group_when_the_holder_pauses() {
    let cluster = Cluster::start_from(portable(), &["--base-port", "0"]);
    let lock = |script: &str| {
        let mut lock = portable();
        lock.env("QUORATE_ENDPOINTS", &cluster.endpoints);
        lock.args(["lock", "job", "--ttl", "4s", "--", "sh", "-c", script]);
        lock.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    };

    // The output closes only when the process in the background is dead too.
    let mut holder = lock("sleep 600 & read word; echo $word; exit 7");
    holder.stdin.take().unwrap().write_all(b"hello\n").unwrap();
    let output = holder.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(7), &b"hello\n"[..]));

    let mut holder = lock("trap '' TERM; sleep 600 & echo $!; wait");
    let mut line = String::new();
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut line).unwrap();
    signal(holder.id(), Signal::STOP);
    until_blocking("the session to expire", || cluster.json(&["session", "list"]).is_empty());
    // An orphan stays a zombie in a container without an init process.
    let stat = fs::read_to_string(format!("/proc/{}/stat", line.trim())).unwrap_or_default();
    signal(holder.id(), Signal::CONT);
    assert!(!holder.wait().unwrap().success());
    assert!(stat.is_empty() || stat.contains(") Z "), "{stat}");
}
