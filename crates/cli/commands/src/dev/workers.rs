//! Workers of a local cluster, as processes that run the demo.
//!
//! A worker that exits is not restarted: the user who killed it wants to watch the others take
//! over.

use std::{io, process::Stdio, time::Duration};

use anyhow::{Context as _, Result};
use quorate_platform::log;
use tokio::{
    process::{Child, ChildStdin, Command},
    time::timeout,
};

use super::{layout::Layout, secured::Certificates};

/// How long a worker may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The running workers.
#[derive(Debug, Default)]
pub(super) struct Workers {
    children: Vec<(String, Child)>,
    /// The workers' standard inputs. Closing them stops the workers.
    stdins: Vec<ChildStdin>,
}

impl Workers {
    /// Starts workers w1, w2, ...
    ///
    /// # Errors
    /// Fails if a worker cannot be started. Those already started are killed.
    pub(super) fn start(count: u16, layout: &Layout) -> Result<Self> {
        let mut workers = Self::default();
        for number in 1..=count {
            let name = format!("w{number}");
            let mut child =
                spawn(&name, layout).with_context(|| format!("cannot start worker {name}"))?;
            workers.stdins.extend(child.stdin.take());
            workers.children.push((name, child));
        }
        Ok(workers)
    }

    /// Returns each worker's name and process id.
    pub(super) fn pids(&self) -> Vec<(String, u32)> {
        let pid = |(name, child): &(String, Child)| Some((name.clone(), child.id()?));
        self.children.iter().filter_map(pid).collect()
    }

    /// Returns the workers that have exited since the last call.
    pub(super) fn ended(&mut self) -> Vec<String> {
        let mut ended = Vec::new();
        self.children.retain_mut(|(name, child)| {
            let runs = !matches!(child.try_wait(), Ok(Some(_)));
            if !runs {
                ended.push(name.clone());
            }
            runs
        });
        ended
    }

    /// Stops all workers gracefully, letting them finish their work in flight. Kills those that
    /// time out.
    pub(super) async fn stop(mut self) {
        self.stdins.clear();
        for (name, mut child) in self.children {
            if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                log::warn!(name, "a worker did not stop; killing it");
                // An error means that it has already exited.
                let _ = child.kill().await;
            }
        }
    }
}

fn spawn(name: &str, layout: &Layout) -> io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .args(["dev", "--as-worker", name, "--endpoints", &layout.endpoints().join(",")])
        .args(layout.secured.iter().flat_map(Certificates::worker_arguments))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        // Only the parent should receive Ctrl-C, so that it can stop workers before coordinators.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}
