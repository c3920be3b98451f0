//! `sidecar`: its protocol, and programs that break it.
//!
//! Timeouts that a test does not expect to expire are long, because the machine may be overloaded.

mod counter;
mod crashes;
mod keeping;
mod links;
mod needs;
mod replicas;
mod rig;
mod sets;
mod store;

use std::time::{SystemTime, UNIX_EPOCH};

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;
use serde_json::{Value, json};

use self::rig::{Scripted, Sidecar};
use crate::harness::{Cluster, NETWORK, NOWHERE, runs};

/// Starts a copy of the set `s`, which has one shard, and waits for its registration.
/// Its TTL and handoff timeout exceed the deadline, so neither can be what ends a wait.
fn copy(cluster: &Cluster, name: &str, flags: &str) -> Scripted {
    let args = format!("s --shards 1 --name {name} --ttl 90s --handoff-timeout 90s {flags}");
    let copy = Scripted::start(cluster, args.trim());
    until_blocking("the copy registers", || {
        cluster.json(&["worker", "list"]).into_iter().find(|it| it["name"] == format!("s.{name}"))
    });
    copy
}

/// Starts the shard's owner with these flags, then a second copy.
fn owner_and_standby(cluster: &Cluster, flags: &str) -> (Scripted, Scripted) {
    let owner = copy(cluster, "a", flags);
    owner.receives("gained");
    (owner, copy(cluster, "b", ""))
}

#[track_caller]
fn operate(cluster: &Cluster, line: &str) {
    cluster.run(&line.split(' ').chain(["--exactly-once"]).collect::<Vec<_>>()).text(0);
}

fn partition(cluster: &Cluster) -> Value {
    cluster.json(&["partition", "list"]).remove(0)
}

#[test]
#[ignore = "slow"]
fn a_shard_is_prepared_handed_off_and_followed() {
    let cluster = Cluster::start();
    let follower = Scripted::start(&cluster, "s --shards 1 --follow");
    assert_eq!(follower.receives("map")["owners"], json!([]));
    let (a, mut b) = owner_and_standby(&cluster, "--warm-up 10m");

    operate(&cluster, "partition move s/0 --to s.b");
    let prepare = b.next();
    assert_eq!(prepare, json!({"type": "prepare", "partition": "s/0", "shard": 0}));
    assert_eq!(partition(&cluster)["state"], "assigned");
    b.reply("ready", prepare);
    let leaving = a.receives("leaving");
    a.reply("released", json!({"partition": "s/0", "epoch": "0.1"}));
    a.reply("released", json!({"partition": "s/0", "token": 1}));
    assert_eq!(partition(&cluster)["state"], "releasing");
    a.reply("released", json!({"partition": "s/0", "token": leaving["token"]}));
    let (gained, row) = (b.next(), partition(&cluster));
    let (epoch, token) = (&row["epoch"], &row["token"]);
    assert_eq!(
        gained,
        json!({"type": "gained", "partition": "s/0", "shard": 0, "epoch": epoch, "token": token})
    );
    let owners = json!([{"partition": "s/0", "shard": 0, "worker": "s.b", "address": NOWHERE, "token": token}]);
    while follower.receives("map")["owners"] != owners {}

    // A stop waits for the warm-up too, although only the other sidecar was started with that policy.
    b.sidecar.signal(Signal::TERM);
    let prepare = a.receives("prepare");
    assert_eq!(partition(&cluster)["state"], "assigned");
    a.reply("ready", prepare);
    b.reply("released", b.receives("leaving"));
    b.sidecar.exits(0, "");
    a.reply("load", json!({"partition": a.receives("gained")["partition"], "load": 0.5}));
    until_blocking("the load", || partition(&cluster)["observed_load_ppm"] == 500_000);
}

#[test]
#[ignore = "slow"]
fn a_ping_has_the_deadline_and_is_ready_once_the_program_serves() {
    let cluster = Cluster::start();
    let started = json!({"type": "started", "address": NOWHERE, "reports": true});
    let a = Scripted::start_with(&cluster, "s --shards 1 --ttl 90s --pong-timeout 10s", started);
    let mut failed = a.receives("gained");
    failed["error"] = "planted".into();
    a.reply("failed", failed.clone());
    let retried = a.receives("gained");
    assert_eq!(retried["epoch"], failed["epoch"]);

    let ping = a.ping();
    assert_eq!(ping["ready"], false);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let deadline = u128::from(ping["deadline_ms"].as_u64().unwrap());
    assert!((now..now + 72_000).contains(&deadline), "not within 80% of the TTL: {ping}");
    a.reply("serving", retried);
    until_blocking("readiness", || a.ping()["ready"] == true);
}

