//! Records the last release of `Release::ALL` with its binary:
//!
//! ```text
//! QUORATE_BIN=$(tests/build-release) cargo test -p quorate-tests --features record --test processes record_the
//! ```
//!
//! The lists of commands keep their commands and get the answers of that binary. Afterwards, set the release's
//! `recorded_ms` to the present time. CONTRIBUTING.md has the steps for a new release.

#![cfg_attr(not(feature = "record"), expect(dead_code, reason = "these overwrite released data"))]

use std::fs;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::MemberId;
use quorate_proto::v1::{
    ObservedLoad, OpenSessionRequest, RegisterWorkerRequest, ReportLoadsRequest, Resources,
    SessionId, session_service_client::SessionServiceClient,
    worker_service_client::WorkerServiceClient,
};
use quorate_tests::{
    calls::{self, Coordinator, timed},
    wait::{NotYet, try_until, try_until_blocking},
};

use crate::stored::{
    Release, answers, holders, job,
    member::{CONFIG, Member},
    moves, policies, rivals, seeded, shard_sets,
    store::{self, BACKUP, DATA, RESTORED, STORED},
};

const RELEASE: Release = Release::ALL[Release::ALL.len() - 1];

/// One command a line. Sessions, workers and loads are written between them, by calls.
/// The history is kept for 30 days, so that the recorded events do not age out.
const FIRST: &str = "\
kv put greeting hello
kv put greeting 'good day' --reason 'more polite' --label ada
kv put short lived
kv delete short
kv put many/1 one
kv put many/2 two
kv put nothing ''
kv put packed --file bytes
settings set history_age_ms_max 2592000000
member add 2 --peer member-2.invalid:7202 --client member-2.invalid:7102
member remove 2
role set orders --allow 'write keys:orders/*' --allow 'read networks:clicks'
role set operator --allow 'admin all'
account set web --role orders
account set ada --role operator,orders
account token web --id ci --days 3650
pool create batch --capacity cpu=4 --tenant reports --tenant 'ads weight=2 guarantee=cpu=1 limit=cpu=4 priority=1'";

const SECOND: &str = "\
network apply network.toml --name clicks
allocation request batch --tenant reports --amount cpu=1 --session SESSION
allocation request batch --tenant reports --amount cpu=4 --session SESSION";

/// After the last checkpoint: these are in the log alone.
const LAST: &str = "\
kv put tail/1 a
kv delete many/2
kv put tail/2 b";

#[cfg_attr(feature = "record", test)]
fn record_the_job() -> Result<()> {
    job::record(RELEASE)
}

#[cfg_attr(feature = "record", tokio::test(flavor = "multi_thread"))]
async fn record_the_seeded_cluster() -> Result<()> {
    seeded::record(RELEASE).await
}

#[cfg_attr(feature = "record", test)]
fn record_the_policies() -> Result<()> {
    policies::record(RELEASE)
}

#[cfg_attr(feature = "record", test)]
fn record_the_holders() -> Result<()> {
    holders::record(RELEASE)
}

#[cfg_attr(feature = "record", test)]
fn record_the_moves() -> Result<()> {
    moves::record(RELEASE)
}

#[cfg_attr(feature = "record", test)]
fn record_the_shard_sets() -> Result<()> {
    shard_sets::record(RELEASE)
}

#[cfg_attr(feature = "record", test)]
fn record_the_rivals() -> Result<()> {
    rivals::record(RELEASE)
}

#[cfg_attr(feature = "record", tokio::test(flavor = "multi_thread"))]
async fn record_the_stored_data() -> Result<()> {
    let mut member = Member::prepare()?;
    member.start()?;
    member.wait_newest_level()?;
    fill(&member).await?;
    member.kill();
    store::pack(&member.folder().join(DATA), &RELEASE.path(DATA))?;

    // Opened again, as the tests will.
    member.start()?;
    let stored = answers::record(&member, &RELEASE.read(STORED)?)?;
    fs::write(RELEASE.path(STORED), stored)?;
    type_all(&member, &format!("snapshot save {BACKUP}"), "")?;
    store::pack(&member.folder().join(BACKUP), &RELEASE.path(BACKUP))?;
    record_the_restored()
}

