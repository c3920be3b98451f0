//! The background task that owns this copy's shards.
//!
//! Invariant: a shard is released only when it has no guards, or its handoff was forced, and
//! `is_owned` is false by then.

use std::{sync::Arc, time::Duration};

use quorate_client::{
    OwnedPartition, Reason, SessionOptions,
    internal::{Holder, HolderOptions, OnRejection, RunLock},
};
use quorate_core::{Name, ShardSetOptions};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};

use super::{
    WarmUps,
    callbacks::StateKeeper,
    definition::{self, CopyOptions, Definition, why_unfit},
    events::Events,
    handoff::Hosting,
    job::Job,
    metrics::SetMetrics,
    periodic::PeriodicSaves,
    shard::{Inbox, Remark},
    table::Table,
};
use crate::{Client, Error, background::OwnerClients, host::Host};

/// The timeout for leaving, which never succeeds for the last copy that stops.
const LEAVE_MAX: Duration = Duration::from_secs(3);

type Remarks = mpsc::UnboundedReceiver<(OwnedPartition, Remark)>;

/// The configuration and shared state of the task that owns this copy's shards.
pub(super) struct Owner {
    pub(super) client: Client,
    pub(super) host: Host,
    /// The set that the host has asked for. The one that it serves may have another count.
    pub(super) wanted: Definition,
    pub(super) copy: CopyOptions,
    pub(super) address: String,
    pub(super) worker: Name,
    pub(super) handoff_timeout: Duration,
    pub(super) force_stop_after: Option<Duration>,
    pub(super) load_timeout: Option<Duration>,
    /// The set's options when this copy started.
    pub(super) options: ShardSetOptions,
    pub(super) warms_up: bool,
    pub(super) warm_ups: WarmUps,
    pub(super) table: Arc<Table>,
    pub(super) events: Arc<Events>,
    /// `None` if the host handles events instead.
    pub(super) state: Option<Arc<StateKeeper>>,
    pub(super) periodic_saves: Option<PeriodicSaves>,
    pub(super) job: Option<Job>,
    pub(super) inbox: Inbox,
    pub(super) metrics: SetMetrics,
    pub(super) is_paused: watch::Receiver<bool>,
    /// Invariant: held until no shard of this task is owned.
    pub(super) lock: Option<Arc<RunLock>>,
    pub(super) stop: CancellationToken,
    /// A node that is dropped waits for it.
    pub(super) _running: TaskTrackerToken,
}

impl Owner {
    /// Serves `served`, and the sets that replace it, until stopped. `registered` receives the outcome of the first registration.
    pub(super) async fn run(
        self,
        mut served: Definition,
        registered: oneshot::Sender<Result<(), Error>>,
        mut remarks: Remarks,
    ) {
        let mut term = Term::new(&self, &served, OwnerClients::of(&self.client));
        let outcome = self.stop.run_until_cancelled(term.register()).await;
        let outcome = outcome.unwrap_or(Err(Error::Stopped));
        let is_registered = outcome.is_ok();
        // A caller that gave up has cancelled `stop`.
        drop(registered.send(outcome));
        if !is_registered {
            return term.leave().await;
        }
        let (set, ttl) = (&self.wanted.name, self.client.session_ttl);
        loop {
            tokio::select! {
                biased;
                () = self.client.background.aborting.cancelled() => {}
                () = self.until_stranded() => {}
                () = self.until_blocked() => {
                    tracing::warn!(%set, blocked = ?ttl, "the host is blocked; giving up its shards");
                }
                replacement = self.until_replaced(served.clone()) => {
                    tracing::warn!(%set, count = replacement.count, "the shard set was created again; registering for the new one");
                    served = replacement;
                }
                () = term.serve(&mut remarks) => {}
            }
            let clients = term.clients();
            self.table.set_has_left(term.is_leaving || self.stop.is_cancelled());
            self.table.set_ready(self.stop.is_cancelled());
            term.leave().await;
            let resumed = async {
                self.until_paused_is(false).await;
                self.host.responds().await;
            };
            if self.stop.is_cancelled() || self.stop.run_until_cancelled(resumed).await.is_none() {
                return;
            }
            tracing::info!(%set, "taking shards again");
            self.table.set_has_left(false);
            term = Term::new(&self, &served, clients);
        }
    }

