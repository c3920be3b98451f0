//! The command line.
//!
//! Owns names, defaults and the choice of the binary under test. Must not know how a run is made.

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, bail};
use clap::{Args, Parser, Subcommand};
use quorate_core::base::duration;

use crate::{
    history::Minimum,
    nemesis::fault::FaultClass,
    net::{NODES_MAX, tool},
    program::args::ProgramArgs,
    workload::{Workload, client::Reads},
};

/// Runs real coordinators on separate virtual hosts, injects network and process faults, and checks
/// the history that clients observed.
#[derive(Debug, Parser)]
#[command(name = "quorate-jepsen", version, after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Reads whole seconds, from 5 to a day.
fn seconds(text: &str) -> Result<u64, String> {
    let millis = duration::millis(text, 1_000).ok_or(duration::RULE)?;
    let seconds = Some(millis / 1_000).filter(|seconds| seconds * 1_000 == millis);
    let in_bounds = seconds.filter(|seconds| (5..=86_400).contains(seconds));
    in_bounds.ok_or_else(|| "must be whole seconds, from 5s to 24h".to_owned())
}

const AFTER_HELP: &str = "\
Exit codes: 0 valid, 1 invalid, 2 unknown (not a pass), 3 this machine cannot run it (all of it),
64 wrong usage. The last line of `run` and `check` is always
verdict=valid|invalid|unknown ops=N faults=N leader_changes=N

Examples:
  quorate-jepsen run --workload register --nemesis partition,kill --time 60 --nodes 5 --seed 1
  quorate-jepsen run --workers 3 --shards 16 --nemesis partition,kill,pause -- node worker.mjs";

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Runs a workload, or your own program, under faults and checks its history. Needs Linux; no root.
    Run(Box<RunArgs>),
    /// Runs every workload under every class of faults, one after the other.
    Matrix(Box<MatrixArgs>),
    /// Lists workloads and faults, and which of them this machine can run.
    List,
    /// Checks a history that a run has saved.
    Check(CheckArgs),
}

/// Arguments of `run`.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The workload that clients run.
    #[arg(long, value_enum, default_value = "register")]
    pub(crate) workload: Workload,
    /// The fault classes to mix. With your own program, partition, kill, pause and restart hit its copies too.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "partition,kill")]
    pub(crate) nemesis: Vec<FaultClass>,
    /// How long faults are injected, in seconds or with a unit. The run continues for a bounded time
    /// while its coverage is incomplete. Recovery and checking take extra time.
    #[arg(long, value_name = "DURATION", default_value_t = 60, value_parser = seconds)]
    pub(crate) time: u64,
    /// Number of coordinators [default: 5, or 3 with your own program].
    #[arg(long, value_parser = clap::value_parser!(u64).range(3..=NODES_MAX))]
    nodes: Option<u64>,
    /// Seeds the choice of faults and operations [default: random].
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// The binary under test [default: next to this program, else in target/release, target/debug or PATH].
    #[arg(long, value_name = "PATH", env = "QUORATE_BIN", hide_env_values = true)]
    pub(crate) quorate: Option<PathBuf>,
    /// The service of the workload `shards` [default: example_carts, found like the binary under test].
    #[arg(long, value_name = "PATH")]
    pub(crate) service: Option<PathBuf>,
    /// Where history, results and logs go; must not hold an earlier run [default: a new directory
    /// in target/jepsen, or in ./jepsen-store].
    #[arg(long, value_name = "DIR")]
    pub(crate) store: Option<PathBuf>,
    /// Total operations per second, over all clients.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(crate) rate: u64,
    /// Number of clients, assigned to the coordinators round-robin [default: two for each
    /// coordinator; shards: ten].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=200))]
    pub(crate) clients: Option<u64>,
    /// Read consistency. A run with local reads must be invalid, which shows that the checker
    /// detects stale reads.
    #[arg(long, value_enum, default_value = "linearizable")]
    pub(crate) reads: Reads,
    /// Timeout of each operation, in milliseconds.
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u64).range(50..=60_000))]
    pub(crate) op_timeout_ms: u64,
    /// Use mutual TLS on all connections, between coordinators too, with generated certificates.
    /// The class `cpu` implies it, except with --python.
    #[arg(long)]
    pub(crate) tls: bool,
    /// Give all clients only the address of a TCP load balancer without health checks. Six more
    /// clients hold locks, and must not lose them while they can reach a member with a quorum.
    #[arg(long)]
    pub(crate) one_address: bool,
    /// Run the workers of the workload `messages` in Python: the interpreter, with the package
    /// `quorate` installed.
    #[arg(long, value_name = "PATH", conflicts_with = "tls")]
    pub(crate) python: Option<PathBuf>,
    /// In the workloads `ownership` and `shards`: turn on all ownership policies, and cordon, pin and
    /// resume at random.
    #[arg(long)]
    pub(crate) policies: bool,
    /// Save the history as Jepsen's EDN too.
    #[arg(long)]
    pub(crate) edn: bool,
    /// Keep the coordinators' data of a valid run too.
    #[arg(long)]
    pub(crate) keep_data: bool,
    /// Minimum number of completed operations for a conclusive run [default: five per second (lock,
    /// ownership, connection and allocation: one), or 5% of the rate if that is less; cpu: a fifth;
    /// your own program: one logged act or operation, or none with --check].
    #[arg(long)]
    pub(crate) min_ops: Option<u64>,
    /// Minimum number of faults for a conclusive run [default: one in 12 s, or in 30 s for classes
    /// that take long (cpu, slow_follower: 150 s), and one of each class].
    #[arg(long)]
    pub(crate) min_faults: Option<u64>,
    /// Minimum number of leader changes for a conclusive run [default: one in 30 s, at least one;
    /// membership, compact, links, dns and mtu: one; none for classes that leave the leader in
    /// place]. Unless it is 0, each class that should cause elections must cause one.
    #[arg(long)]
    pub(crate) min_leader_changes: Option<u64>,
    #[command(flatten)]
    program: ProgramArgs,
}

