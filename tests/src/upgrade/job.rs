//! A stateful job that runs throughout the upgrade, on workers of both releases.
//!
//! ```text
//! input (w1) --> route (w2) --> count (w3) --> sum (w1) --> output (w2)
//! ```
//!
//! The input is a growing file of the numbers 1, 2, 3, ... Labels pin each process to a worker, so every
//! edge crosses between workers. The steps (`steps.py`) trace which release handled which number.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Write as _,
    path::PathBuf,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use quorate_testkit::internal::DEADLINE;
use tokio::task::JoinSet;

use super::{
    Binaries, Release, Shutdown,
    tls::{ADMIN, Tls},
    worker::{TTL, WorkerProcess, command_in},
};
use crate::{
    cluster::Cluster,
    command::{Ran, finish},
    wait::ok_within,
};

/// Number of distinct message keys.
const KEYS: u64 = 7;
/// Interval between two input lines.
const LINE_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of undelivered lines, so that a slow machine keeps up.
const BACKLOG_MAX: u64 = 20;
/// Number of new lines that must pass through the job after each change.
const LINES_PER_STEP: u64 = 10;

const COMPONENTS: &str = r#"
input = { source = { follow = "input.txt" } }
stateless = { command = ["python3", "steps.py"] }
stateful = { command = ["python3", "steps.py"], state = true }
output = { sink = { file = "output.txt" } }
"#;

const NETWORK: &str = r#"
policy = { partitions = 3 }
processes = [
  { id = "input", component = "input", requires = { host = "w1" } },
  { id = "route", component = "stateless", requires = { host = "w2" }, config = KEYS },
  { id = "count", component = "stateful", requires = { host = "w3" } },
  { id = "sum", component = "stateful", requires = { host = "w1" } },
  { id = "output", component = "output", requires = { host = "w2" } },
]
connections = [
  { from = "input", to = "route" },
  { from = "route", to = "count", port = "keyed" },
  { from = "count", to = "sum" },
  { from = "sum", to = "output" },
]
"#;

/// See the module. Its methods block. Ends with [`Job::end`].
pub(super) struct Job<'a> {
    binaries: Binaries<'a>,
    folder: PathBuf,
    endpoints: String,
    tls: Tls,
    workers: BTreeMap<&'static str, (Release, WorkerProcess)>,
    shutdowns: Vec<Shutdown>,
    /// Number of lines in the input.
    lines: Arc<AtomicU64>,
    writer: JoinSet<()>,
}

impl<'a> Job<'a> {
    /// Applies the network and starts its workers, all with the old release.
    pub(super) fn start(cluster: &Cluster, binaries: Binaries<'a>) -> Result<Self> {
        let folder = cluster.folder().join("job");
        fs::create_dir(&folder)?;
        fs::write(folder.join("steps.py"), include_str!("steps.py"))?;
        fs::write(folder.join("components.toml"), COMPONENTS)?;
        fs::write(folder.join("job.toml"), NETWORK.replace("KEYS", &KEYS.to_string()))?;
        let (lines, mut writer) = (Arc::<AtomicU64>::default(), JoinSet::new());
        let input = File::create(folder.join("input.txt"))?;
        writer.spawn(write_input(input, folder.join("output.txt"), lines.clone()));
        let (endpoints, workers, shutdowns) = (cluster.endpoints(), BTreeMap::new(), Vec::new());
        let tls = Tls::of(cluster);
        let mut job = Self { binaries, folder, endpoints, tls, workers, shutdowns, lines, writer };
        for name in ["w1", "w2", "w3"] {
            job.enroll(name)?;
            job.spawn(name, Release::Old)?;
        }
        job.apply(Release::Old)?;
        Ok(job)
    }

    /// Applies the unchanged network with the command line of a release.
    pub(super) fn apply(&self, release: Release) -> Result<()> {
        self.run(release, "network apply job.toml")?;
        self.progress().map(drop)
    }

    /// Shards the stateful processes while messages are counted but unacknowledged.
    pub(super) fn reshard(&self, shards: u32) -> Result<()> {
        let stateful = r#"component = "stateful""#;
        let network = NETWORK.replace(stateful, &format!("{stateful}, shards = {shards}"));
        fs::write(self.folder.join("job.toml"), network.replace("KEYS", &KEYS.to_string()))?;
        let hold = self.hold()?;
        self.run(Release::New, "network apply job.toml")?;
        Ok(fs::remove_file(hold)?)
    }

