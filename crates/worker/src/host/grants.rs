//! Connects [`Leases`] to the cluster, and lets the processes of a revoked grant use their grace period.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{join_all, select_all};
use quorate_client::{
    Client, Start, WatchEvent, WatchOptions,
    internal::{GrantView, report_use, when_some},
};
use quorate_core::{
    Name, PartitionId, Revision, SessionId,
    internal::lease::{USES_MAX, Use},
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{leases::Leases, running::Running};
use crate::{
    command::STOP_GRACE,
    denial::{Denials, is_denial},
    flow::ProcessName,
};

/// The pause before a watch or a report is repeated.
const RETRY_AFTER: Duration = Duration::from_millis(200);
const EVENTS_MAX: usize = 64;

/// The grants of one session.
pub(super) struct Grants {
    pub(super) leases: Leases,
    client: Client,
    session: SessionId,
    watches: BTreeMap<Name, AbortOnDropHandle<()>>,
    events: (mpsc::Sender<PoolEvent>, mpsc::Receiver<PoolEvent>),
    /// The report in flight.
    report: Option<AbortOnDropHandle<()>>,
    /// What was last reported. The same report is repeated only after a pause.
    reported: Vec<Use>,
    ending: BTreeMap<ProcessName, Ending>,
}

/// With the time of its arrival: a grace period does not wait for a busy worker.
type PoolEvent = (Name, WatchEvent, Instant);

/// A process whose grant was revoked.
struct Ending {
    partition: PartitionId,
    kill_at: watch::Sender<Option<Instant>>,
    task: AbortOnDropHandle<()>,
}

/// What has happened to the grants.
pub(super) enum GrantNews {
    /// Partitions may have to start or stop.
    Changed,
    /// At most a report is due.
    Unchanged,
    /// A process has stopped.
    Ended(ProcessName),
}

impl Grants {
    pub(super) fn new(client: Client, session: SessionId) -> Self {
        let (leases, events) = (Leases::new(session), mpsc::channel(EVENTS_MAX));
        let (watches, ending) = (BTreeMap::new(), BTreeMap::new());
        Self {
            leases,
            client,
            session,
            watches,
            events,
            report: None,
            reported: Vec::new(),
            ending,
        }
    }

    /// Waits for news. Cancel safe.
    pub(super) async fn changed(&mut self) -> GrantNews {
        let tasks: Vec<_> = self.ending.values_mut().map(|it| &mut it.task).collect();
        let ended = async { when_some((!tasks.is_empty()).then(|| select_all(tasks))).await.1 };
        tokio::select! {
            Some((pool, event, at)) = self.events.1.recv() => {
                let is_news = self.watches.contains_key(&pool) && self.leases.take_in(&pool, event, at);
                if is_news { GrantNews::Changed } else { GrantNews::Unchanged }
            }
            _ = when_some(self.report.as_mut()) => {
                self.report = None;
                GrantNews::Unchanged
            }
            at = ended => {
                let name = self.ending.keys().nth(at).cloned().expect("the index is that of a task");
                self.ending.remove(&name);
                GrantNews::Ended(name)
            }
        }
    }

    /// Watches these pools, and those in which this worker holds a lease.
    pub(super) fn watch(&mut self, wanted: BTreeSet<Name>) {
        let pools = self.leases.retain(wanted);
        self.watches.retain(|pool, _| pools.contains(pool));
        for pool in pools {
            let start = |pool: &Name| {
                tokio::spawn(follow(self.client.clone(), pool.clone(), self.events.0.clone()))
            };
            self.watches.entry(pool).or_insert_with_key(|pool| AbortOnDropHandle::new(start(pool)));
        }
    }

    /// Sends reports, unless some are in flight.
    pub(super) fn report(&mut self, mut uses: Vec<Use>) {
        if uses.is_empty() || self.report.is_some() {
            return;
        }
        uses.truncate(USES_MAX);
        let is_repeated = std::mem::replace(&mut self.reported, uses.clone()) == uses;
        if is_repeated {
            // By then the watch has probably shown it.
            self.reported.clear();
        }
        let (client, session) = (self.client.clone(), self.session);
        self.report = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            if is_repeated {
                sleep(RETRY_AFTER).await;
            } else if let Err(error) = report_use(&client, session, uses).await {
                tracing::warn!(%error, "cannot report the use of grants");
            }
        })));
    }

    /// Stops a process. Its commands get SIGTERM now, and SIGKILL at `deadline`.
    pub(super) fn end(&mut self, running: Running, deadline: Instant) {
        let (name, partition, kill_at) =
            (running.name.clone(), running.partition(), running.kill_at.clone());
        kill_at.send_replace(Some(deadline));
        let task = AbortOnDropHandle::new(tokio::spawn(running.end()));
        self.ending.insert(name, Ending { partition, kill_at, task });
    }

    /// Returns whether a process of this partition is stopping.
    pub(super) fn is_ending(&self, partition: &PartitionId) -> bool {
        self.ending.values().any(|it| it.partition == *partition)
    }

    /// Cuts the grace of the processes that pass `test` to that of an ordinary stop, waits for them, and returns their names.
    pub(super) async fn finish(&mut self, test: impl Fn(&ProcessName) -> bool) -> Vec<ProcessName> {
        let names: Vec<_> = self.ending.keys().filter(|it| test(it)).cloned().collect();
        let tasks = names.iter().filter_map(|it| self.ending.remove(it)).map(|it| {
            it.kill_at.send_modify(|at| *at = (*at).min(Some(Instant::now() + STOP_GRACE)));
            it.task
        });
        join_all(tasks).await;
        names
    }
}

async fn follow(client: Client, pool: Name, events: mpsc::Sender<PoolEvent>) {
    let mut denials = Denials::default();
    let filter = GrantView::filter(format!("{pool}/"));
    loop {
        let options = WatchOptions {
            start: Start::Snapshot,
            filter: filter.clone(),
            resync: true,
            ..WatchOptions::default()
        };
        let mut watch = client.watch(options);
        // The previous watch may have ended in the middle of a snapshot.
        let mut next = Ok(WatchEvent::Resync { revision: Revision(0) });
        let error = loop {
            match next {
                Ok(event) => drop(events.send((pool.clone(), event, Instant::now())).await),
                Err(error) => break error,
            }
            next = watch.next().await;
        };
        if !is_denial(&error) || denials.record() {
            tracing::warn!(%error, %pool, "cannot follow the grants");
        }
        sleep(RETRY_AFTER).await;
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::{name, partition};

    use super::*;
    use crate::testing::{cancelling, unanswered_client};

    #[tokio::test(start_paused = true)]
    async fn a_stopping_process_survives_cancellation() {
        let (client, _server) = unanswered_client();
        let mut grants = Grants::new(client, SessionId::default());
        let process = ProcessName { network: name("n"), process: name("p") };
        let ending = Ending {
            partition: partition("n/0"),
            kill_at: watch::Sender::new(None),
            task: AbortOnDropHandle::new(tokio::spawn(sleep(STOP_GRACE))),
        };
        grants.ending.insert(process.clone(), ending);
        let news = cancelling("the stop", async || grants.changed().await).await;
        assert!(matches!(news, GrantNews::Ended(it) if it == process));
    }
}
