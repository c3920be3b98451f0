//! State shared by all change streams of a coordinator: change notification, and the limit on their
//! number.
//!
//! The pacer dispatches new revisions to the streams that they concern. Invariants: the newest revision is always dispatched
//! eventually; the threads of the runtime, which also renew sessions, do only light work for streams.

use std::{collections::BTreeSet, sync::Arc};

use quorate_control::coordinator::Coordinator;
use quorate_core::{AccountName, LogIndex, Revision, internal::watch::Topic};
use quorate_platform::task::{inherit, run_blocking, spawn};
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::watch::{
    group::Groups,
    index::{Index, Interest, Listener},
};
use quorate_replica::{
    config::Limits,
    overload::{Flow, cost::PART},
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until},
};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};
use tonic::Status;

use crate::{
    identity::Identity,
    metrics::StreamMetrics,
    rpc::{
        scans::Scans,
        slots::{Slot, Slots},
        status::panicked,
    },
};

/// A cloneable handle to the change streams of a coordinator.
#[derive(Clone)]
pub struct Watches(pub(super) Arc<Hub>);

/// The shared state behind [`Watches`].
pub(super) struct Hub {
    pub(super) coordinator: Coordinator,
    pub(super) limits: Limits,
    pub(super) metrics: StreamMetrics,
    pub(super) groups: Groups,
    /// The queue of heavy reads, which lists use too.
    scans: Scans,
    index: Index,
    ticks: watch::Sender<Tick>,
    /// Wakes the pacer when a stream opens. It does not follow the state while no stream does.
    subscribed: Notify,
    slots: Arc<Slots>,
}

/// The notification that all streams receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tick {
    /// The revision at which roles or accounts last changed.
    access_changed: Revision,
    /// Why every stream must end now.
    ended: Option<Ended>,
}

/// Why every stream must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    /// This coordinator has had no contact with a quorum for too long.
    NoContact,
    /// This coordinator hears its leader, but gets no log entries.
    Starved,
    /// This coordinator's state differs from that of the others.
    Diverged,
    /// This coordinator is stopping.
    Stopping,
}

impl Watches {
    /// Starts the pacer, which runs until `shutdown`. `memory_bytes` is `node.memory_bytes`.
    #[must_use]
    pub fn start(
        coordinator: Coordinator,
        limits: Limits,
        memory_bytes: Option<u64>,
        metrics: StreamMetrics,
        tasks: &TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        let groups = Groups::new(coordinator.member_id(), metrics.encoded.clone());
        let stop = shutdown.clone();
        let pacer = Pacer {
            applied: coordinator.applied(),
            contact: coordinator.in_contact(),
            starved: coordinator.store().starved(),
            shutdown,
        };

        let index = Index::new(coordinator.view().state.revision());
        let ticks = watch::Sender::new(Tick { access_changed: Revision(0), ended: None });
        let subscribed = Notify::new();
        let slots = Slots::new("watches", "limits.watchers_max", limits.watchers_max);
        let scans = Scans::for_coordinator(memory_bytes);
        let hub = Arc::new(Hub {
            coordinator,
            limits,
            metrics,
            groups,
            scans,
            index,
            ticks,
            subscribed,
            slots,
        });

        let pacing = pacer.run(Arc::clone(&hub));
        tasks.spawn(inherit(hub.coordinator.store().critical("watches", &stop, pacing)));
        Self(hub)
    }

    pub(crate) fn scans(&self) -> Scans {
        self.0.scans.clone()
    }

    /// Admits one more watch, or fails at the limit.
    pub fn admit(&self, identity: &Identity) -> Result<Permit, Status> {
        self.0.admit(identity)
    }

    /// Creates the notifications of one stream.
    pub fn ticks(&self) -> Ticks {
        self.0.ticks()
    }

    /// Runs heavy work for a stream in the queue of heavy reads.
    pub fn in_turn<T: Send + 'static>(
        &self,
        identity: &Identity,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Status>> + Send {
        self.0.in_turn(identity, work)
    }
}

/// The notifications of one stream: changes of its topics, changes of access, and its end.
pub struct Ticks {
    hub: Arc<Hub>,
    all: watch::Receiver<Tick>,
    own: Arc<Listener>,
}

impl Ticks {
    /// Subscribes the stream's watch with this id to a topic.
    #[must_use]
    pub fn subscribe(&self, topic: Topic, watch: i64) -> Interest {
        self.hub.index.subscribe(topic, &self.own, watch)
    }

    /// Returns the last dispatched revision, and the watches that were woken since the last call.
    /// Fails if every stream must end.
    pub fn take(&mut self) -> Result<(Revision, BTreeSet<i64>), Status> {
        let ended = self.all.borrow_and_update().ended;
        match ended {
            Some(ended) => Err(self.hub.ending(ended)),
            None => Ok((self.hub.index.through(), self.own.take())),
        }
    }

