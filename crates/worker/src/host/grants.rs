//! Connects [`Leases`] to the cluster: watches the pools, and sends the reports.
//!
//! A cluster below feature level 13 assigns a partition before its allocation is granted. Workers are upgraded before
//! coordinators and keep their partitions through the upgrade, so this module also tells which assignments came with their grants.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_client::{
    Client, OwnedPartition, WatchEvent,
    internal::{GrantView, LiveWatch, any_status, confirmed_level, report_use, when_some},
};
use quorate_core::{
    Name, Revision, SessionId,
    internal::{
        lease::{USES_MAX, Use},
        needs::WITH_NEEDS,
    },
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::leases::Leases;

/// How often the cluster is asked for its feature level.
const LEVEL_EVERY: Duration = Duration::from_secs(1);
/// The pause before a report is repeated.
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
    upgrade: Upgrade,
}

/// With the time of its arrival: a grace period does not wait for a busy worker.
type PoolEvent = (Name, WatchEvent, Instant);

/// Whether the cluster has reached feature level 13.
enum Upgrade {
    Awaited(AbortOnDropHandle<Revision>),
    /// Every assignment after this revision includes its grant.
    Done(Revision),
}

impl Grants {
    /// Must be called right after the registration, before which the client has confirmed its feature level.
    pub(super) fn new(client: Client, session: SessionId) -> Self {
        let upgrade = match confirmed_level(&client) >= WITH_NEEDS {
            true => Upgrade::Done(Revision(0)),
            false => {
                Upgrade::Awaited(AbortOnDropHandle::new(tokio::spawn(upgraded(client.clone()))))
            }
        };
        Self {
            leases: Leases::new(session),
            client,
            session,
            watches: BTreeMap::new(),
            events: mpsc::channel(EVENTS_MAX),
            report: None,
            reported: Vec::new(),
            upgrade,
        }
    }

    /// Returns whether the cluster now assigns partitions together with their grants.
    pub(super) fn is_superseded(&self) -> bool {
        matches!(self.upgrade, Upgrade::Done(_))
    }

    /// Returns whether a partition was certainly assigned together with its grant.
    pub(super) fn came_with(&self, partition: &OwnedPartition) -> bool {
        matches!(self.upgrade, Upgrade::Done(revision) if partition.epoch().revision > revision)
    }

    /// Waits for news, and returns whether partitions may have to start or stop. Otherwise at most a report is due. Cancel safe.
    pub(super) async fn changed(&mut self) -> bool {
        let upgrade = match &mut self.upgrade {
            Upgrade::Awaited(task) => Some(task),
            Upgrade::Done(_) => None,
        };
        tokio::select! {
            Some((pool, event, at)) = self.events.1.recv() => {
                self.watches.contains_key(&pool) && self.leases.take_in(&pool, event, at)
            }
            _ = when_some(self.report.as_mut()) => {
                self.report = None;
                false
            }
            revision = when_some(upgrade) => {
                // The task ends early only with the runtime.
                self.upgrade = Upgrade::Done(revision.unwrap_or(Revision(u64::MAX)));
                true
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
}

/// Waits until the cluster has feature level 13, and returns a revision at which it had it.
async fn upgraded(client: Client) -> Revision {
    loop {
        match any_status(&client).await {
            Ok(status) if status.value.level >= WITH_NEEDS => return status.revision(),
            _ => sleep(LEVEL_EVERY).await,
        }
    }
}

async fn follow(client: Client, pool: Name, events: mpsc::Sender<PoolEvent>) {
    let mut watch = LiveWatch::new(&client, GrantView::filter(format!("{pool}/")));
    loop {
        let event = watch.next().await;
        drop(events.send((pool.clone(), event, Instant::now())).await);
    }
}
