//! The kinds of data that 0.3.0 added, and work that was left unfinished, open whole and keep their meaning.
//!
//! | data | as recorded |
//! | --- | --- |
//! | keys with a time to live | of a day, of a century, and one whose later put removed it |
//! | ownership policies | all options of a network, a pin, a cordon, and a partition that waits for its former owner |
//! | connection reports | one connection is up, and one was reported broken |
//! | a pool | a grant that is being revoked for a waiting allocation, with a day's grace |
//! | a pending deployment | adds a step to the half-done word count of `job`, whose worker was killed while it drained |
//! | the summary of deletions | has `gone/a`, but nothing below `quiet/` |
//!
//! The deadlines are points in time, so the tests that depend on them set the coordinator's clock.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use quorate_tests::wait::until_ok;
use serde_json::json;

use crate::stored::{
    Release, answers,
    job::{self, is_pending, rows},
    member::{CONFIG, Member},
    store::{self, BACKUP, DATA, REMEDY},
};

const POLICIES_DATA: &str = "policies-data";
const POLICIES_BACKUP: &str = "policies-backup.quorate";
/// What the released binary showed of the data. A restore keeps what precedes `status`.
const STORED: &str = "policies.txt";
const DAY_MS: u64 = 86_400_000;

/// Written first, and compacted.
const EARLY: &str = "\
kv put quiet/a 1
kv put gone/a 1
kv put code/day 1 --ttl 1d
kv put code/century 1 --ttl 36500d
kv put code/renewed 1 --ttl 1d
kv put code/renewed 2
kv delete gone/a
settings set history_bytes_max 0
settings reset history_bytes_max
kv put quiet/b 1";