/// Arguments of `matrix`.
#[derive(Debug, Args)]
pub(crate) struct MatrixArgs {
    /// The results file, one JSON object per line. Runs that it lists are skipped [default: a new
    /// one where `run` puts its results].
    #[arg(long, value_name = "FILE")]
    pub(crate) resume: Option<PathBuf>,
    /// How long faults are injected in each run, in seconds or with a unit.
    #[arg(long, value_name = "DURATION", default_value_t = 60, value_parser = seconds)]
    pub(crate) time: u64,
    /// Number of coordinators.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=NODES_MAX))]
    pub(crate) nodes: u64,
    /// The workloads [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// The classes of faults [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    nemeses: Vec<FaultClass>,
    /// Seeds the first run; each further one has the next number [default: random].
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// How many runs go on at once. Each has its own network, but they share the CPU and the disk.
    #[arg(long, value_name = "N", default_value_t = NonZeroUsize::MIN)]
    pub(crate) jobs: NonZeroUsize,
    /// Succeed even if this machine has to skip some runs.
    #[arg(long)]
    pub(crate) allow_skips: bool,
    /// Repeat the runs in the file that are not valid.
    #[arg(long)]
    pub(crate) again: bool,
    /// Output file for the table [default: next to the results file].
    #[arg(long, value_name = "FILE")]
    pub(crate) table: Option<PathBuf>,
    /// The binary under test, as for `run`.
    #[arg(long, value_name = "PATH")]
    pub(crate) quorate: Option<PathBuf>,
}

/// Arguments of `check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The history: history.jsonl of a run, or its directory.
    pub(crate) history: PathBuf,
    /// Also write it as Jepsen's EDN to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) edn: Option<PathBuf>,
}

impl MatrixArgs {
    /// The workloads, all unless some are named.
    pub(crate) fn workloads(&self) -> Vec<Workload> {
        if self.workloads.is_empty() { Workload::ALL.to_vec() } else { self.workloads.clone() }
    }

    /// The classes of faults, all unless some are named.
    pub(crate) fn nemeses(&self) -> Vec<FaultClass> {
        if self.nemeses.is_empty() { FaultClass::ALL.to_vec() } else { self.nemeses.clone() }
    }

    /// The arguments that name some workloads and classes, as they follow others.
    pub(crate) fn only(&self) -> String {
        let workloads: Vec<&str> = self.workloads.iter().map(|one| one.name()).collect();
        let nemeses: Vec<&str> = self.nemeses.iter().map(|one| one.name()).collect();
        let some = [("workloads", workloads), ("nemeses", nemeses)];
        let named = some.iter().filter(|(_, names)| !names.is_empty());
        named.map(|(what, names)| format!(" --{what} {}", names.join(","))).collect()
    }

