//! A `quorate worker run` process of any release, on loopback. Killed when it is dropped.

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::wait::until_ok;

/// A session TTL that outlasts elections on a loaded machine.
pub const TTL: &str = "20s";
/// Number of log lines in an error message.
const LOG_LINES: usize = 20;

/// See the module.
#[derive(Debug)]
pub struct WorkerProcess {
    child: Child,
    log: PathBuf,
}

impl WorkerProcess {
    /// Runs `quorate`, a command from [`command_in`], as a worker with the `components.toml` of its
    /// directory and the label `host=NAME`. Waits until it has registered.
    ///
    /// # Errors
    /// When it cannot be started, or does not register in time.
    pub fn start(mut quorate: Command, name: &str, ttl: &str) -> Result<Self> {
        let folder = quorate.get_current_dir().context("a worker needs a directory")?;
        let log = folder.join(format!("{name}.log"));
        let file = File::create(&log)?;
        quorate.args(["--output", "json", "worker", "run", "--name", name, "--ttl", ttl]);
        quorate.args(["--components", "components.toml", "--labels", &format!("host={name}")]);
        quorate.args(["--listen", "127.0.0.1:0"]);
        quorate.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let worker = Self { child: quorate.spawn()?, log };
        until_ok(|| worker.event("registered")).with_context(|| worker.log())?;
        Ok(worker)
    }

    /// Stops it gracefully (SIGTERM).
    ///
    /// # Errors
    /// When it does not exit successfully in time.
    pub fn stop(mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let status = until_ok(|| self.child.try_wait()?.context("the worker does not exit"));
        let status = status.with_context(|| self.log())?;
        ensure!(status.success(), "the worker exited with {status}\n{}", self.log());
        Ok(())
    }

    /// Kills it (SIGKILL).
    ///
    /// # Errors
    /// When it had already exited.
    pub fn kill(mut self) -> Result<()> {
        ensure!(self.child.try_wait()?.is_none(), "the worker had exited\n{}", self.log());
        Ok(self.child.kill()?)
    }

    /// The end of its log, for an error message.
    #[must_use]
    pub fn log(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n  ");
        format!("{}:\n  {end}\n", self.log.display())
    }

    fn event(&self, name: &str) -> Result<Value> {
        let text = fs::read_to_string(&self.log)?;
        let mut events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.find(|event| event["event"] == name).with_context(|| format!("no event {name}"))
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        // Nothing can be done about a child that has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A `quorate` command that runs in `folder`, uses `endpoints`, and inherits no `QUORATE_*` variable but `QUORATE_RUN_DIR`.
///
/// # Errors
/// When the binary does not exist.
pub fn command_in(folder: &Path, binary: &Path, endpoints: &str) -> Result<Command> {
    let found = binary.canonicalize().with_context(|| format!("no binary {}", binary.display()))?;
    let mut command = Command::new(found);
    for (name, _) in env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
        command.env_remove(name);
    }
    command.envs(env::var_os("QUORATE_RUN_DIR").map(|dir| ("QUORATE_RUN_DIR", dir)));
    command.env("QUORATE_ENDPOINTS", endpoints).env_remove("RUST_LOG").current_dir(folder);
    Ok(command)
}
