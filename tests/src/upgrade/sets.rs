//! Shard sets that the old release stores as networks, and that are served while they are converted to records.
//!
//! | set | during the upgrade | afterwards |
//! | --- | --- | --- |
//! | `growing` | a new sidecar is in the middle of a resize | converted with the same tokens; the resize finishes |
//! | `waiting` | an old sidecar serves it | served with the same tokens, and converted once that sidecar has stopped |
//! | `merged` | two of its four partitions are merged | converted, with four shards |

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{
    Binaries, Release,
    tls::{ADMIN, Tls},
    worker::{TTL, command_in},
};
use crate::{
    cluster::Cluster,
    command::{Ran, finish},
    wait::until_ok,
};

const SERVED: [&str; 2] = ["growing", "waiting"];

/// The sets and their workers. Its methods block. Ends with [`Sets::end`].
pub(super) struct Sets<'a> {
    commands: Commands<'a>,
    new_sidecar: Process,
    old_sidecar: Process,
    /// The ids, owners and tokens of the served sets under the old coordinators.
    owners: Vec<Value>,
}

struct Commands<'a> {
    binaries: Binaries<'a>,
    folder: PathBuf,
    endpoints: String,
    tls: Tls,
}

/// A command that runs during the test. It is killed when it is dropped, which ends the program of a sidecar too.
struct Process {
    child: Child,
    log: PathBuf,
}

impl<'a> Sets<'a> {
    /// Creates the sets under old coordinators.
    pub(super) fn start(cluster: &Cluster, binaries: Binaries<'a>) -> Result<Self> {
        let folder = cluster.folder().join("sets");
        fs::create_dir(&folder)?;
        fs::write(folder.join("sets.py"), include_str!("sets.py"))?;
        fs::write(folder.join("stuck"), "")?;
        let commands =
            Commands { binaries, folder, endpoints: cluster.endpoints(), tls: Tls::of(cluster) };

        let new_sidecar = commands.sidecar(Release::New, "growing")?;
        let old_sidecar = commands.sidecar(Release::Old, "waiting")?;
        commands.run(Release::Old, "shards create merged 4")?.json()?;
        commands.run(Release::Old, "partition merge merged/0 merged/1")?.json()?;
        commands.wait_serving("growing", 2).with_context(|| new_sidecar.log())?;
        commands.wait_serving("waiting", 2).with_context(|| old_sidecar.log())?;
        // The command waits for the end of the resize, which continues without it.
        let resize = commands.command(Release::Old, "shards resize growing 4")?;
        let resize = Process::start(resize, commands.folder.join("resize.log"))?;
        until_ok(|| commands.check_splitting()).with_context(|| resize.log())?;

        let owners = commands.owners()?;
        Ok(Self { commands, new_sidecar, old_sidecar, owners })
    }

    /// Checks the conversions under new coordinators, and lets the resize finish. Returns a summary.
    pub(super) fn check_converted(&self) -> Result<String> {
        let commands = &self.commands;
        commands.wait_converted("growing")?;
        commands.wait_converted("merged")?;
        ensure!(!commands.is_converted("waiting")?, "a set was taken from its old worker");
        let owners = commands.owners()?;
        ensure!(owners == self.owners, "the owners were {:?}, and are {owners:?}", self.owners);
        commands.wait_serving("waiting", 2).with_context(|| self.old_sidecar.log())?;

        commands.check_splitting()?;
        fs::remove_file(commands.folder.join("stuck"))?;
        Ok(format!("sets: same owners and tokens after the conversion: {}", Value::from(owners)))
    }

    /// Checks the resize and the repair, and upgrades the last set. Returns a summary.
    pub(super) fn end(self) -> Result<String> {
        let Self { commands, new_sidecar, mut old_sidecar, .. } = self;
        commands.wait_serving("growing", 4).with_context(|| new_sidecar.log())?;
        let merged = commands.run(Release::New, "partition list --network merged")?.json()?;
        ensure!(merged.len() == 4, "the merged set has the partitions {merged:?}");

        kill_process(Pid::from_child(&old_sidecar.child), Signal::TERM)?;
        ensure!(old_sidecar.wait()?, "the old sidecar failed to stop\n{}", old_sidecar.log());
        commands.wait_converted("waiting")?;
        let mut late = commands.sidecar(Release::Old, "waiting")?;
        ensure!(!late.wait()?, "the old sidecar exited without an error\n{}", late.log());
        let log = late.log();
        let advice = log.lines().find(|line| line.contains("upgrade"));
        let advice = advice.with_context(|| format!("there is no advice to upgrade:\n{log}"))?;
        Ok(format!(
            "sets: the resize has finished, the merge is repaired; an old sidecar: {advice}"
        ))
    }
}

impl Commands<'_> {
    fn command(&self, release: Release, line: &str) -> Result<Command> {
        let mut command = command_in(&self.folder, self.binaries.of(release), &self.endpoints)?;
        self.tls.authenticate(command.args(line.split(' ')), ADMIN);
        Ok(command)
    }

    fn run(&self, release: Release, line: &str) -> Result<Ran> {
        finish(self.command(release, line)?.args(["--output", "json", "--timeout", "60s"]))
    }

    fn sidecar(&self, release: Release, set: &str) -> Result<Process> {
        let log = self.folder.join(set).with_extension("log");
        let line = format!("sidecar {set} --shards 2 --resizable --ttl {TTL} --handoff-timeout 1h");
        let mut command = self.command(release, &line)?;
        command.args(["--", "python3", "sets.py"]);
        Process::start(command, log)
    }

    fn check_splitting(&self) -> Result<()> {
        let shown = self.run(Release::New, "shards show growing")?.json()?;
        ensure!(shown[0]["splitting"] == 2, "the resize is not in progress: {shown:?}");
        Ok(())
    }

    fn owners(&self) -> Result<Vec<Value>> {
        let mut owners = Vec::new();
        for set in SERVED {
            for row in self.run(Release::Old, &format!("partition list --network {set}"))?.json()? {
                owners.push(json!([row["id"], row["owner"], row["token"]]));
            }
        }
        Ok(owners)
    }

    fn wait_serving(&self, set: &str, count: u32) -> Result<()> {
        until_ok(|| {
            let shown = self.run(Release::New, &format!("shards show {set}"))?.json()?;
            ensure!(shown[0]["serving"] == count && shown[0]["splitting"] == 0, "{shown:?}");
            Ok(())
        })
    }

    /// The old release reads the network of a set, as its library does.
    fn is_converted(&self, set: &str) -> Result<bool> {
        let ran = self.run(Release::Old, &format!("network get {set}"))?;
        ensure!(ran.code == 0 || ran.stderr.contains("upgrade"), "{ran:?}");
        Ok(ran.code != 0)
    }

    fn wait_converted(&self, set: &str) -> Result<()> {
        until_ok(|| {
            ensure!(self.is_converted(set)?, "the set {set} is not converted");
            Ok(())
        })
    }
}

impl Process {
    fn start(mut command: Command, log: PathBuf) -> Result<Self> {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        Ok(Self { child: command.spawn()?, log })
    }

    /// Waits until it has exited, and returns whether it has succeeded.
    fn wait(&mut self) -> Result<bool> {
        let status = until_ok(|| self.child.try_wait()?.context("the command does not exit"));
        Ok(status.with_context(|| self.log())?.success())
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Nothing can be done about a child that has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