    /// Stalls `sum` until the returned file is removed, and waits until `count` is ahead of it.
    fn hold(&self) -> Result<PathBuf> {
        let (hold, stalled) = (self.folder.join("hold"), self.folder.join("stalled"));
        File::create(&hold)?;
        self.wait(|| {
            let counted: u64 = self.state("count")?.values().sum();
            let delivered = self.numbers("output.txt")?.len() as u64;
            ensure!(stalled.exists(), "no message has reached `sum`");
            ensure!(counted > delivered, "{counted} lines are counted, {delivered} delivered");
            Ok(())
        })?;
        fs::remove_file(stalled)?;
        Ok(hold)
    }

    /// Replaces a worker while messages are counted but unacknowledged.
    pub(super) fn replace(&mut self, name: &'static str, how: Shutdown, by: Release) -> Result<()> {
        let hold = self.hold()?;
        let (_, worker) = self.workers.remove(name).context("no such worker")?;
        match how {
            Shutdown::Kill => {
                worker.kill()?;
                fs::remove_file(hold)?;
            }
            Shutdown::Graceful => {
                fs::remove_file(hold)?;
                worker.stop()?;
            }
        }
        self.shutdowns.push(how);
        self.spawn(name, by)
    }

    /// Waits until new lines have passed all workers and callers of both releases got a response.
    /// Returns a summary.
    pub(super) fn progress(&self) -> Result<String> {
        let lines = self.lines.load(Ordering::SeqCst) + LINES_PER_STEP;
        self.wait_delivered(lines)?;
        for release in [Release::Old, Release::New] {
            let ran = self.run(release, "network request job route ping")?;
            ensure!(ran.stdout.contains("pong"), "the {release} caller got {ran:?}");
        }
        let workers = self.workers.iter().map(|(name, (release, _))| format!("{name}={release}"));
        Ok(format!("{} delivered={lines}", workers.collect::<Vec<_>>().join(" ")))
    }

    /// Ends the input, stops the workers, and checks the results exactly. Returns a summary.
    pub(super) async fn end(mut self) -> Result<String> {
        self.writer.shutdown().await;
        let lines = self.lines.load(Ordering::SeqCst);
        self.wait_delivered(lines)?;
        while let Some((_, (_, worker))) = self.workers.pop_first() {
            worker.stop()?;
        }
        let (mut counts, mut sums) = (BTreeMap::new(), BTreeMap::new());
        for number in 1..=lines {
            *counts.entry(number % KEYS).or_insert(0) += 1;
            *sums.entry(number % KEYS).or_insert(0) += number;
        }
        let (counted, summed) = (self.state("count")?, self.state("sum")?);
        ensure!(counted == counts, "counts by key are {counted:?}, expected {counts:?}");
        ensure!(summed == sums, "sums by key are {summed:?}, expected {sums:?}");
        let failed = self.run(Release::New, "network failed job")?.json()?;
        ensure!(failed.is_empty(), "messages failed: {failed:?}");
        // Without workers the network would cause alerts, and the store would keep changing.
        self.run(Release::New, "network delete job")?;

        let to_new = self.crossed(Release::Old, Release::New)?;
        let to_old = self.crossed(Release::New, Release::Old)?;
        let kills = self.shutdowns.iter().filter(|how| **how == Shutdown::Kill).count();
        let stops = self.shutdowns.len() - kills;
        let (counted, summed): (u64, u64) = (counted.values().sum(), summed.values().sum());
        Ok(format!(
            "workers: kills={kills} graceful_stops={stops} messages old->new={to_new} new->old={to_old}\n\
             job: lines={lines} counted={counted} sum={summed} failed=0, exact for all {KEYS} keys"
        ))
    }