/// A cluster restored from the backup. Its id and epoch must be drawn for that backup: a first try does it.
fn record_the_restored() -> Result<()> {
    let mut member = Member::prepare()?;
    store::unpack(&RELEASE.path(BACKUP), &member.folder().join(BACKUP))?;
    let restore = format!("snapshot restore {BACKUP} --config {CONFIG} --data-dir");
    let tried = member.run(&format!("{restore} elsewhere"))?.json()?;
    let id = tried[0]["cluster_id"].as_str().context("a cluster has an id")?;
    let epoch = &tried[0]["restore_epoch"];
    let first = format!("{restore} {DATA} --cluster-id {id} --restore-epoch {epoch}");
    let list = RELEASE.read(RESTORED)?;
    let typed = list.lines().map(|line| match line.starts_with("$ snapshot restore") {
        true => format!("$ {first}\n"),
        false => format!("{line}\n"),
    });
    let list: String = typed.collect();
    let (offline, online) = store::offline_and_online(&list)?;
    let mut answers = answers::record(&member, offline)?;
    ensure!(answers.contains("\"members\":[1]"), "nothing was restored: {answers}");
    member.start()?;
    answers += &answers::record(&member, online)?;
    fs::write(RELEASE.path(RESTORED), answers)?;
    Ok(())
}

/// Writes records of every kind, so that nothing changes by itself afterwards.
async fn fill(member: &Member) -> Result<()> {
    type_all(member, FIRST, "")?;
    let coordinator = calls::connect(MemberId(1), member.client())?;
    let session = open_session(&coordinator).await?;
    let id = quorate_core::SessionId::from(session).to_string();
    for serial in 1..=2 {
        store::put_once(&coordinator, session, serial).await?;
    }
    register(&coordinator, session).await?;
    type_all(member, SECOND, &id)?;
    wait(member, "partition list", "\"assigned\"", 2)?;
    wait(member, "allocation list", "\"granted\"", 1)?;
    type_all(member, "connection report 'clicks/0->clicks/1' --session SESSION --up", &id)?;
    report_loads(&coordinator, session).await?;
    wait(member, "watch --snapshot --kind load", "load_ppm", 2)?;

    // Raises a disk alert promptly, and then stops the controllers that would change the recorded state.
    let alert = "settings set health_disk_free_bytes_min 1125899906842624
settings set health_failures_min 1
settings set health_interval_ms 100
settings set health_enabled 1";
    type_all(member, alert, "")?;
    wait(member, "health", "\"check\"", 1)?;
    type_all(member, "settings set health_enabled 0\nsettings set distribute_enabled 0", "")?;
    let address = member.metrics();
    try_until(async || {
        if calls::metric(address, "quorate_checkpoint_index").await? >= 1.0 {
            return Ok(());
        }
        type_all(member, "kv put many/3 three", "")?;
        bail!(NotYet("no checkpoint was made".into()))
    })
    .await?;
    type_all(member, LAST, "")?;
    let checkpoint = calls::metric(address, "quorate_checkpoint_index").await?;
    let applied = calls::metric(address, "quorate_applied_index").await?;
    ensure!(checkpoint + 3.0 <= applied, "no log after the checkpoint {checkpoint}: {applied}");
    Ok(())
}

fn type_all(member: &Member, lines: &str, session: &str) -> Result<()> {
    for line in lines.lines() {
        let ran = member.run(&line.replace("SESSION", session))?;
        ensure!(ran.code == 0, "{line}: {ran:?}");
    }
    Ok(())
}

/// Until a command shows a text so often.
fn wait(member: &Member, line: &str, text: &str, times: usize) -> Result<()> {
    try_until_blocking(|| {
        let shown = member.run(line)?.stdout;
        let count = shown.matches(text).count();
        ensure!(
            count >= times,
            NotYet(format!("{line} shows {text} {count} of {times} times: {shown}"))
        );
        Ok(())
    })
}

async fn open_session(coordinator: &Coordinator) -> Result<SessionId> {
    let request = OpenSessionRequest {
        ttl_ms: 3_600_000,
        label: "holder".to_owned(),
        ..OpenSessionRequest::default()
    };
    let opened = SessionServiceClient::new(coordinator.channel()).open(timed(request)).await?;
    opened.into_inner().session.context("a session was opened")
}

async fn register(coordinator: &Coordinator, session: SessionId) -> Result<()> {
    let request = RegisterWorkerRequest {
        name: "w1".to_owned(),
        session: Some(session),
        address: "w1.invalid:7400".to_owned(),
        capacity: Some(Resources { amounts: [("cpu_millis".to_owned(), 8_000)].into() }),
        labels: [("zone".to_owned(), "a".to_owned())].into(),
        units: Default::default(),
        context: None,
    };
    WorkerServiceClient::new(coordinator.channel()).register(timed(request)).await?;
    Ok(())
}

async fn report_loads(coordinator: &Coordinator, session: SessionId) -> Result<()> {
    let load = |of: &str, load_ppm| ObservedLoad { of: of.to_owned(), load_ppm };
    let loads = vec![load("w1", 400_000), load("clicks/0", 250_000)];
    let request =
        ReportLoadsRequest { session: Some(session), loads, ..ReportLoadsRequest::default() };
    let taken = WorkerServiceClient::new(coordinator.channel()).report(timed(request)).await?;
    ensure!(taken.into_inner().taken == 2, "the loads of what the session holds are taken");
    Ok(())
}
