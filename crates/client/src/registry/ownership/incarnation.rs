//! A worker during one session: watches the partitions it owns and releases stopped ones.

use std::{collections::VecDeque, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use quorate_core::{Filter, Kind, Name, PartitionId, store::mutation::InternalMutation};
use quorate_platform::log;
use quorate_proto::convert::{Start, WatchEvent};
use tokio::time::Instant;

use super::{
    OwnedPartition, OwnershipEvent, calls::report_ready, holdings::Holdings, is_in_doubt,
    registration::RETRY_AFTER, releases::Releases,
};
use crate::{
    call::Call,
    client::Client,
    error::Error,
    internal::when_some,
    keys::records::Range,
    sessions::session::Session,
    streams::watch::{Watch, WatchOptions},
};

/// Within these bounds, the watch gets progress notices as often as the session sends keep-alives. More notices would be most of
/// what an idle worker costs.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(3);

/// The ownership state of a registered worker, for the lifetime of one session.
pub(super) struct Incarnation {
    client: Client,
    worker: Name,
    session: Session,
    watch: Watch,
    has_replicas: bool,
    pub(super) holdings: Holdings,
    releases: Releases,
    /// Reports of finished warm-ups.
    reports: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Events not yet delivered to the caller: at most those from one watch message.
    events: VecDeque<OwnershipEvent>,
    suspension: Option<Suspension>,
    /// Ends the sessions of other holders on this machine when they die.
    pub(super) witness: Option<BoxFuture<'static, !>>,
    /// A suspension ends only with a lease that lasts beyond this clock reading.
    pub(super) lease_min: Duration,
}

/// What has happened to a worker. Only one whose lease allows it is suspended.
pub(super) enum Change {
    Event(OwnershipEvent),
    Suspended,
    Resumed,
}

/// The steps back from a suspension. A live session proves that nobody else was granted its partitions, but they may have
/// been deleted or changed meanwhile.
enum Suspension {
    /// Waits for an acknowledged keep-alive, then for a linearizable read.
    Confirming(BoxFuture<'static, ()>),
    /// Waits for a snapshot, which is no older than that read.
    CatchingUp,
    CaughtUp,
}

impl Incarnation {
    /// Starts watching for a worker that is registered under `session`.
    pub(super) fn new(
        client: Client,
        worker: Name,
        session: Session,
        warms_up: bool,
        has_replicas: bool,
    ) -> Self {
        let watch = watch(&client, &worker, &session, kinds(has_replicas));
        let mut holdings = Holdings::new(worker.clone(), session.lease().clone());
        holdings.warms_up = warms_up;
        let releases = Releases::new(client.clone(), session.id());

        Self {
            client,
            worker,
            session,
            watch,
            has_replicas,
            holdings,
            releases,
            reports: FuturesUnordered::new(),
            events: VecDeque::new(),
            suspension: None,
            witness: None,
            lease_min: Duration::ZERO,
        }
    }

    pub(super) fn session(&self) -> &Session {
        &self.session
    }

    /// Waits for the next change. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Change, Error> {
        let lease = self.session.lease().clone();
        loop {
            // Buffered events may be stale after a process pause, so check the lease first.
            let has_run_out = lease.remaining().is_err();
            if let Some(why) = lease.loss() {
                return Ok(Change::Event(OwnershipEvent::SessionLost(why)));
            }
            if has_run_out && self.suspension.is_none() {
                self.suspension = Some(self.suspend());
                return Ok(Change::Suspended);
            }
            if let Some(event) = self.events.pop_front() {
                return Ok(Change::Event(event));
            }

            let is_suspended = self.suspension.is_some();
            let lease_step = async {
                match &mut self.suspension {
                    None => lease.within(Duration::ZERO).await,
                    Some(Suspension::Confirming(confirming)) => confirming.await,
                    Some(Suspension::CatchingUp) => std::future::pending().await,
                    Some(Suspension::CaughtUp) => lease.confirmed(self.lease_min).await,
                }
            };
            tokio::select! {
                biased;
                _ = lease.lost(), if is_suspended => {}
                () = lease_step => match self.suspension.take() {
                    None => {}
                    Some(Suspension::CaughtUp) => {
                        lease.resume();
                        return Ok(Change::Resumed);
                    }
                    Some(_) => {
                        self.suspension = Some(Suspension::CatchingUp);
                        self.restart_watch();
                    }
                },
                outcomes = self.releases.next() => {
                    let mut failure = None;
                    for (partition, released) in outcomes {
                        match released {
                            Ok(()) => self.events.extend(self.holdings.released(partition)),
                            Err(error) => {
                                self.releases.push(partition);
                                failure = Some(error);
                            }
                        }
                    }
                    if let Some(error) = failure {
                        return Err(error);
                    }
                }
                Some(()) = self.reports.next() => {}
                never = when_some(self.witness.as_mut()) => match never {},
                event = self.watch.next() => match event {
                    Ok(event) => self.apply(event),
                    // A coordinator of 0.6.0 does not know holdings. A watch for all kinds gets them once the cluster is upgraded.
                    Err(error) if error.field().starts_with("filter.kinds") => self.watch_again(Vec::new()),
                    Err(error) => {
                        self.restart_watch();
                        return Err(error);
                    }
                },
            }
        }
    }

    fn suspend(&self) -> Suspension {
        let client = self.client.clone();
        let lease = self.session.lease().clone();
        if InternalMutation::ResumesUnconfirmed.is_planted() {
            lease.extend(lease.now());
            return Suspension::CaughtUp;
        }

        Suspension::Confirming(Box::pin(async move {
            loop {
                lease.confirmed(Duration::ZERO).await;
                let Err(error) = Call::read(&client, Range::nothing()).await else { return };
                log::warn!(%error, "cannot catch up after a suspension; retrying");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }))
    }

    fn apply(&mut self, event: WatchEvent) {
        if let (WatchEvent::SnapshotEnd { .. }, Some(Suspension::CatchingUp)) =
            (&event, &self.suspension)
        {
            self.suspension = Some(Suspension::CaughtUp);
        }
        self.events.extend(self.holdings.apply(event, Instant::now()));
    }

    fn restart_watch(&mut self) {
        self.watch_again(kinds(self.has_replicas));
    }

    fn watch_again(&mut self, kinds: Vec<Kind>) {
        self.watch = watch(&self.client, &self.worker, &self.session, kinds);
        self.holdings.reset_snapshot();
    }

    /// Takes the next event if it is buffered already, and is a deletion.
    pub(super) fn take_deleted(&mut self) -> Option<OwnedPartition> {
        let OwnershipEvent::Deleted(partition) = self.events.front()? else { return None };
        let partition = partition.clone();
        self.events.pop_front().map(|_| partition)
    }

    /// Starts releasing a partition that the caller has stopped.
    pub(super) fn release(&mut self, partition: &OwnedPartition) {
        if self.holdings.stopped(partition) {
            self.releases.push(partition.clone());
        }
    }

    /// Starts reporting that the caller has warmed up for a partition.
    pub(super) fn ready(&mut self, id: &PartitionId) {
        if !self.holdings.incoming.contains_key(id) {
            return;
        }

        let partition = id.clone();
        let call = report_ready(&self.client, self.session.id(), id);

        self.reports.push(Box::pin(async move {
            while let Err(error) = call.clone().await {
                if !is_in_doubt(&error) {
                    log::warn!(%partition, %error, "cannot report the warm-up; the move waits for its timeout");
                    return;
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }));
    }

    /// Deregisters the worker and closes its session. All processes must have stopped.
    pub(super) async fn leave(self) -> Result<(), Error> {
        self.holdings.revoke_all();
        let left = self.client.leave_worker(&self.worker, Some(self.session.id())).await;
        match &left {
            // Closing would only wait for a second timeout.
            Err(error) if super::is_in_doubt(error) => self.session.abandon(),
            _ => close(&self.session).await,
        }
        left.map(|_| ())
    }
}

/// Closes a session. If that fails, the session expires after its TTL.
pub(super) async fn close(session: &Session) {
    if let Err(error) = session.close().await {
        log::debug!(%error, "the session could not be closed");
    }
}

fn kinds(has_replicas: bool) -> Vec<Kind> {
    [Kind::Partition, Kind::Holding]
        .into_iter()
        .chain(has_replicas.then_some(Kind::Replicas))
        .collect()
}

fn watch(client: &Client, worker: &Name, session: &Session, kinds: Vec<Kind>) -> Watch {
    let filter = Filter { kinds, worker: Some(worker.clone()), ..Filter::default() };
    let start = Start::Snapshot;
    let progress_interval = (session.ttl() / 3).clamp(PROGRESS_INTERVAL_MIN, PROGRESS_INTERVAL_MAX);
    client.watch(WatchOptions {
        start,
        filter,
        resync: true,
        progress_interval,
        ..WatchOptions::default()
    })
}