    /// The file of results; the directory that it is in exists afterwards.
    pub(crate) fn results(&self) -> anyhow::Result<PathBuf> {
        let file = self.resume.clone().unwrap_or_else(|| {
            let began = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            default_stores().join(format!("matrix-{}.jsonl", began.as_secs()))
        });
        let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty());
        let dir = dir.unwrap_or_else(|| Path::new("."));
        std::fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
        let name = file.file_name().with_context(|| file.display().to_string())?;
        Ok(visible_inside(dir)?.join(name))
    }
}

impl RunArgs {
    /// The user's program, if one is tested instead of a workload.
    pub(crate) fn program(&self) -> Option<&ProgramArgs> {
        (!self.program.command.is_empty()).then_some(&self.program)
    }

    /// The workload's name in the history.
    pub(crate) fn name(&self) -> &'static str {
        self.program().map_or(self.workload.name(), |_| "program")
    }

    /// The number of coordinators.
    pub(crate) fn nodes(&self) -> u64 {
        self.nodes.unwrap_or_else(|| {
            self.program().map_or(5, |it| if it.embedded { it.workers } else { 3 })
        })
    }

    /// Whether the coordinators run inside the copies of a program.
    pub(crate) fn is_embedded(&self) -> bool {
        self.program.embedded || self.workload == Workload::Shards
    }

    /// Whether the run can have faults of this class.
    pub(crate) fn supports(&self, class: FaultClass) -> bool {
        self.program().map_or_else(|| self.workload.supports(class), |it| it.supports(class))
    }

    /// How long faults are made.
    pub(crate) const fn length(&self) -> Duration {
        Duration::from_secs(self.time)
    }

    /// Whether connections use TLS. Its handshakes are what `cpu` tests, but Python workers have none.
    pub(crate) fn has_tls(&self) -> bool {
        self.tls || (self.classes().contains(&FaultClass::Cpu) && self.python.is_none())
    }

    /// How many clients.
    pub(crate) fn clients(&self) -> u64 {
        // A paused owner must have requests in flight, or its fencing is not tested.
        let each = if self.workload == Workload::Shards { 10 } else { 2 };
        self.clients.unwrap_or(each * self.nodes())
    }

    /// The classes of faults, each once; a mixed run has no others.
    pub(crate) fn classes(&self) -> Vec<FaultClass> {
        if self.nemesis.contains(&FaultClass::Mixed) {
            return vec![FaultClass::Mixed];
        }
        let mut classes = self.nemesis.clone();
        classes.retain(|class| *class != FaultClass::None);
        classes.sort_unstable();
        classes.dedup();
        classes
    }

    /// What the run must reach to mean something.
    pub(crate) fn minimum(&self) -> Minimum {
        let classes = self.classes();
        // Half of the faults of a service outlast a session.
        let is_service = self.is_embedded() || self.program().is_some();
        let seconds =
            if is_service || classes.iter().any(|class| class.takes_long()) { 30 } else { 12 };
        // `cpu` suspends the workload for most of a run, and one of its faults can outlast the run.
        let thinned = if classes.contains(&FaultClass::Cpu) { 5 } else { 1 };
        // So can one of `slow_follower`.
        let seconds = if classes.contains(&FaultClass::SlowFollower) { 150 } else { seconds };
        // A run too short for a turn of every class must still meet a fault.
        let faults = match self.time {
            _ if classes.is_empty() => 0,
            0..15 => 1,
            time => (time / seconds / thinned).max(classes.len() as u64),
        };
        let changes = classes.iter().map(|class| class.leader_changes(self.time)).max();
        let changes = changes.map(|changes| if is_service { changes.min(1) } else { changes });
        // A short run that needs no fault tests only the start.
        let is_start_only = self.time < 15 && self.min_faults == Some(0);
        let ops = match self.program() {
            // A program that does nothing violates nothing, so its log or its check must show some work.
            Some(program) => u64::from(program.check.is_none()),
            None => self.time * self.rate.min(self.workload.rate_expected()) / 20 / thinned,
        };
        let leader_changes =
            if is_start_only || self.program().is_some() { 0 } else { changes.unwrap_or(0) };
        Minimum {
            ops: self.min_ops.unwrap_or(ops),
            faults: self.min_faults.unwrap_or(faults),
            leader_changes: self.min_leader_changes.unwrap_or(leader_changes),
        }
    }

    /// Rejects options that the workload does not support.
    pub(crate) fn validate(&self) -> anyhow::Result<()> {
        let workload = self.name();
        if let Some(program) = self.program.command.first() {
            let exists = if program.contains('/') {
                Path::new(program).is_file()
            } else {
                program == "quorate" || tool::is_installed(program)
            };
            anyhow::ensure!(exists, "the program {program} was not found");
            anyhow::ensure!(self.nodes() >= 3, "--embedded needs at least three workers");
        }
        if let Some(class) = self.nemesis.iter().find(|class| !self.supports(**class)) {
            bail!("the workload {workload} does not run under --nemesis {}", class.name());
        }
        if self.tls && self.is_embedded() {
            bail!("the workload {workload} does not run with --tls");
        }
        Ok(())
    }

    /// The binary under test.
    pub(crate) fn binary(&self) -> anyhow::Result<PathBuf> {
        match self.workload {
            Workload::Shards => Self::find("example_carts", "--service", self.service.as_ref()),
            _ => self.command(),
        }
    }

    /// The `quorate` command under test.
    pub(crate) fn command(&self) -> anyhow::Result<PathBuf> {
        Self::find("quorate", "--quorate", self.quorate.as_ref())
    }

    fn find(name: &str, flag: &str, given: Option<&PathBuf>) -> anyhow::Result<PathBuf> {
        let own = std::env::current_exe().context("find the program itself")?;
        let beside = own.parent().map(|dir| dir.join(name));
        let candidates: Vec<PathBuf> = match given {
            Some(path) => vec![path.clone()],
            None => beside
                .into_iter()
                .chain(["target/release", "target/debug"].map(|dir| Path::new(dir).join(name)))
                .chain(tool::find(name))
                .collect(),
        };
        let found = candidates.iter().find(|path| path.is_file());
        match found {
            Some(path) => visible_inside(path),
            None => {
                let tried: Vec<String> =
                    candidates.iter().map(|path| path.display().to_string()).collect();
                let elsewhere = if given.is_some() { "" } else { ", or in PATH" };
                bail!(
                    "no {name} binary at {}{elsewhere}; install it, build it (cargo build --bin {name}) or name it \
                     ({flag} PATH)",
                    tried.join(", ")
                )
            }
        }
    }

    /// The directory for results, created.
    pub(crate) fn store_dir(&self, run: &str) -> anyhow::Result<PathBuf> {
        let dir = match &self.store {
            Some(dir) => dir.clone(),
            None => create_unique(&default_stores(), run)?,
        };
        std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        if dir.join("history.jsonl").exists() {
            bail!("{} holds an earlier run", dir.display());
        }
        visible_inside(&dir)
    }
}

