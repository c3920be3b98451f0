//! The kinds of data that 0.4.0 added open whole, and the work that was in progress finishes.
//!
//! | data | as recorded |
//! | --- | --- |
//! | the pool `gpus` | a lease holds two of three named units, and another waits for two |
//! | the shard set `broken` | its only copy failed to load it, and was cordoned |
//! | the network `ring` | the link from `a` to `b` is up, and the other direction is down |
//! | the shard set `carts` | has ready standbys, and is growing from two shards to four |
//!
//! The holders are sidecars of `tests/data/released/holders/program.py`.

use std::{
    fs,
    process::{Child, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use quorate_tests::wait::until_ok;
use serde_json::{Value, json};

use crate::stored::{
    Release, conversion,
    dataset::Dataset,
    job::rows,
    member::{Member, words},
};

const HOLDERS: Dataset = Dataset("holders");

/// The name of each sidecar, and what it serves.
const SIDECARS: [(&str, &str); 5] = [
    ("a", "ring --labels zone=a"),
    ("b", "ring --labels zone=b"),
    ("c", "carts --shards 2 --standbys 1 --resizable"),
    ("d", "carts --shards 2 --standbys 1 --resizable"),
    ("e", "broken --shards 1"),
];

/// Killed when it is dropped, which ends its program too.
pub(crate) struct Sidecar(Child);

impl Drop for Sidecar {
    fn drop(&mut self) {
        // Nothing can be done about a child that has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn a_data_directory_with_leases_links_and_standbys_opens_whole_and_converts() -> Result<()> {
    for &release in Release::WITH_HOLDERS {
        let member = HOLDERS.open(release)?;
        check_as_recorded(&member)?;
        HOLDERS.compare(release, &member)?;
        conversion::convert_in_place(&member)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn released_units_stay_leased_and_a_released_resize_finishes() -> Result<()> {
    for &release in Release::WITH_HOLDERS {
        let member = HOLDERS.open(release)?;
        member.succeed("pool set gpus --capacity gpu=[0,1,2,3]")?;
        until_ok(|| {
            expect(&member, "allocation list", "/units/gpu", json!([["0", "1"], ["2", "3"]]))
        })?;

        for [session] in rows(&member, "session list", ["id"])? {
            post(&member, "session/close", &json!({ "session": session }))?;
        }
        finish(&member)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_backup_keeps_units_and_the_resize() -> Result<()> {
    for &release in Release::WITH_HOLDERS {
        let member = HOLDERS.restore(release)?;
        expect(&member, "pool list", "/units/gpu", json!([["0", "1", "2"]]))?;
        finish(&member)?;
    }
    Ok(())
}

/// Fills a new cluster, kills it, and stores what it left and what the release shows of that.
pub(crate) fn record(release: Release) -> Result<()> {
    let mut member = HOLDERS.prepare()?;
    member.start()?;
    member.wait_newest_level()?;

    fs::write(member.folder().join("stuck"), "")?;
    member.succeed("network apply ring.toml")?;
    let sidecars = start_sidecars(&member)?;
    until_ok(|| expect(&member, "partition list --network broken", "/status", json!(["failed"])))?;
    // Otherwise it would be granted again and again.
    member.succeed("worker cordon broken.e")?;
    until_ok(|| expect_ready_standbys(&member, 2))?;
    post(&member, "replica/resize", &json!({ "name": "carts", "count": 4 }))?;

    member.succeed("pool create gpus --capacity gpu=[0,1,2]")?;
    for _ in 0..2 {
        let session = open_session(&member)?;
        let request = json!({ "pool": "gpus", "amount": { "gpu": 2 } });
        post(&member, "pool/enqueue", &json!({ "session": session, "request": request }))?;
    }
    until_ok(|| check_as_recorded(&member))?;

    HOLDERS.store(release, &mut member)?;
    drop(sidecars);
    HOLDERS.record_answers(release, &mut member)
}

/// Checks what the tests rely on.
fn check_as_recorded(member: &Member) -> Result<()> {
    expect(member, "allocation list", "/state", json!(["granted", "waiting"]))?;
    expect(member, "allocation list", "/units/gpu", json!([["0", "1"]]))?;
    expect(member, "partition list --network broken", "/status", json!(["failed"]))?;
    expect(member, "connection matrix", "/state", json!(["up", "broken"]))?;
    expect_ready_standbys(member, 2)?;

    let records = member.run("watch --snapshot")?.stdout;
    ensure!(records.contains("\"splits_into\":4"), "no resize is in progress: {records}");
    Ok(())
}

/// Starts healthy holders, and waits until they serve everything.
fn finish(member: &Member) -> Result<()> {
    member.succeed("worker uncordon broken.e")?;
    let _sidecars = start_sidecars(member)?;
    until_ok(|| {
        // One of `broken`, four of `carts` and three of `ring`.
        expect(member, "partition list", "/status", vec!["serving"; 8].into())?;
        expect(member, "connection matrix", "/state", json!(["up", "up"]))?;
        expect_ready_standbys(member, 4)
    })
}

pub(crate) fn expect_ready_standbys(member: &Member, count: usize) -> Result<()> {
    expect(member, "partition list --network carts", "/standbys/0/ready", vec![true; count].into())
}

/// Compares the value at a JSON pointer in each row of a command that has one.
pub(crate) fn expect(member: &Member, line: &str, pointer: &str, expected: Value) -> Result<()> {
    let rows = member.succeed(line)?.json()?;
    let found: Value = rows.iter().filter_map(|row| row.pointer(pointer).cloned()).collect();
    ensure!(found == expected, "{line} shows {found} at {pointer}, expected {expected}");
    Ok(())
}

/// Opens a session that outlasts a test, and returns its id.
pub(crate) fn open_session(member: &Member) -> Result<String> {
    let opened = member.call(r#"POST /v1/session/open {"ttl_ms": 3600000}"#)?;
    Ok(opened["session"].as_str().context("no session was opened")?.to_owned())
}

/// Makes an HTTP call that must succeed.
pub(crate) fn post(member: &Member, call: &str, body: &Value) -> Result<()> {
    let ran = member.run(&format!("POST /v1/{call} {body}"))?;
    ensure!(ran.code == 200, "{call}: {ran:?}");
    Ok(())
}

fn start_sidecars(member: &Member) -> Result<Vec<Sidecar>> {
    SIDECARS.into_iter().map(|(name, serves)| start_sidecar(member, name, serves)).collect()
}

/// Starts `program.py` under a sidecar. `serves` has the network or shard set, and the sidecar's flags.
pub(crate) fn start_sidecar(member: &Member, name: &str, serves: &str) -> Result<Sidecar> {
    // The recorded sessions must outlast a test.
    let line = format!("sidecar {serves} --name {name} --ttl 1h --handoff-timeout 1h");
    let mut command = member.command()?;
    command.args(words(&line)).args(["--", "python3", "program.py", name]);
    command.env("QUORATE_RUN_DIR", member.folder().join("run"));
    Ok(Sidecar(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?))
}