#[test]
#[ignore = "slow"]
fn a_partition_of_a_network_has_processes_and_is_lost_with_it() {
    let cluster = Cluster::start();
    // As in `copy`, no timeout can be what ends a wait.
    let worker = Scripted::start(&cluster, "n --name w --ttl 90s --handoff-timeout 90s");
    let file = cluster.dir().join("n.toml");
    std::fs::write(&file, NETWORK).unwrap();
    cluster
        .run(&[
            "network",
            "apply",
            file.to_str().unwrap(),
            "--name=n",
            "--partitions=1",
            "--exactly-once",
        ])
        .text(0);
    let processes = json!([{"id": "a", "parallelism": 1}, {"id": "b", "parallelism": 1}]);
    let gained = worker.receives("gained");
    assert_eq!(gained["processes"], processes);
    let follower = Scripted::start(&cluster, "n --follow");
    while follower.receives("map")["owners"][0]["worker"] != "w" {}

    operate(&cluster, "network delete n");
    assert_eq!(worker.receives("lost")["epoch"], gained["epoch"]);
    worker.reply("released", gained);
    until_blocking("the release", || cluster.json(&["partition", "list"]).is_empty());
    let unowned = json!([{"partition": "n/0", "worker": null, "address": null}]);
    assert_eq!(follower.receives("map")["owners"], unowned);
}

#[test]
#[ignore = "slow"]
fn after_a_split_the_new_owner_starts_only_when_the_former_one_has_released() {
    let cluster = Cluster::start();
    let start = |name: &str| {
        let args = format!("n --name {name} --ttl 90s --pong-timeout 10s --handoff-timeout 90s");
        let worker = Scripted::start(&cluster, &args);
        until_blocking("the registration", || {
            cluster.json(&["worker", "list"]).iter().any(|it| it["name"] == name)
        });
        worker
    };
    let former = start("v");
    let file = cluster.dir().join("n.toml");
    std::fs::write(&file, NETWORK).unwrap();
    operate(&cluster, &format!("network apply {} --name=n --partitions=1", file.display()));
    former.receives("gained");
    let next = start("w");

    operate(&cluster, "partition split n/0");
    let lost = std::iter::repeat_with(|| former.next()).find(|it| it["type"] == "lost").unwrap();
    until_blocking("the grant", || {
        cluster.json(&["partition", "list"]).iter().any(|it| it["owner"] == "w")
    });
    // An early `gained` would come before the error.
    next.ping();
    next.send(b"marker");
    next.receives("error");

    former.reply("released", lost.clone());
    assert_eq!(next.receives("gained")["processes"], lost["processes"]);
}