/// Creates a directory with this name, or with a number after it if another run has the name.
fn create_unique(parent: &Path, name: &str) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(parent).with_context(|| format!("create {}", parent.display()))?;
    let mut dir = parent.join(name);
    let mut number = 1;
    while let Err(error) = std::fs::create_dir(&dir) {
        if error.kind() != std::io::ErrorKind::AlreadyExists {
            return Err(error).with_context(|| format!("create {}", dir.display()));
        }
        number += 1;
        dir = parent.join(format!("{name}-{number}"));
    }
    Ok(dir)
}

/// `target/jepsen` when run from a build, else `./jepsen-store`.
fn default_stores() -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    let build = own.parent().filter(|dir| dir.ends_with("debug") || dir.ends_with("release"));
    match build.and_then(Path::parent) {
        Some(target) => target.join("jepsen"),
        None => PathBuf::from("jepsen-store"),
    }
}

/// What the harness mounts over.
const HIDDEN: [&str; 2] = ["/run", "/dev/shm"];

/// The absolute path, unless the harness's own directories would hide it.
fn visible_inside(path: &Path) -> anyhow::Result<PathBuf> {
    let path = path.canonicalize().with_context(|| path.display().to_string())?;
    if HIDDEN.iter().any(|hidden| path.starts_with(hidden)) {
        bail!(
            "{}: nothing below {} is visible inside the harness's namespaces",
            path.display(),
            HIDDEN.join(" or ")
        );
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(extra: &[&str]) -> RunArgs {
        let arguments = ["quorate-jepsen", "run"].iter().chain(extra);
        match Arguments::try_parse_from(arguments).unwrap().command {
            Command::Run(run) => *run,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn classes_are_separated_by_commas() {
        let run = run(&["--nemesis", "pause,partition,pause", "--nodes", "3"]);
        assert_eq!(run.classes(), [FaultClass::Partition, FaultClass::Pause]);
        assert_eq!(run.clients(), 6);
    }

    #[test]
    fn mixed_is_all_and_none_is_nothing() {
        assert_eq!(run(&["--nemesis", "kill,mixed"]).classes(), [FaultClass::Mixed]);
        assert_eq!(run(&["--nemesis", "none"]).classes(), []);
    }

    #[test]
    fn minimums_follow_the_length() {
        let minimum = run(&["--time", "60"]).minimum();
        assert_eq!((minimum.ops, minimum.faults, minimum.leader_changes), (300, 5, 2));
        assert_eq!(run(&["--time", "60", "--workload", "lock"]).minimum().ops, 60);
        let minimum = run(&["--nemesis", "slow_disk,clock"]).minimum();
        assert_eq!((minimum.faults, minimum.leader_changes), (2, 2));
        assert_eq!(run(&["--nemesis", "disk"]).minimum().leader_changes, 0);
        let minimum = run(&["--nemesis", "loss"]).minimum();
        assert_eq!((minimum.faults, minimum.leader_changes), (5, 0));
        let minimum = run(&["--nemesis", "membership"]).minimum();
        assert_eq!((minimum.faults, minimum.leader_changes), (2, 1));
        assert_eq!(run(&["--time", "10"]).minimum().leader_changes, 1);
        assert_eq!(run(&["--time", "5", "--min-faults", "0"]).minimum().leader_changes, 0);
        let minimum = run(&["--nemesis", "none"]).minimum();
        assert_eq!((minimum.ops, minimum.faults, minimum.leader_changes), (300, 0, 0));
        let minimum = run(&["--time", "20", "--min-ops", "7"]).minimum();
        assert_eq!((minimum.ops, minimum.faults, minimum.leader_changes), (7, 2, 1));
    }

    #[test]
    fn a_program_must_log_work_unless_it_has_a_check_or_that_is_waived() {
        assert_eq!(run(&["--", "worker"]).minimum().ops, 1);
        assert_eq!(run(&["--check", "verify", "--", "worker"]).minimum().ops, 0);
        assert_eq!(run(&["--min-ops", "0", "--", "worker"]).minimum().ops, 0);
    }

    #[test]
    fn a_workload_rejects_what_it_does_not_support() {
        assert!(run(&["--workload", "shards", "--nemesis", "wipe,pause"]).validate().is_ok());
        assert!(run(&["--workload", "shards", "--nemesis", "membership"]).validate().is_err());
        assert!(run(&["--workload", "shards", "--tls"]).validate().is_err());
        assert!(run(&["--nemesis", "wipe"]).validate().is_err());
    }

    #[test]
    fn a_store_is_not_used_twice() {
        let directory = tempfile::tempdir().unwrap();
        let run = run(&["--store", directory.path().to_str().unwrap()]);
        assert!(run.store_dir("x").is_ok());
        std::fs::write(directory.path().join("history.jsonl"), "").unwrap();
        let error = run.store_dir("x").unwrap_err().to_string();
        assert!(error.contains("earlier run"), "{error}");
    }

    #[test]
    fn runs_with_one_name_get_separate_directories() {
        let directory = tempfile::tempdir().unwrap();
        let parent = directory.path().join("stores");
        let created = [(); 3].map(|()| create_unique(&parent, "run").unwrap());
        assert_eq!(created, ["run", "run-2", "run-3"].map(|name| parent.join(name)));
    }

    #[test]
    fn a_missing_binary_is_told() {
        let error = run(&["--quorate", "/nonexistent/quorate"]).binary().unwrap_err().to_string();
        assert!(error.contains("/nonexistent/quorate") && error.contains("cargo build"), "{error}");
    }
}