#[test]
#[ignore = "slow"]
fn a_data_directory_with_policies_opens_whole() -> Result<()> {
    for &release in Release::WITH_POLICIES {
        let (stored, mut member) = (release.read(STORED)?, unpack(release)?);
        member.start_at(release.recorded_ms).context(REMEDY)?;
        member.wait_newest_level()?;
        check_as_recorded(&member)?;
        answers::compare(&member, &stored).context(release.commit)?;
        let stopped = unpack(release)?;
        store::compare_state(&stopped.folder().join(DATA), &stored).context(release.commit)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_backup_keeps_deadlines_cordons_pins_and_the_pending_deployment() -> Result<()> {
    for &release in Release::WITH_POLICIES {
        let (stored, mut member) = (release.read(STORED)?, prepare()?);
        store::unpack(&release.path(POLICIES_BACKUP), &member.folder().join(BACKUP))?;
        member
            .succeed(&format!("snapshot restore {BACKUP} --config {CONFIG} --data-dir {DATA}"))?;
        member.start_at(release.recorded_ms)?;
        let (kept, _) = stored.split_once("$ status").context("the list has a status")?;
        answers::compare(&member, kept).context(release.commit)?;
        assert!(holds(&member)?.contains("pin s1") && is_pending(&member)?);
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn released_deadlines_pass() -> Result<()> {
    for &release in Release::WITH_POLICIES {
        let mut member = unpack(release)?;
        member.start_at(release.recorded_ms + 2 * DAY_MS)?;
        until_ok(|| {
            expect(&member, "kv list code/", ["key"], "code/century, code/renewed")?;
            expect(&member, "allocation list", ["tenant", "state"], "train granted, try waiting")?;
            // The other partition has no owner, since the workers are down. Its hold names one of them.
            expect(
                &member,
                "partition holds --network stock",
                ["policy", "worker"],
                "pin s1, worker s2",
            )
        })?;
        expect(&member, "worker cordons", ["name"], "s3")?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_pending_deployment_finishes_with_exact_counts() -> Result<()> {
    for &release in Release::WITH_POLICIES {
        let mut member = unpack(release)?;
        job::finish(&mut member, |member| {
            ensure!(is_pending(member)?, "the deployment was lost, or did not wait for the drain");
            Ok(())
        })
        .context(release.commit)?;
        assert!(!is_pending(&member)?);
        let partitions = member.succeed("partition list --network job")?.stdout;
        assert!(partitions.contains("file-copy"), "the new step is missing: {partitions}");
    }
    Ok(())
}

/// Checks what the tests rely on.
fn check_as_recorded(member: &Member) -> Result<()> {
    expect(member, "kv list code/", ["key"], "code/century, code/day, code/renewed")?;
    expect(member, "allocation list", ["tenant", "state"], "train waiting, try revoking")?;
    expect(member, "connection list --network stock", ["state"], "broken, up")?;
    ensure!(holds(member)?.contains("pin s1"), "nothing is pinned");
    ensure!(is_pending(member)?, "no deployment is pending");
    Ok(())
}

fn holds(member: &Member) -> Result<String> {
    shown(member, "partition holds --network stock", ["policy", "worker"])
}

/// The fields of the rows that a command prints, sorted, in one line.
fn shown<const N: usize>(member: &Member, line: &str, fields: [&str; N]) -> Result<String> {
    Ok(Vec::from_iter(rows(member, line, fields)?.iter().map(|row| row.join(" "))).join(", "))
}

fn expect<const N: usize>(
    member: &Member,
    line: &str,
    fields: [&str; N],
    text: &str,
) -> Result<()> {
    let found = shown(member, line, fields)?;
    ensure!(found == text, "{line} shows {found:?}, expected {text:?}");
    Ok(())
}

/// Fills a new cluster, kills it, and stores what it left and what the release shows of that.
pub(crate) fn record(release: Release) -> Result<()> {
    let mut member = prepare()?;
    member.start()?;
    member.wait_newest_level()?;
    EARLY.lines().try_for_each(|line| member.succeed(line).map(drop))?;
    member.kill();

    let worker = job::stall(&mut member)?;
    member.run("network apply changed.toml --name job --timeout 2s")?;
    ensure!(is_pending(&member)?, "the change did not wait for the messages in flight");
    worker.kill()?;
    until_ok(|| expect(&member, "session list", ["id"], ""))?;
    let session = place_stock(&member)?;
    member.succeed("pool create gpus --capacity gpu=8 --tenant 'train guarantee=gpu=4' --tenant try --grace 24h")?;
    member.succeed(&format!(
        "allocation request gpus --tenant try --amount gpu=8 --session {session}"
    ))?;
    until_ok(|| expect(&member, "allocation list", ["state"], "granted"))?;
    member.succeed(&format!(
        "allocation request gpus --tenant train --amount gpu=4 --session {session}"
    ))?;
    until_ok(|| check_as_recorded(&member))?;
    // Later, only the state's hash shows these: the list omits holds that the machine's clock has passed.
    ensure!(holds(&member)? == "affinity s2, pin s1, restart_grace s2", "no partition waits");
    member.succeed(&format!("snapshot save {BACKUP}"))?;
    member.kill();
    store::pack(&member.folder().join(BACKUP), &release.path(POLICIES_BACKUP))?;
    store::pack(&member.folder().join(DATA), &release.path(POLICIES_DATA))?;

    member.start()?;
    Ok(fs::write(release.path(STORED), answers::record(&member, &release.read(STORED)?)?)?)
}

/// Applies the network `stock` on the workers `s1` and `s2`, and stops `s2`. Returns the session of `s1`.
fn place_stock(member: &Member) -> Result<String> {
    let (s1, s2) = (register(member, "s1", "a")?, register(member, "s2", "b")?);
    member.succeed("network apply stock.toml")?;
    let owners = "partition list --network stock";
    until_ok(|| expect(member, owners, ["owner"], "s1, s1, s1, s2"))?;
    let connections = rows(member, "connection list --network stock", ["id", "from"])?;
    for ([id, _], report) in connections.iter().zip(["--up", "--broken reset"]) {
        member.succeed(&format!("connection report {id} --session {s1} {report}"))?;
    }
    member.succeed(&format!("partition pin {}", connections[0][1]))?;
    member.succeed("worker cordon s3")?;
    member.call(&format!("POST /v1/session/close {}", json!({ "session": s2 })))?;
    Ok(s1)
}

/// Registers a worker that serves only `stock`, and returns its session.
fn register(member: &Member, name: &str, zone: &str) -> Result<String> {
    let opened = member.call(r#"POST /v1/session/open {"ttl_ms": 3600000}"#)?;
    let session = opened["session"].as_str().context("no session was opened")?;
    let worker = json!({
        "name": name,
        "session": session,
        "address": format!("{name}.invalid:7400"),
        "capacity": { "cpu_millis": 8_000 },
        "labels": { "zone": zone, "quorate.serves:stock": "yes" },
    });
    member.call(&format!("POST /v1/worker/register {worker}"))?;
    Ok(session.to_owned())
}

fn prepare() -> Result<Member> {
    job::prepare(&[job::FILES, "policies"])
}

fn unpack(release: Release) -> Result<Member> {
    let member = prepare()?;
    store::unpack(&release.path(POLICIES_DATA), &member.folder().join(DATA))?;
    Ok(member)
}
