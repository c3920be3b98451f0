//! Coordinators as child processes: `quorate serve` three times.
//!
//! Invariant: a child does not outlive this process. It stops at EOF on its standard input, whose
//! write end this process holds. The operating system closes that pipe however this process exits.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_core::MemberId;
use quorate_platform::log;
use tokio::{
    process::{Child, ChildStdin, Command},
    task::JoinSet,
    time,
};

use super::layout::{Layout, Member};

/// How long a child may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// The running children.
#[derive(Debug)]
pub(super) struct Processes {
    /// Each member's process id.
    pub(super) pids: Vec<(MemberId, u32)>,
    /// The children's standard inputs. Closing them stops the children.
    stdins: Vec<ChildStdin>,
    /// One task per child, which owns it and waits for its exit. Aborting the task kills the child.
    waiting: JoinSet<(MemberId, io::Result<ExitStatus>)>,
}

impl Processes {
    /// Starts a child for each member.
    ///
    /// # Errors
    /// Fails if a child cannot be started. Those already started are stopped.
    pub(super) fn start(layout: &Layout, log_arguments: &[String]) -> Result<Self> {
        let mut processes = Self { pids: Vec::new(), stdins: Vec::new(), waiting: JoinSet::new() };
        for member in &layout.members {
            let mut child = spawn(member, log_arguments)
                .with_context(|| format!("cannot start coordinator {}", member.id()))?;
            let id = member.id();
            processes.pids.extend(child.id().map(|pid| (id, pid)));
            // Take stdin first, because `Child::wait` would close it.
            processes.stdins.extend(child.stdin.take());
            processes.waiting.spawn(async move { (id, child.wait().await) });
        }
        Ok(processes)
    }

    /// Waits until a child exits, and returns its member id and exit status. Returns `None` if all
    /// have exited.
    pub(super) async fn ended(&mut self) -> Option<(MemberId, String)> {
        let (id, status) = self.waiting.join_next().await?.ok()?;
        Some((id, status.map_or_else(|error| error.to_string(), |it| it.to_string())))
    }

    /// Returns the number of children still running.
    pub(super) fn running(&self) -> usize {
        self.waiting.len()
    }

    /// Stops every child: gracefully, then by force.
    pub(super) async fn stop(mut self) {
        self.stdins.clear();
        let all = async { while self.waiting.join_next().await.is_some() {} };
        if time::timeout(STOP_TIMEOUT, all).await.is_err() {
            log::warn!(left = self.waiting.len(), "coordinators did not stop; killing them");
            self.waiting.shutdown().await;
        }
    }
}

/// Spawns a coordinator without the `QUORATE_` environment variables that would configure all
/// three members alike.
fn spawn(member: &Member, log_arguments: &[String]) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") && name != "QUORATE_RUN_DIR" {
            command.env_remove(name);
        }
    }
    // Only the parent should receive Ctrl-C, so that it can stop workers before coordinators.
    command.process_group(0);
    command
        .arg("serve")
        .arg("--config")
        .arg(&member.file)
        .arg("--data-dir")
        .arg(&member.config.node.data_dir)
        .arg("--stop-with-stdin")
        .args(log_arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
}