    /// Keeps this copy unready while it cannot serve the set that has its name. Completes with a set that it can serve, but must
    /// register for again.
    async fn until_replaced(&self, served: Definition) -> Definition {
        let set = &served.name;
        let mut present = self.table.present();
        loop {
            let found = present.borrow_and_update().clone();
            // A named set without routes may just be empty.
            let is_deleted = found.is_none() && !served.is_named;
            let cause = found.as_ref().and_then(|found| why_unfit(&self.wanted, &self.copy, found));
            let is_unfit = is_deleted || cause.is_some();
            if is_deleted {
                tracing::warn!(%set, "the shard set was deleted; this worker is unready until it is created again");
            } else if let Some(cause) = &cause {
                tracing::error!(%set, cause, "the shard set was deleted and created again, and this worker cannot serve it");
            }
            self.table.set_unfit(is_unfit);
            self.events.replacement.send_replace(cause);

            if let Some(found) = found
                && !is_unfit
                && found.initial_count != served.initial_count
            {
                return found;
            }
            present.changed().await.expect("the table has the sender");
        }
    }

    /// Completes if the drop of a node blocks the host, and nothing can be saved without the host.
    async fn until_stranded(&self) {
        let background = &self.client.background;
        background.insisting.cancelled().await;
        if self.state.is_some() || background.stand_in.get().is_none() {
            std::future::pending().await
        }
    }

    /// Returns how long a move can take once this copy is ready for it.
    pub(super) fn move_max(&self) -> Duration {
        self.handoff_timeout + self.client.session_ttl * 2
    }

    /// Completes when the host has been blocked for the TTL. Its state is given up only if that gets the shards served: not
    /// while it works through its callbacks, and not without a successor. A stop waits for it, since a save may be what blocks it.
    async fn until_blocked(&self) {
        let ttl = self.client.session_ttl;
        loop {
            self.host.blocked(ttl).await;
            let is_stuck = |keeper: &Arc<StateKeeper>| {
                keeper.idle_time() >= ttl && self.table.has_successor() && !self.stop.is_cancelled()
            };
            if self.state.as_ref().is_none_or(is_stuck) {
                return;
            }
            tracing::warn!(set = %self.wanted.name, blocked = ?ttl, "the program's event loop is blocked");
        }
    }

    async fn until_paused_is(&self, wanted: bool) {
        // The sender ends only when this task is aborted.
        if self.is_paused.clone().wait_for(|it| *it == wanted).await.is_err() {
            std::future::pending().await
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        drop(self.lock.take());
        self.table.set_has_left(true);
        self.table.set_ready(true);
        self.table.set_unfit(false);
        self.events.finished.cancel();
    }
}

/// The worker, from its registration until it leaves.
struct Term<'a> {
    owner: &'a Owner,
    holder: Holder,
    hosting: Hosting<'a>,
    /// Whether the owner was stopped or the set paused.
    is_leaving: bool,
}

impl<'a> Term<'a> {
    fn new(owner: &'a Owner, set: &Definition, clients: OwnerClients) -> Self {
        let (_, profile) = definition::worker(set, &owner.address, &owner.copy)
            .expect("the address and the options were checked at the start");
        let session = SessionOptions::new(owner.client.session_ttl);
        let ownership = clients.control.own_partitions(&owner.worker, profile, session);
        let ownership = if owner.warms_up { ownership.with_warm_up() } else { ownership };
        let options = HolderOptions {
            reports_loads: owner.state.is_some(),
            keeps_standbys: owner.state.as_ref().is_some_and(|it| it.can_follow()),
            keeps_state: owner.state.is_some(),
            awaits_work: true,
            awaits_saves: false,
            force_stop_after: owner.force_stop_after,
            load_timeout: owner.load_timeout,
            handoff_timeout: owner.handoff_timeout,
            set: Some(set.name.clone()),
            on_rejection: OnRejection::Retry,
            lock: owner.lock.clone(),
            loads: owner.inbox.loads.clone(),
            peers: owner.inbox.peers.clone(),
            units: owner.copy.units.clone(),
            ..HolderOptions::default()
        };
        let holder = Holder::new(ownership, options.with_policies(&owner.options));
        let hosting = Hosting::new(owner, set.clone(), clients.fenced);
        owner.table.set_ready(holder.lifecycle.is_ready());
        Self { owner, holder, hosting, is_leaving: false }
    }

