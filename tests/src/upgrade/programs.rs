//! Library programs of both releases that share a shard set with state in memory (`bin/shard_counter.rs`).
//!
//! Each prints every count that it reaches. Nothing was lost if each shard's counts are 1, 2, 3, ... across all programs,
//! each printed once, and the store has the last one.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::PathBuf,
    process::{Child, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use super::{
    Binaries, Release,
    tls::{ADMIN, Tls},
    worker::command_in,
};
use crate::{cluster::Cluster, command::finish, wait::until_ok};

/// The program's file, which is beside the `quorate` of its release.
const PROGRAM: &str = "shard_counter";
/// Number of counts that each program must print after each change.
const COUNTS_PER_STEP: usize = 10;

/// The running programs. Its methods block. Ends with [`Programs::end`].
pub(super) struct Programs<'a> {
    binaries: Binaries<'a>,
    folder: PathBuf,
    endpoints: String,
    tls: Tls,
    running: Vec<Program>,
}

/// Killed when it is dropped.
struct Program {
    name: &'static str,
    process: Child,
}

/// One line of a program's output.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Count {
    shard: u32,
    value: u64,
}

impl<'a> Programs<'a> {
    pub(super) fn new(cluster: &Cluster, binaries: Binaries<'a>) -> Result<Self> {
        let folder = cluster.folder().join("programs");
        fs::create_dir(&folder)?;
        let endpoints = cluster.endpoints();
        Ok(Self { binaries, folder, endpoints, tls: Tls::of(cluster), running: Vec::new() })
    }

    /// Starts a program, and waits until it has taken over shards.
    pub(super) fn start(&mut self, name: &'static str, release: Release) -> Result<String> {
        let binary = self.binaries.of(release).with_file_name(PROGRAM);
        let mut command = command_in(&self.folder, &binary, &self.endpoints)?;
        self.tls.authenticate(command.arg(name), ADMIN);
        command.stdin(Stdio::piped()).stdout(File::create(self.path(name, "counts"))?);
        command.stderr(File::create(self.path(name, "log"))?);
        self.running.push(Program { name, process: command.spawn()? });
        self.progress()
    }

    /// Waits until every program has counted further. Returns a summary.
    pub(super) fn progress(&self) -> Result<String> {
        let mut summary = Vec::new();
        for Program { name, .. } in &self.running {
            let target = self.counts(name)?.len() + COUNTS_PER_STEP;
            let counted = until_ok(|| {
                ensure!(self.counts(name)?.len() >= target, "the program {name} does not count");
                Ok(())
            });
            counted.with_context(|| self.log(name))?;
            summary.push(format!("{name}={target}"));
        }
        Ok(format!("programs {}", summary.join(" ")))
    }

    /// Stops the programs one by one, and checks their counts exactly. Returns a summary.
    pub(super) fn end(mut self) -> Result<String> {
        let mut counts = Vec::new();
        let mut summary = Vec::new();
        while let Some(mut program) = self.running.pop() {
            let name = program.name;
            drop(program.process.stdin.take());
            let status = until_ok(|| program.process.try_wait()?.context("it does not exit"));
            let status = status.with_context(|| self.log(name))?;
            ensure!(status.success(), "the program exited with {status}\n{}", self.log(name));

            let printed = self.counts(name)?;
            let failed_writes = self.log(name).matches("cannot write").count();
            summary.push(format!("{name}={} (failed writes {failed_writes})", printed.len()));
            counts.extend(printed);
            self.progress()?;
        }

        counts.sort();
        let mut totals = BTreeMap::new();
        for Count { shard, value } in counts {
            let total = totals.entry(shard).or_insert(0);
            ensure!(value == *total + 1, "shard {shard} counted {value} after {total}");
            *total = value;
        }
        for prefix in ["counters/saved/", "counters/written/"] {
            let stored = self.stored(prefix)?;
            ensure!(stored == totals, "{prefix} has {stored:?}, expected {totals:?}");
        }
        Ok(format!("programs: counts {}, exact for {} shards", summary.join(" "), totals.len()))
    }

    fn counts(&self, name: &str) -> Result<Vec<Count>> {
        let text = fs::read_to_string(self.path(name, "counts"))?;
        let mut counts = Vec::new();
        // The last line may still be incomplete.
        for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let (shard, value) = line.split_once(' ').with_context(|| line.to_owned())?;
            counts.push(Count { shard: shard.parse()?, value: value.parse()? });
        }
        Ok(counts)
    }

    /// The counts below `prefix`, by shard.
    fn stored(&self, prefix: &str) -> Result<BTreeMap<u32, u64>> {
        let mut command = command_in(&self.folder, self.binaries.new, &self.endpoints)?;
        self.tls.authenticate(&mut command, ADMIN);
        command.args(["--output", "json", "--timeout", "60s", "kv", "list", prefix]);
        let mut stored = BTreeMap::new();
        for entry in finish(&mut command)?.json()? {
            let text = |field: &str| entry[field].as_str().with_context(|| entry.to_string());
            let shard = text("key")?.trim_start_matches(prefix).parse()?;
            stored.insert(shard, text("value")?.parse()?);
        }
        Ok(stored)
    }

    fn log(&self, name: &str) -> String {
        let log = fs::read_to_string(self.path(name, "log")).unwrap_or_default();
        format!("log of the program {name}:\n{log}")
    }

    fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.folder.join(name).with_extension(extension)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Nothing can be done about a child that has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
