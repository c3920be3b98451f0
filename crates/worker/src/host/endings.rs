//! The processes whose resources were revoked, and that use their grace period to stop. The worker serves the others meanwhile.

use std::collections::BTreeMap;

use futures::future::{join_all, select_all};
use quorate_client::internal::when_some;
use quorate_core::PartitionId;
use tokio::{sync::watch, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::running::Running;
use crate::{command::STOP_GRACE, flow::ProcessName};

/// The processes that are stopping.
#[derive(Default)]
pub(super) struct Endings(BTreeMap<ProcessName, Ending>);

struct Ending {
    partition: PartitionId,
    kill_at: watch::Sender<Option<Instant>>,
    task: AbortOnDropHandle<()>,
}

impl Endings {
    /// Stops a process. Its commands get SIGTERM now, and SIGKILL at `deadline`.
    pub(super) fn begin(&mut self, running: Running, deadline: Instant) {
        let name = running.name.clone();
        let partition = running.partition();
        let kill_at = running.kill_at.clone();
        kill_at.send_replace(Some(deadline));
        let task = AbortOnDropHandle::new(tokio::spawn(running.end()));
        self.0.insert(name, Ending { partition, kill_at, task });
    }

    /// Returns whether a process of this partition is stopping.
    pub(super) fn has(&self, partition: &PartitionId) -> bool {
        self.0.values().any(|ending| ending.partition == *partition)
    }

    /// Waits until a process has stopped. Cancel safe.
    pub(super) async fn next(&mut self) -> ProcessName {
        let tasks: Vec<_> = self.0.values_mut().map(|ending| &mut ending.task).collect();
        let at = when_some((!tasks.is_empty()).then(|| select_all(tasks))).await.1;
        let name = self.0.keys().nth(at).cloned().expect("the index is that of a task");
        self.0.remove(&name);
        name
    }

    /// Cuts the grace of the processes that pass `test` to that of an ordinary stop, waits for them, and returns their names.
    pub(super) async fn finish(&mut self, test: impl Fn(&ProcessName) -> bool) -> Vec<ProcessName> {
        let names: Vec<_> = self.0.keys().filter(|name| test(name)).cloned().collect();
        let mut tasks = Vec::new();
        for ending in names.iter().filter_map(|name| self.0.remove(name)) {
            ending.kill_at.send_modify(|at| *at = (*at).min(Some(Instant::now() + STOP_GRACE)));
            tasks.push(ending.task);
        }
        join_all(tasks).await;
        names
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::{name, partition};
    use tokio::time::sleep;

    use super::*;
    use crate::testing::cancelling;

    #[tokio::test(start_paused = true)]
    async fn a_stopping_process_survives_cancellation() {
        let process = ProcessName { network: name("n"), process: name("p") };
        let ending = Ending {
            partition: partition("n/0"),
            kill_at: watch::Sender::new(None),
            task: AbortOnDropHandle::new(tokio::spawn(sleep(STOP_GRACE))),
        };
        let mut endings = Endings([(process.clone(), ending)].into());
        assert_eq!(cancelling("the stop", async || endings.next().await).await, process);
    }
}
