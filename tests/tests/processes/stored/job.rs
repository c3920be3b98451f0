//! A job that a release left half done finishes with exact counts, from its data directory or a backup.
//!
//! The job is the word count in `tests/data/released/job`. Each of its two sources has 60 lines. When the
//! worker and the coordinator were killed, the stored offsets were at line 20 and 40 lines were counted.
//! Lines 21 to 40 are therefore redelivered, and must match their deduplication marks. Messages fail in
//! all three ranges, and are retried at the end.
//!
//! A worker of 0.1 wrote one mark per message. Later releases wrote packed records.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::RangeInclusive,
};

use anyhow::{Context as _, Result, ensure};
use quorate_tests::{upgrade::worker::WorkerProcess, wait::until_ok};

use crate::stored::{
    Release,
    member::{CONFIG, Member},
    store::{self, BACKUP, DATA},
};

/// The folder with the job's network and programs.
pub(crate) const FILES: &str = "job";
const JOB_DATA: &str = "job-data";
const JOB_BACKUP: &str = "job-backup.quorate";

const SOURCES: [&str; 2] = ["file", "directory"];
/// The last line before the stored offset, the last one that was counted, and the last of all.
const ACKNOWLEDGED: usize = 20;
const COUNTED: usize = 40;
const LINES: usize = 60;
/// Puts the stored offset inside the directory's second file, and marks in its third.
const LINES_PER_FILE: usize = 15;

/// What the job must produce from a range of lines of both sources.
#[derive(Default)]
struct Expected {
    counts: BTreeMap<String, u64>,
    output: BTreeSet<String>,
    /// Key, data and reason, sorted.
    failed: Vec<[String; 3]>,
}

impl Expected {
    fn of(lines: RangeInclusive<usize>, refused: &[&str]) -> Self {
        let mut expected = Self::default();
        for (source, number) in lines.flat_map(|number| SOURCES.map(|source| (source, number))) {
            let line = line(source, number);
            if refused.contains(&"garbled") && line.contains("garbled") {
                expected.failed.push([String::new(), line, "garbled line".into()]);
                continue;
            }
            for word in line.split(' ').skip(2) {
                let data = format!("{source} {number}");
                if refused.contains(&word) {
                    expected.failed.push([word.into(), data, "poisoned word".into()]);
                } else {
                    *expected.counts.entry(word.into()).or_default() += 1;
                    expected.output.insert(format!("{data} {word}"));
                }
            }
        }
        expected.failed.sort();
        expected
    }

    fn before_repair(lines: RangeInclusive<usize>) -> Self {
        Self::of(lines, &["garbled", "poison"])
    }