    /// Returns the clients of the cluster that the worker belongs to now.
    fn clients(&self) -> OwnerClients {
        OwnerClients { control: self.holder.client().clone(), fenced: self.hosting.client.clone() }
    }

    async fn register(&mut self) -> Result<(), Error> {
        let Owner { wanted, worker, address, .. } = self.owner;
        self.holder.register().await.map_err(|error| match error.reason() {
            Some(Reason::AlreadyExists) if error.field() != "units" => Error::Invalid(format!(
                "another live process serves {} at {address}, or as {worker}",
                wanted.name
            )),
            _ => error.into(),
        })
    }

    /// Serves until the copy must leave and has handed off every shard.
    async fn serve(&mut self, remarks: &mut Remarks) {
        let Self { owner, holder, hosting, is_leaving } = self;
        let set = &owner.wanted.name;
        let mut is_paused = false;
        let mut is_stopped = false;
        loop {
            if is_paused {
                holder.lifecycle.hurry(Instant::now());
            }
            // A host that saves its state itself is at work for as long as it holds a `Leaving`.
            let is_saving = owner.events.is_saving() && !holder.lifecycle.insists();
            if is_saving {
                holder.lifecycle.progressed(Instant::now());
            }
            hosting.obey(holder);
            // A set that was stopped says nothing about the readiness of its process.
            owner.table.set_ready(is_stopped || holder.lifecycle.is_ready());
            if holder.lifecycle.is_finished() {
                return;
            }
            tokio::select! {
                biased;
                () = owner.stop.cancelled(), if !is_stopped => {
                    is_stopped = true;
                    *is_leaving = true;
                    owner.table.set_has_left(true);
                    holder.stop();
                }
                () = owner.client.background.insisting.cancelled(), if !holder.lifecycle.insists() => {
                    owner.stop.cancel();
                    holder.insist();
                }
                () = sleep(owner.handoff_timeout / 2), if is_saving => {}
                () = owner.until_paused_is(true), if !is_paused => {
                    if !std::mem::replace(is_leaving, true) {
                        tracing::warn!(%set, "a stopping node ends the quorum; handing off all shards until it is back");
                    }
                    is_paused = true;
                    holder.vacate();
                }
                done = hosting.done() => hosting.finish(&mut holder.lifecycle, done),
                Some((it, remark)) = remarks.recv() => match remark {
                    Remark::GiveBack(error) => holder.lifecycle.give_back(it.id(), it.epoch(), &error, Instant::now()),
                    Remark::TaskFailed(error) => holder.lifecycle.task_failed(it.id(), it.epoch(), &error, Instant::now()),
                    Remark::PeriodicSaveFailed(error) => holder.lifecycle.periodic_save_failed(it.id(), it.epoch(), &error),
                    Remark::SaveRefused => holder.lifecycle.save_refused(it.id(), it.epoch(), Instant::now()),
                    Remark::SavedLate => holder.lifecycle.saved_late(it.id(), it.epoch()),
                    Remark::Closed => holder.lifecycle.reload(it.id(), it.epoch(), Instant::now()),
                    Remark::Lagging(standby) => holder.lifecycle.standby_lags(it.id(), it.epoch(), &standby),
                },
                () = owner.events.read.notified() => holder.lifecycle.progressed(Instant::now()),
                advanced = holder.advance(true) => {
                    debug_assert!(advanced.is_ok(), "no error is final with `OnRejection::Retry`");
                    // It makes this copy unready, and lets its routers say why.
                    if let Some(denial) = holder.take_denial() {
                        owner.table.note_denial(denial.message());
                    }
                }
            }
        }
    }

    /// Gives up all shards immediately, and removes the worker.
    async fn leave(self) {
        let Self { owner, holder, hosting, .. } = self;
        // The first poll of `leave` ends every epoch, before the shards are reported lost.
        let (left, ()) =
            futures::join!(timeout(LEAVE_MAX, holder.leave()), async { drop(hosting) });
        let left =
            left.map_or(Err("no quorum".to_owned()), |it| it.map_err(|error| error.to_string()));
        if let Err(error) = left {
            tracing::warn!(set = %owner.wanted.name, %error, "cannot leave; the shards move when the session expires");
        }
    }
}