    /// Number of messages that only `from` can have sent and that `to` received. Fails if none.
    fn crossed(&self, from: Release, to: Release) -> Result<usize> {
        let trace = |step: &str, release: Release| self.numbers(&format!("{step}.{release}"));
        let mut messages = 0;
        for (sender, receiver) in [("route", "count"), ("count", "sum")] {
            let sent = &trace(sender, from)? - &trace(sender, to)?;
            let crossed = sent.intersection(&trace(receiver, to)?).count();
            ensure!(crossed > 0, "no message went from {from} {sender} to {to} {receiver}");
            messages += crossed;
        }
        Ok(messages)
    }

    fn wait_delivered(&self, lines: u64) -> Result<()> {
        self.wait(|| {
            let delivered = self.numbers("output.txt")?;
            let missing = (1..=lines).find(|number| !delivered.contains(number));
            ensure!(missing.is_none(), "line {missing:?} of {lines} is not delivered");
            Ok(())
        })
    }

    fn wait(&self, attempt: impl FnMut() -> Result<()>) -> Result<()> {
        let logs = || self.workers.values().map(|(_, worker)| worker.log()).collect::<String>();
        // After repeated kills of its worker, probation can hold a partition back for over a minute.
        ok_within(2 * DEADLINE, attempt).with_context(logs)
    }

    fn numbers(&self, file: &str) -> Result<BTreeSet<u64>> {
        let text = fs::read_to_string(self.folder.join(file)).with_context(|| file.to_owned())?;
        Ok(text.lines().map(str::parse).collect::<Result<_, _>>()?)
    }

    /// The saved state of a process, by key.
    fn state(&self, process: &str) -> Result<BTreeMap<u64, u64>> {
        let prefix = format!("networks/job/state/{process}/");
        let mut state = BTreeMap::new();
        for entry in self.run(Release::Old, &format!("kv list {prefix}"))?.json()? {
            let text = |field: &str| entry[field].as_str().with_context(|| entry.to_string());
            state
                .insert(text("key")?.trim_start_matches(&prefix).parse()?, text("value")?.parse()?);
        }
        Ok(state)
    }

    /// Gives a worker a certificate, and an account with only the permissions that it needs.
    fn enroll(&self, name: &str) -> Result<()> {
        self.tls.issue(self.binaries.old, &["worker", name, "--address", "127.0.0.1"])?;
        let own = format!("write workers:{name}");
        let mut role = vec!["role", "set", name];
        for permission in [&own, "read workers", "write networks:job"] {
            role.extend(["--allow", permission]);
        }
        self.run_words(Release::Old, &role)?;
        self.run(Release::Old, &format!("account set {name} --role {name}")).map(drop)
    }

    fn spawn(&mut self, name: &'static str, release: Release) -> Result<()> {
        let mut command = self.command(release, name)?;
        command.env("RELEASE", release.to_string());
        self.workers.insert(name, (release, WorkerProcess::start(command, name, TTL)?));
        Ok(())
    }

    fn run(&self, release: Release, line: &str) -> Result<Ran> {
        self.run_words(release, &line.split(' ').collect::<Vec<_>>())
    }

    fn run_words(&self, release: Release, words: &[&str]) -> Result<Ran> {
        let mut command = self.command(release, ADMIN)?;
        command.args(["--output", "json", "--timeout", "60s"]).args(words);
        let ran = finish(&mut command)?;
        ensure!(ran.code == 0, "{release} quorate {}: {ran:?}", words.join(" "));
        Ok(ran)
    }

    fn command(&self, release: Release, account: &str) -> Result<Command> {
        let mut command = command_in(&self.folder, self.binaries.of(release), &self.endpoints)?;
        self.tls.authenticate(&mut command, account);
        Ok(command)
    }
}

/// Appends numbers until it is cancelled. After a write error the job times out waiting for them.
async fn write_input(mut file: File, output: PathBuf, lines: Arc<AtomicU64>) {
    let delivered = || fs::read_to_string(&output).ok()?.lines().next_back()?.parse::<u64>().ok();
    for number in 1_u64.. {
        while number > delivered().unwrap_or(0) + BACKLOG_MAX {
            tokio::time::sleep(LINE_INTERVAL).await;
        }
        if let Err(error) = file.write_all(format!("{number}\n").as_bytes()) {
            eprintln!("cannot write the job's input: {error}");
            return;
        }
        lines.store(number, Ordering::SeqCst);
        tokio::time::sleep(LINE_INTERVAL).await;
    }
}
