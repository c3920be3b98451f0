//! A worker during one session: watches the partitions it owns and releases stopped ones.

use std::collections::VecDeque;

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use quorate_core::{Filter, Kind, Name, PartitionId};
use quorate_proto::convert::Start;

use super::{
    OwnedPartition, OwnershipEvent, holdings::Holdings, is_in_doubt, registration::RETRY_AFTER,
};
use crate::{
    call::Call,
    client::Client,
    error::Error,
    policies::ReportReady,
    session::Session,
    watch::{Watch, WatchOptions},
};

/// The ownership state of a registered worker, for the lifetime of one session.
pub(super) struct Incarnation {
    client: Client,
    worker: Name,
    session: Session,
    watch: Watch,
    has_replicas: bool,
    pub(super) holdings: Holdings,
    releases: FuturesUnordered<BoxFuture<'static, (OwnedPartition, Result<(), Error>)>>,
    /// Reports of finished warm-ups.
    reports: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Events not yet delivered to the caller: at most those from one watch message.
    events: VecDeque<OwnershipEvent>,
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
        let watch = watch(&client, &worker, has_replicas);
        let mut holdings = Holdings::new(worker.clone(), session.lease().clone());
        holdings.warms_up = warms_up;
        let (releases, events) = (FuturesUnordered::new(), VecDeque::new());
        Self {
            client,
            worker,
            session,
            watch,
            has_replicas,
            holdings,
            releases,
            reports: FuturesUnordered::new(),
            events,
        }
    }

    pub(super) fn session(&self) -> &Session {
        &self.session
    }

    /// Waits for the next ownership event.
    pub(super) async fn next(&mut self) -> Result<OwnershipEvent, Error> {
        loop {
            // Buffered events may be stale after a process pause, so check the lease first.
            if self.session.is_valid()
                && let Some(event) = self.events.pop_front()
            {
                return Ok(event);
            }
            tokio::select! {
                biased;
                why = self.session.lost() => return Ok(OwnershipEvent::SessionLost(why)),
                Some((partition, released)) = self.releases.next() => {
                    if let Err(error) = released {
                        self.send_release(partition);
                        return Err(error);
                    }
                    self.events.extend(self.holdings.released(partition));
                }
                Some(()) = self.reports.next() => {}
                event = self.watch.next() => match event {
                    Ok(event) => self.events.extend(self.holdings.apply(event)),
                    Err(error) => {
                        self.watch = watch(&self.client, &self.worker, self.has_replicas);
                        self.holdings.reset_snapshot();
                        return Err(error);
                    }
                },
            }
        }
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
            self.send_release(partition.clone());
        }
    }

    /// Starts reporting that the caller has warmed up for a partition.
    pub(super) fn ready(&mut self, id: &PartitionId) {
        if !self.holdings.incoming.contains_key(id) {
            return;
        }
        let (partition, session) = (id.clone(), self.session.id());
        let (client, call) =
            (self.client.clone(), ReportReady { partition: partition.clone(), session });
        self.reports.push(Box::pin(async move {
            while let Err(error) = Call::new(&client, call.clone()).await {
                if !is_in_doubt(&error) {
                    tracing::warn!(%partition, %error, "cannot report the warm-up; the move waits for its timeout");
                    return;
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }));
    }

    fn send_release(&mut self, partition: OwnedPartition) {
        let client = self.client.clone();
        let release = async move {
            let released = client.release_for_certain(partition.id(), partition.epoch()).await;
            (partition, released)
        };
        self.releases.push(release.boxed());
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
        tracing::debug!(%error, "the session could not be closed");
    }
}

fn watch(client: &Client, worker: &Name, has_replicas: bool) -> Watch {
    let kinds =
        [Kind::Partition].into_iter().chain(has_replicas.then_some(Kind::Replicas)).collect();
    let filter = Filter { kinds, worker: Some(worker.clone()), ..Filter::default() };
    let start = Start::Snapshot;
    client.watch(WatchOptions { start, filter, resync: true, ..WatchOptions::default() })
}
