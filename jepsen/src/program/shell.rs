//! Runs one of the user's shell commands, with its output in a file.

use std::{fs::File, path::PathBuf, process::ExitStatus, time::Duration};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::{
    process::Child,
    time::{sleep, timeout},
};

use crate::{
    cluster::{launch::Launch, node::tail},
    net::tool,
};

const EXIT_WITHIN: Duration = Duration::from_secs(120);
const STOP_WITHIN: Duration = Duration::from_secs(5);
/// A shell's exit codes for a command that is not executable, or not found.
const NOT_RUN: [i32; 2] = [126, 127];

/// The command of the option `--NAME`. Its output goes to `NAME.log`.
pub(super) struct Shell {
    name: &'static str,
    output: PathBuf,
    child: Child,
    group: Pid,
}

impl Shell {
    pub(super) fn start(launch: &Launch, name: &'static str, line: &str) -> anyhow::Result<Self> {
        let output = launch.log.with_file_name(format!("{name}.log"));
        let file = File::create(&output).with_context(|| format!("create {}", output.display()))?;
        let child = launch.shell(line).stdout(file.try_clone()?).stderr(file).spawn();
        let child = child.with_context(|| format!("start --{name}"))?;
        let group = tool::pid(&child).context("a new process has an id")?;
        Ok(Self { name, output, child, group })
    }

    /// Waits for its end, and describes a failure. An error: it could not be run.
    pub(super) async fn wait(&mut self) -> anyhow::Result<Option<String>> {
        let status = self.child.wait().await?;
        anyhow::ensure!(
            !status.code().is_some_and(|it| NOT_RUN.contains(&it)),
            self.describe(status)
        );
        Ok((!status.success()).then(|| self.describe(status)))
    }

    /// Like [`Shell::wait`], with a timeout.
    pub(super) async fn finish(mut self) -> anyhow::Result<Option<String>> {
        let ended = timeout(EXIT_WITHIN, self.wait()).await;
        ended.ok().with_context(|| format!("--{} did not end within {EXIT_WITHIN:?}", self.name))?
    }

    /// Sends SIGTERM to its process group, and kills what does not end.
    pub(super) async fn stop(mut self) {
        // An error: all of its processes have ended.
        let _ = kill_process_group(self.group, Signal::TERM);
        let ended = async {
            drop(self.child.wait().await);
            while test_kill_process_group(self.group).is_ok() {
                // The harness is PID 1, so it inherits the shell's children.
                let _ = rustix::process::waitpgid(self.group, rustix::process::WaitOptions::NOHANG);
                sleep(Duration::from_millis(20)).await;
            }
        };
        if timeout(STOP_WITHIN, ended).await.is_err() {
            let _ = kill_process_group(self.group, Signal::KILL);
        }
    }

    fn describe(&self, status: ExitStatus) -> String {
        format!("--{} failed, {status}\n{}", self.name, tail(&self.output).unwrap_or_default())
            .trim_end()
            .to_owned()
    }
}
