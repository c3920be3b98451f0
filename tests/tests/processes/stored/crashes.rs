//! A process that is killed while it converts a release's data loses nothing.
//!
//! The first start on a data directory converts its layout and raises its feature level, and a restore converts a
//! backup. Each run takes a fresh copy, watches its files, and sends SIGKILL after a given number of changes. That number
//! grows until the process finishes first. The storage crate's own tests also lose unsynced writes at every step.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::{is_long, wait::POLL};
use serde_json::Value;

use crate::stored::{
    Release, answers, http,
    member::{Member, words},
    migration::Migration,
    store::{self, BACKUP, DATA, RESTORED, STORED},
};

/// The pause between two listings of the files.
const LISTING_INTERVAL: Duration = Duration::from_micros(200);
/// The killed process has the real clock, by which the recorded history expires.
const AGING: [&str; 3] = ["history", "events", "status"];

/// How a watched process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Interrupted,
    Finished,
}

#[test]
#[ignore = "slow"]
fn a_kill_during_the_first_start_on_released_data_loses_nothing() -> Result<()> {
    at_each_kill_point(|release, changes| {
        let mut member = Member::prepare()?;
        store::unpack_data(release, &member)?;
        let outcome = kill_during_start(&mut member, changes)?;

        member.start()?;
        let migration = Migration::of(&member)?;
        answers::compare_except(&member, &release.read(STORED)?, migration.as_ref(), &AGING)?;
        Ok(outcome)
    })
}

#[test]
#[ignore = "slow"]
fn a_kill_during_the_restore_of_a_released_backup_loses_nothing() -> Result<()> {
    at_each_kill_point(|release, changes| {
        let list = release.read(RESTORED)?;
        let (offline, online) = store::offline_and_online(&list)?;
        let restore = answers::commands(offline).last().context("the list has a restore")?;
        let mut member = Member::prepare()?;
        store::unpack(&release.path(BACKUP), &member.folder().join(BACKUP))?;

        let files = Files::of(&member);
        let mut command = member.command()?;
        command.args(words(restore)).stdout(Stdio::null()).stderr(Stdio::null());
        let mut process = command.spawn()?;
        let outcome = files.wait(changes, || !matches!(process.try_wait(), Ok(None)));
        process.kill()?;
        process.wait()?;

        // This is refused if the killed restore was complete. The comparison shows whether it was.
        let repeated = member.run(restore)?;
        member.start().with_context(|| format!("after {repeated:?}"))?;
        answers::compare(&member, online).with_context(|| format!("after {repeated:?}"))?;
        outcome
    })
}

/// Runs `test` for every release, with growing numbers of changes before the kill.
fn at_each_kill_point(test: impl Fn(Release, usize) -> Result<Outcome>) -> Result<()> {
    Release::each(&Release::ALL, |release| {
        let mut changes = 1;
        loop {
            let outcome = test(release, changes);
            if outcome.with_context(|| format!("killed at change {changes}"))? == Outcome::Finished
            {
                ensure!(changes > 1, "the process was never interrupted");
                eprintln!("{}: finished before change {changes}", release.commit);
                return Ok(());
            }
            changes = if is_long() { changes + 1 } else { changes * 3 };
        }
    })
}

/// Starts the coordinator, and kills it after `changes` changes of its files, or once it has raised the feature level.
fn kill_during_start(member: &mut Member, changes: usize) -> Result<Outcome> {
    let files = Files::of(member);
    let address = member.metrics();
    let is_killed = AtomicBool::new(false);
    member.spawn()?;

    thread::scope(|scope| {
        // In a thread of its own, because a request blocks while the coordinator opens its data.
        let upgraded = scope.spawn(|| {
            while !is_killed.load(Ordering::Relaxed) && !has_newest_level(address) {
                thread::sleep(POLL);
            }
        });
        let outcome = files.wait(changes, || upgraded.is_finished());
        member.kill();
        is_killed.store(true, Ordering::Relaxed);
        outcome
    })
}

fn has_newest_level(address: SocketAddr) -> bool {
    let Ok(response) = http::request(address, "GET /v1/cluster/status") else { return false };
    let body = response.stdout.lines().last().unwrap_or_default();
    let status: Value = serde_json::from_str(body).unwrap_or_default();
    status["level"].is_u64() && status["level"] == status["level_known"]
}

/// A member's data directory, and its last listing.
struct Files {
    dir: PathBuf,
    listing: Vec<(PathBuf, u64, Option<SystemTime>)>,
}

impl Files {
    fn of(member: &Member) -> Self {
        let dir = member.folder().join(DATA);
        Self { listing: list(&dir), dir }
    }

    /// Waits until the listing has changed `changes` times, or the process has finished.
    fn wait(mut self, mut changes: usize, mut is_done: impl FnMut() -> bool) -> Result<Outcome> {
        let began = Instant::now();
        loop {
            let listing = list(&self.dir);
            if listing != self.listing {
                self.listing = listing;
                changes -= 1;
            }
            if changes == 0 {
                return Ok(Outcome::Interrupted);
            }
            if is_done() {
                return Ok(Outcome::Finished);
            }
            ensure!(began.elapsed() < DEADLINE, "the process does not finish");
            thread::sleep(LISTING_INTERVAL);
        }
    }
}

/// The path, size and modification time of everything below `dir`. What vanishes meanwhile is left out.
fn list(dir: &Path) -> Vec<(PathBuf, u64, Option<SystemTime>)> {
    let mut listing = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        listing.push((entry.path(), metadata.len(), metadata.modified().ok()));
        if metadata.is_dir() {
            listing.extend(list(&entry.path()));
        }
    }
    listing
}