    /// Waits for the next notification.
    pub async fn changed(&mut self) {
        tokio::select! {
            biased;
            () = self.own.woken() => {}
            // It cannot fail: the hub has the sender.
            _ = self.all.changed() => {}
        }
    }
}

impl Hub {
    /// Admits one more stream, or fails at the caller's share of `limits.watchers_max`.
    pub(super) fn admit(self: &Arc<Self>, identity: &Identity) -> Result<Permit, Status> {
        // Credentials that this state does not know yet are judged by the stream itself.
        let account = identity.limited_account(&self.coordinator.view().state);
        let account = account.unwrap_or_else(|_| Some(AccountName::anonymous()));

        let slot = self.slots.take(account).inspect_err(|_| self.metrics.refused.inc())?;
        self.metrics.watchers.inc();
        Ok(Permit(Arc::clone(self), slot))
    }

    /// Creates the notifications of one stream.
    pub(super) fn ticks(self: &Arc<Self>) -> Ticks {
        let all = self.ticks.subscribe();
        let state = &self.coordinator.view().state;
        if self.index.preparation(state).is_none() {
            self.index.dispatch(state, Instant::now());
        }
        self.subscribed.notify_one();
        Ticks { hub: Arc::clone(self), all, own: Arc::default() }
    }

    /// Runs heavy work for a stream on another thread, when it is the caller's turn. Dropping the result withdraws it.
    pub(super) fn in_turn<T, W>(
        &self,
        identity: &Identity,
        work: W,
    ) -> impl Future<Output = Result<T, Status>> + Send + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (scans, flow) = (self.scans.clone(), identity.flow().unwrap_or(Flow::INTERNAL));
        // A task of its own takes the turn. A stream is not polled while its reader is slow, and would keep it.
        let task = AbortOnDropHandle::new(spawn(async move {
            let turn = scans.patient_turn(flow, PART).await;
            run_blocking(move || (work(), turn)).await.map(|(result, _)| result)
        }));
        async { task.await.ok().and_then(Result::ok).ok_or_else(panicked) }
    }

    /// Returns the status with which a stream ends.
    pub(super) fn ending(&self, ended: Ended) -> Status {
        let message = match ended {
            Ended::NoContact => "this coordinator has lost contact with the quorum",
            Ended::Starved => "replication to this coordinator has stalled",
            Ended::Diverged => "this coordinator's state differs from that of the others",
            Ended::Stopping => "this coordinator is shutting down",
        };
        let leader = self.coordinator.status().leader;
        ErrorDetails::new(Reason::NoQuorum, message).with_leader(leader).into()
    }

    /// Tells all streams of changes of access, and of their end.
    fn announce(&self, ended: Option<Ended>) {
        let tick = Tick { access_changed: self.coordinator.view().state.access_changed(), ended };
        self.ticks.send_if_modified(|last| std::mem::replace(last, tick) != tick);
    }

    /// Wakes the streams that new changes concern.
    async fn dispatch(&self) {
        let view = self.coordinator.view();
        if let Some(preparation) = self.index.preparation(&view.state) {
            let view = Arc::clone(&view);
            // After a panic, the dispatch repeats the work, and its task reports it.
            drop(run_blocking(move || preparation.run(&view.state)).await);
        }
        self.index.dispatch(&view.state, Instant::now());
    }
}

/// An open stream's slot under `limits.watchers_max`. Released on drop.
pub struct Permit(pub(super) Arc<Hub>, #[expect(dead_code, reason = "held until dropped")] Slot);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.metrics.watchers.dec();
    }
}

struct Pacer {
    applied: watch::Receiver<LogIndex>,
    contact: watch::Receiver<bool>,
    starved: watch::Receiver<bool>,
    shutdown: CancellationToken,
}

impl Pacer {
    async fn run(mut self, hub: Arc<Hub>) {
        while self.run_once(&hub).await {}
        hub.announce(Some(Ended::Stopping));
    }

    /// Announces the current revision and waits for the next change. Returns false on shutdown.
    async fn run_once(&mut self, hub: &Hub) -> bool {
        // Mark as seen before loading the view, so that anything published later wakes the wait
        // below.
        self.applied.mark_unchanged();
        let in_contact = *self.contact.borrow_and_update();
        let starved = self.starved.borrow_and_update().then_some(Ended::Starved);
        let diverged = hub.coordinator.store().has_diverged().then_some(Ended::Diverged);
        hub.announce(if in_contact { diverged.or(starved) } else { Some(Ended::NoContact) });
        hub.dispatch().await;

        let is_followed = hub.ticks.receiver_count() > 0;
        if is_followed {
            hub.coordinator.store().expect_commits();
        }

        let due = hub.index.next_due();
        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => false,
            changed = self.applied.changed(), if is_followed => changed.is_ok(),
            () = hub.subscribed.notified() => true,
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => true,
            changed = self.contact.changed() => changed.is_ok(),
            changed = self.starved.changed() => changed.is_ok(),
        }
    }
}