#[test]
#[ignore = "slow"]
fn malformed_lines_get_errors_and_change_nothing() {
    let cluster = Cluster::start();
    let a = copy(&cluster, "a", "");
    let gained = a.receives("gained");
    let unrequested = gained.to_string().replace("gained", "released");
    for (line, says) in [
        (&b"\r\nlistening on 8080"[..], "write logs to standard error"),
        (b"[\"pong\"]", "expected a JSON object"),
        (b"{\"type\":\"\xff\"}", "invalid unicode"),
        (b"{\"type\":", "EOF"),
        (b"{}", "missing field `type`"),
        (br#"{"type":"release"}"#, "expected one of `started`"),
        (br#"{"type":"started"}"#, "sent before"),
        (br#"{"type":"released","partition":"s/0"}"#, "missing field `token`"),
        (br#"{"type":"released","partition":"s/0","epoch":"7"}"#, "`epoch` must be"),
        (br#"{"type":"ready","partition":"other/0"}"#, "`partition` must be"),
        (br#"{"type":"load","partition":"s/0","load":-1}"#, "must be from 0 to"),
        (br#"{"type":"peer","partition":"t/0","up":true}"#, "missing field `token`"),
        (br#"{"type":"peer","partition":"t","token":1,"up":true}"#, "`partition` must be"),
        (&vec![b'{'; 3 << 20], "at most 1048576 bytes"),
        (unrequested.as_bytes(), "must follow `leaving` or `lost`"),
    ] {
        a.send(line);
        let error = a.receives("error");
        assert!(error["message"].as_str().unwrap().contains(says), "{error}");
    }
    until_blocking("the log", || a.sidecar.log().contains("listening on 8080"));
    assert_eq!(partition(&cluster)["epoch"], gained["epoch"]);

    Sidecar::start(&cluster, "s --shards 2", "").exits(1, "has 1 shards, not 2");
    Sidecar::start(&cluster, "s --capacity gpu=1 --resources gpu=[0]", "").exits(2, "in both");
    Sidecar::start(&cluster, "s --named", "").exits(1, "named");
    Sidecar::start(&cluster, "absent", "").exits(2, "--shards COUNT or --named");
    cluster
        .run(&["sidecar", "s", "--shards=1", "--follow", "--", "/absent"])
        .fails(2, &["cannot run"]);
}

#[test]
#[ignore = "slow"]
fn state_that_cannot_be_saved_is_kept_in_a_drain_and_reported_as_lost_in_a_stop() {
    let cluster = Cluster::start();
    let mut a = Scripted::start(&cluster, "s --shards 1 --name a --ttl 90s --handoff-timeout 3s");
    let mut failed = a.receives("gained");
    a.reply("failed", json!({"partition": "s/0", "error": "disk full"}));
    assert_eq!(a.receives("error")["message"], "s/0 is yours: `failed` needs its `token`");

    operate(&cluster, "worker drain s.a --force");
    failed["error"] = "disk full".into();
    let fail_saves = || loop {
        match a.next()["type"].take() {
            kind if kind == "leaving" => a.reply("failed", failed.clone()),
            kind => return kind,
        }
    };
    assert_eq!(fail_saves(), "gained");
    a.sidecar.signal(Signal::TERM);
    assert_eq!(fail_saves(), "lost");
    a.reply("released", failed);
    let error = "its unsaved state is lost: disk full";
    until_blocking("the error", || partition(&cluster).to_string().contains(error));
    a.sidecar.exits(1, "the state of s/0 is lost: save failed: disk full");
}

#[test]
#[ignore = "slow"]
fn lost_state_is_a_failure_even_if_the_program_exits_with_success() {
    let cluster = Cluster::start();
    let script = r#"while read -r line; do case $line in
        *'"start"'*) echo '{"type":"started","address":"127.0.0.1:1"}' ;;
        *'"ping"'*) echo '{"type":"pong"}' ;;
        *'"gained"'*) touch gained ;;
        *'"leaving"'*) failed='"failed","error":"disk full"'; echo "${line/\"leaving\"/$failed}" ;;
        *'"lost"'*) exit 0 ;;
    esac; done"#;
    let mut sidecar = Sidecar::start(&cluster, "s --shards 1 --handoff-timeout 3s", script);
    until_blocking("the shard is gained", || sidecar.file("gained").exists());

    sidecar.signal(Signal::TERM);
    sidecar.exits(1, "the state of s/0 is lost: save failed: disk full");
    assert!(sidecar.log().contains("the program exited"));
}

#[test]
#[ignore = "slow"]
fn a_program_that_never_releases_is_dead_before_the_next_grant() {
    let cluster = Cluster::start();
    let (mut a, b) = owner_and_standby(&cluster, "--handoff-timeout 1s");
    operate(&cluster, "worker drain s.a");
    b.receives("gained");
    assert!(!runs(a.sidecar.program()));
    a.sidecar.exits(1, "no `released` for s/0");
}

#[test]
#[ignore = "slow"]
fn a_program_survives_a_lost_session_only_if_it_releases() {
    let cluster = Cluster::start();
    // A TTL within the deadline, since the test waits for the session to be lost.
    let mut a = copy(&cluster, "a", "--ttl 20s");
    let first = a.receives("gained");
    operate(&cluster, "worker evict s.a");
    // An eviction also drains, so `leaving` may come first.
    let lost = std::iter::repeat_with(|| a.next()).find(|it| it["type"] == "lost");
    a.reply("released", lost.unwrap());
    assert_ne!(a.receives("gained")["epoch"], first["epoch"]);

    let b = copy(&cluster, "b", "");
    operate(&cluster, "worker evict s.a");
    b.receives("gained");
    assert!(!runs(a.sidecar.program()));
    a.sidecar.exits(1, "at the end of its lease");
}

#[test]
#[ignore = "slow"]
fn the_program_of_a_suspended_sidecar_is_dead_before_the_next_grant() {
    let cluster = Cluster::start();
    // A TTL within the deadline, since the test waits for the session to expire.
    let (mut a, b) = owner_and_standby(&cluster, "--ttl 20s");
    a.sidecar.signal(Signal::STOP);
    b.receives("gained");
    assert!(!runs(a.sidecar.program()));
    a.sidecar.signal(Signal::CONT);
    a.sidecar.exits(1, "the program was killed");
}

const STARTED: &str = r#"echo '{"type":"started","address":"127.0.0.1:1"}'"#;

#[test]
#[ignore = "slow"]
fn a_program_that_never_reads_is_killed() {
    let cluster = Cluster::start();
    // The start timeout must end the first program, and the TTL the second.
    let mut silent =
        Sidecar::start(&cluster, "s --shards 1 --ttl 90s --start-timeout 1s", "sleep 600");
    // The errors about its output fill its input pipe.
    let noisy = format!("{STARTED}; while sleep 0.5; do printf '%0200d\\n' {{1..30}}; done");
    let mut noisy = Sidecar::start(&cluster, "s --shards 1 --ttl 20s", &noisy);
    silent.exits(1, "no `started` within 1s");
    noisy.exits(1, "no `pong` within 20s");
    assert!(!runs(noisy.program()));
}

#[test]
#[ignore = "slow"]
fn a_program_that_exits_frees_its_shards_and_leaves_no_children() {
    let cluster = Cluster::start();
    let script = format!("sleep 600 & echo $! >pid; {STARTED}; grep -q gained; exit 7");
    // A long TTL, so that expiry cannot be what frees the shard.
    let mut sidecar = Sidecar::start(&cluster, "s --shards 1 --ttl 10m", &script);
    sidecar.exits(7, "the program exited");
    assert!(!runs(sidecar.program()));
    copy(&cluster, "b", "").receives("gained");
}