    /// Compares the saved state and the dead-letter queue.
    fn check(&self, member: &Member) -> Result<()> {
        let mut counts = BTreeMap::new();
        for [key, value] in rows(member, "kv list networks/job/state/", ["key", "value"])? {
            let word = key.rsplit('/').next().unwrap_or_default();
            let other = counts.insert(word.to_owned(), value.parse::<u64>()?);
            ensure!(other.is_none(), "{word} has state in both counters: keyed routing changed");
        }
        ensure!(counts == self.counts, "counts are {counts:?}, expected {:?}", self.counts);
        let failed = rows(member, "network failed job", ["key", "data", "why"])?;
        ensure!(failed == self.failed, "failed are {failed:?}, expected {:?}", self.failed);
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn a_half_done_job_finishes_from_its_data_directory() -> Result<()> {
    for release in Release::WITH_WORKERS {
        let mut member = prepare(&[FILES])?;
        store::unpack(&release.path(JOB_DATA), &member.folder().join(DATA))?;
        finish(&mut member, |_| Ok(())).context(release.commit)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_half_done_job_finishes_with_shards() -> Result<()> {
    for release in Release::WITH_WORKERS {
        let mut member = prepare(&[FILES])?;
        store::unpack(&release.path(JOB_DATA), &member.folder().join(DATA))?;
        finish(&mut member, |member| {
            remove_old_worker(member)?;
            // The splitters too: the ids of their outputs must still match the marks.
            let file = member.folder().join("job.toml");
            let network = fs::read_to_string(&file)?
                .replace(r#"component = "count""#, r#"component = "count", shards = 3"#)
                .replace(r#"component = "split""#, r#"component = "split", shards = 2"#);
            fs::write(file, network)?;
            member.wait_newest_level()?;
            let applied = member.succeed("network apply job.toml")?.json()?;
            ensure!(applied[0]["outcome"] == "updated", "{applied:?}");
            Ok(())
        })
        .context(release.commit)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_half_done_job_finishes_from_its_backup() -> Result<()> {
    for release in Release::WITH_WORKERS {
        let mut member = prepare(&[FILES])?;
        store::unpack(&release.path(JOB_BACKUP), &member.folder().join(BACKUP))?;
        member
            .succeed(&format!("snapshot restore {BACKUP} --config {CONFIG} --data-dir {DATA}"))?;
        finish(&mut member, remove_old_worker).context(release.commit)?;
    }
    Ok(())
}

/// Waits until its session has expired.
fn remove_old_worker(member: &Member) -> Result<()> {
    until_ok(|| member.succeed("worker leave w1").map(drop))
}

/// Starts the coordinator and runs the job to its end. `change` runs before the first new worker starts.
pub(crate) fn finish(
    member: &mut Member,
    change: impl FnOnce(&Member) -> Result<()>,
) -> Result<()> {
    member.start()?;
    Expected::before_repair(1..=COUNTED).check(member).context("as stored")?;
    change(member)?;

    let worker = member.worker("w2")?;
    let remaining = Expected::before_repair(ACKNOWLEDGED + 1..=LINES).output;
    let delivered = until_ok(|| {
        let missing = &remaining - &output(member)?;
        ensure!(missing.is_empty(), "not delivered: {missing:?}");
        Ok(())
    });
    delivered.with_context(|| worker.log())?;
    // The switch follows the last delivery, and needs a worker that confirms the drain.
    let deployed = until_ok(|| {
        ensure!(!is_pending(member)?, "the deployment is still pending");
        Ok(())
    });
    deployed.with_context(|| worker.log())?;
    worker.stop()?;
    Expected::before_repair(1..=LINES).check(member).context("after resuming")?;
    let repeated = &output(member)? - &remaining;
    ensure!(repeated.is_empty(), "read again from before the stored offset: {repeated:?}");

    fs::remove_file(member.folder().join("broken"))?;
    let worker = member.worker("w3")?;
    member.succeed("network failed job --retry").with_context(|| worker.log())?;
    worker.stop()?;
    Expected::of(1..=LINES, &[]).check(member).context("after retrying the failed messages")
}

/// Whether a change of the job waits for its messages in flight.
pub(crate) fn is_pending(member: &Member) -> Result<bool> {
    let found = rows(member, "kv list networks/job/deploy/pending --keys-only", ["key"])?;
    Ok(!found.is_empty())
}

/// Runs the job until it stalls, kills worker and coordinator, and stores what they left.
pub(crate) fn record(release: Release) -> Result<()> {
    let mut member = prepare(&[FILES])?;
    let worker = stall(&mut member)?;
    worker.kill()?;
    member.succeed(&format!("snapshot save {BACKUP}"))?;
    member.kill();
    store::pack(&member.folder().join(BACKUP), &release.path(JOB_BACKUP))?;
    store::pack(&member.folder().join(DATA), &release.path(JOB_DATA))
}

/// Starts a new cluster and the worker `w1`, and runs the job until it stalls.
pub(crate) fn stall(member: &mut Member) -> Result<WorkerProcess> {
    fs::write(member.folder().join("hold"), "")?;
    member.start()?;
    member.wait_newest_level()?;
    member.succeed("network apply job.toml")?;
    // A short TTL, because the tests wait for this session to expire.
    let worker = WorkerProcess::start(member.command()?, "w1", "5s")?;
    let stalled = until_ok(|| {
        let offsets = rows(member, "kv list networks/job/position/", ["value"])?;
        let ready = offsets.iter().filter(|[it]| it.starts_with(&format!("{ACKNOWLEDGED} ")));
        ensure!(ready.count() == SOURCES.len(), "offsets are {offsets:?}");
        Expected::before_repair(1..=COUNTED).check(member)
    });
    stalled.with_context(|| worker.log())?;
    Ok(worker)
}

/// A member with the files of these folders, and the job's input.
pub(crate) fn prepare(folders: &[&str]) -> Result<Member> {
    let member = Member::prepare_with(folders)?;
    let text = |source| (1..=LINES).map(|number| line(source, number) + "\n").collect::<Vec<_>>();
    fs::write(member.folder().join("input.txt"), text("file").concat())?;
    fs::create_dir(member.folder().join("input"))?;
    for (index, lines) in text("directory").chunks(LINES_PER_FILE).enumerate() {
        fs::write(member.folder().join(format!("input/part {index}.txt")), lines.concat())?;
    }
    fs::write(member.folder().join("broken"), "")?;
    Ok(member)
}

/// An input line; the stored offsets depend on it. Its source's name is counted twice, which makes two
/// equal messages with different ids.
fn line(source: &str, number: usize) -> String {
    let word = match number % 20 {
        7 => "garbled",
        13 => "poison",
        _ => ["ash", "birch", "cedar", "elm", "fir"][number % 5],
    };
    format!("{source} {number} {source} {word} {source}")
}

fn output(member: &Member) -> Result<BTreeSet<String>> {
    let text = fs::read_to_string(member.folder().join("output.txt")).context("no output")?;
    Ok(text.lines().map(str::to_owned).collect())
}

/// Text fields of each row that a command prints, sorted.
pub(crate) fn rows<const N: usize>(
    member: &Member,
    line: &str,
    fields: [&str; N],
) -> Result<Vec<[String; N]>> {
    let mut rows = Vec::new();
    for row in member.succeed(line)?.json()? {
        rows.push(fields.map(|field| row[field].as_str().unwrap_or("(missing)").to_owned()));
    }
    rows.sort();
    Ok(rows)
}
