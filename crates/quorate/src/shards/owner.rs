//! The background task that owns this copy's shards.
//!
//! Invariant: a shard is released only when it has no guards, or after the handoff timeout, and
//! `is_owned` is false by then.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use quorate_client::{
    IncomingPartition, OwnedPartition, Ownership, OwnershipEvent, Reason, SessionOptions,
    WorkerProfile, definition::OwnershipOptions, internal::Successor,
};
use quorate_core::{Epoch, LoadId, Name, PartitionId, SessionId};
use quorate_platform::task;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use super::{
    Shard, WarmUp, WarmUps,
    definition::{Definition, numbers},
    events::Events,
    handoff,
    lifecycle::Lifecycle,
    metrics::SetMetrics,
    table::Table,
    takeover::RunLock,
};
use crate::{
    Client, Error,
    background::{LogLimit, OwnerClients, RETRY_AFTER},
    host::Host,
};

/// How many TTLs a previous run's session may hold the address. A new leader restarts the count.
const PREVIOUS_RUN_TTLS: u32 = 3;
/// The timeout for each of the two steps of leaving (drain and deregister), which never succeed for
/// the last copy that stops.
const LEAVE_MAX: Duration = Duration::from_secs(3);
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The configuration and shared state of the task that owns this copy's shards.
pub(super) struct Owner {
    pub(super) client: Client,
    pub(super) host: Host,
    pub(super) definition: Definition,
    pub(super) worker: Name,
    pub(super) profile: WorkerProfile,
    pub(super) handoff_timeout: Duration,
    /// The set's options when this copy started.
    pub(super) options: OwnershipOptions,
    /// `None` if this copy does not warm up.
    pub(super) warm_ups: Option<WarmUps>,
    pub(super) table: Arc<Table>,
    pub(super) events: Arc<Events>,
    /// `None` if the host handles events instead.
    pub(super) lifecycle: Option<Arc<Lifecycle>>,
    pub(super) metrics: SetMetrics,
    pub(super) is_paused: watch::Receiver<bool>,
    /// Invariant: held until no shard of this task is owned.
    pub(super) lock: Option<RunLock>,
    pub(super) stop: CancellationToken,
}

impl Owner {
    /// Serves until stopped. `registered` receives the outcome of the first registration.
    pub(super) async fn run(self, registered: oneshot::Sender<Result<(), Error>>) {
        let mut holder = Holder::new(&self, OwnerClients::of(&self.client));
        let outcome = self.stop.run_until_cancelled(holder.register()).await;
        let outcome = outcome.unwrap_or(Err(Error::Stopped));
        let is_registered = outcome.is_ok();
        // A caller that gave up has cancelled `stop`.
        drop(registered.send(outcome));
        if !is_registered {
            return holder.leave().await;
        }
        let (set, ttl) = (&self.definition.name, self.client.session_ttl);
        loop {
            tokio::select! {
                biased;
                () = self.client.background.aborting.cancelled() => {}
                () = self.host.blocked(ttl) => {
                    tracing::warn!(%set, blocked = ?ttl, "the host is blocked; giving up its shards");
                }
                () = holder.serve() => {}
            }
            let is_idle = holder.ownership.session().is_none() && !self.stop.is_cancelled();
            if let Some(clients) = holder.clients.after_restore().filter(|_| is_idle) {
                tracing::warn!(%set, "the cluster was restored; registering again");
                holder = Holder::new(&self, clients);
                continue;
            }
            let clients = holder.clients.clone();
            self.table.set_has_left(holder.leaving.is_cancelled());
            holder.leave().await;
            let resumed = async {
                self.until_paused_is(false).await;
                self.host.responds().await;
            };
            if self.stop.is_cancelled() || self.stop.run_until_cancelled(resumed).await.is_none() {
                return;
            }
            tracing::info!(%set, "taking shards again");
            self.table.set_has_left(false);
            holder = Holder::new(&self, clients);
        }
    }

    async fn until_paused_is(&self, wanted: bool) {
        // The sender ends only when this task is aborted.
        if self.is_paused.clone().wait_for(|it| *it == wanted).await.is_err() {
            std::future::pending().await
        }
    }

    /// Waits until this copy must leave, cancels `leaving`, and returns when the handoffs may start.
    ///
    /// The worker is drained first, so that a released shard is not granted to it again. With a restart grace, the shards
    /// are to wait for this copy instead: they stay its own until it leaves.
    async fn drain(
        &self,
        control: &quorate_client::Client,
        leaving: &CancellationToken,
        mut is_empty: watch::Receiver<bool>,
    ) {
        let set = &self.definition.name;
        if leaving.run_until_cancelled(self.until_paused_is(true)).await.is_some() {
            tracing::warn!(%set, "a stopping node ends the quorum; handing off all shards until it is back");
            leaving.cancel();
        }
        if self.options.restart_grace_ms.is_some() {
            return;
        }
        if let Err(error) = control.drain_worker(&self.worker).timeout(LEAVE_MAX).await {
            tracing::debug!(%set, %error, "the worker was not drained");
        } else if let Some(ms) = self.options.warm_up_ms {
            // The cluster requests each release when the successor is ready.
            tokio::select! {
                _ = is_empty.wait_for(|it| *it) => {}
                () = sleep(Duration::from_millis(ms) + LEAVE_MAX) => {}
                () = self.until_paused_is(true) => {}
            }
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        drop(self.lock.take());
        self.table.set_has_left(true);
        self.events.finished.cancel();
    }
}

/// The worker, from its registration until it leaves.
struct Holder<'a> {
    owner: &'a Owner,
    clients: OwnerClients,
    ownership: Ownership,
    /// Cancelled when the owner is stopped or the set is paused.
    leaving: CancellationToken,
    /// Cancelling a token starts the handoff of that ownership.
    handoffs: BTreeMap<(PartitionId, Epoch), CancellationToken>,
    ownerships: FuturesUnordered<BoxFuture<'a, handoff::Ended<'a>>>,
    reporter: Option<AbortOnDropHandle<()>>,
    /// Tells the host's warm-ups of the grant. Dropping one cancels them.
    incoming: BTreeMap<PartitionId, watch::Sender<bool>>,
    /// Each ends when the host is ready for a partition, or with `None` when that no longer matters.
    warming: FuturesUnordered<BoxFuture<'static, Option<PartitionId>>>,
}

impl<'a> Holder<'a> {
    fn new(owner: &'a Owner, clients: OwnerClients) -> Self {
        let options = SessionOptions::new(owner.client.session_ttl);
        let ownership =
            clients.control.own_partitions(&owner.worker, owner.profile.clone(), options);
        let ownership = if owner.warm_ups.is_some() { ownership.with_warm_up() } else { ownership };
        Self {
            owner,
            clients,
            ownership,
            leaving: owner.stop.child_token(),
            handoffs: BTreeMap::new(),
            ownerships: FuturesUnordered::new(),
            reporter: None,
            incoming: BTreeMap::new(),
            warming: FuturesUnordered::new(),
        }
    }

    async fn register(&mut self) -> Result<(), Error> {
        let Owner { client, definition, profile: WorkerProfile { address, .. }, .. } = self.owner;
        let (set, mut log) = (&definition.name, LogLimit::default());
        let address_wait_timeout = client.session_ttl * PREVIOUS_RUN_TTLS;
        let mut give_up_at = Instant::now() + address_wait_timeout;
        loop {
            match self.ownership.next().await {
                Ok(event) => {
                    self.handle(event);
                    return Ok(());
                }
                // The outage that ended this session has also extended the previous run's.
                Err(error) if error.reason() == Some(Reason::SessionExpired) => {
                    tracing::warn!(%set, %error, "the session ended before it was registered; opening another");
                    give_up_at = Instant::now() + address_wait_timeout;
                }
                Err(error) if error.reason() != Some(Reason::AlreadyExists) => {
                    return Err(error.into());
                }
                Err(_) if Instant::now() >= give_up_at => {
                    let message = format!(
                        "another live process serves {set} at {address}, or as {}",
                        self.owner.worker
                    );
                    return Err(Error::Invalid(message));
                }
                Err(_) if log.is_due() => {
                    let left = give_up_at.saturating_duration_since(Instant::now());
                    tracing::warn!(%set, address, gives_up_in = ?left, "the address is taken, by a crashed run or by another process; waiting for its session to expire");
                }
                Err(_) => {}
            }
        }
    }

    /// Handles ownership events until the copy must leave and has handed off every shard, or the
    /// cluster was restored.
    async fn serve(&mut self) {
        let (owner, control) = (self.owner, self.clients.control.clone());
        let set = &owner.definition.name;
        let (leaving, is_empty) = (self.leaving.clone(), watch::Sender::new(false));
        let keeps = || owner.options.restart_grace_ms.is_some() && leaving.is_cancelled();
        let mut drain = pin!(owner.drain(&control, &leaving, is_empty.subscribe()));
        let (mut is_drained, mut retry_at, mut log) = (false, None, LogLimit::default());
        while !(is_drained && self.ownerships.is_empty()) {
            is_empty
                .send_if_modified(|it| std::mem::replace(it, self.ownerships.is_empty()) != *it);
            let ownership = &mut self.ownership;
            let next = async move {
                if let Some(at) = retry_at {
                    sleep_until(at).await;
                }
                ownership.next().await
            };
            tokio::select! {
                biased;
                Some(owned) = self.ownerships.next() => {
                    self.handoffs.remove(&key(&owned.partition));
                    if !keeps() {
                        self.ownership.release(&owned.partition);
                    }
                }
                Some(ready) = self.warming.next() => ready.iter().for_each(|id| self.ownership.ready(id)),
                () = &mut drain, if !is_drained => {
                    is_drained = true;
                    self.handoffs.values().for_each(CancellationToken::cancel);
                }
                event = next => {
                    retry_at = event.is_err().then(|| Instant::now() + RETRY_AFTER);
                    match event {
                        Ok(event) => self.handle(event),
                        // Without a session, the worker has no shards left.
                        Err(_) if self.ownership.session().is_none() && Successor::seen_by(&control).is_some() => return,
                        Err(error) if log.is_due() => tracing::warn!(%set, %error, "cannot take shards; retrying"),
                        Err(_) => {}
                    }
                }
            }
        }
    }

    fn handle(&mut self, event: OwnershipEvent) {
        let owner = self.owner;
        match event {
            OwnershipEvent::Registered(session) => {
                let reporting =
                    report_loads(self.clients.control.clone(), owner.table.clone(), session);
                self.reporter = Some(AbortOnDropHandle::new(task::spawn(reporting)));
            }
            OwnershipEvent::Assigned(partition) | OwnershipEvent::Changed(partition) => {
                // A known epoch means that a move was cancelled. Its handoff cannot be undone.
                let Entry::Vacant(vacant) = self.handoffs.entry(key(&partition)) else { return };
                if self.leaving.is_cancelled() {
                    if owner.options.restart_grace_ms.is_none() {
                        self.ownership.release(&partition);
                    }
                } else {
                    self.incoming.remove(partition.id()).inspect(|it| _ = it.send_replace(true));
                    let handoff = vacant.insert(CancellationToken::new()).clone();
                    let client = self.clients.fenced.clone();
                    self.ownerships.push(handoff::own(owner, client, partition, handoff).boxed());
                }
            }
            OwnershipEvent::ReleaseRequested(partition) | OwnershipEvent::Deleted(partition) => {
                match self.handoffs.get(&key(&partition)) {
                    Some(handoff) => handoff.cancel(),
                    None => self.ownership.release(&partition),
                }
            }
            OwnershipEvent::SessionLost(loss) => {
                tracing::warn!(set = %owner.definition.name, ?loss, "the session and its shards are lost; registering again");
                self.reporter = None;
                self.incoming.clear();
            }
            OwnershipEvent::WarmUp(partition) => self.warm_up(&partition),
            OwnershipEvent::WarmUpCancelled(id) => drop(self.incoming.remove(&id)),
            // Each ownership detects the end of its own epoch.
            _ => {}
        }
    }

    /// Tells the host of a partition's shards, and starts to wait until it is ready for all.
    fn warm_up(&mut self, partition: &IncomingPartition) {
        let Owner { warm_ups: Some(warm_ups), handoff_timeout, client, .. } = self.owner else {
            return;
        };
        let (tracker, (sender, mut granted)) = (TaskTracker::new(), watch::channel(false));
        let patience = *handoff_timeout + client.session_ttl * 2;
        for number in numbers(partition.processes()) {
            warm_ups.push(WarmUp {
                number,
                token: tracker.token(),
                granted: granted.clone(),
                patience,
            });
        }
        tracker.close();
        let id = partition.id().clone();
        self.incoming.insert(id.clone(), sender);
        self.warming.push(Box::pin(async move {
            tokio::select! {
                biased;
                _ = granted.changed() => None,
                () = tracker.wait() => Some(id),
            }
        }));
    }

    /// Gives up all shards immediately, and removes the worker.
    async fn leave(self) {
        let Self { owner, ownership, mut ownerships, .. } = self;
        let ended = async { while ownerships.next().await.is_some() {} };
        // The first poll of `ownership.leave()` ends every epoch, which ends each ownership.
        let (left, ()) = futures::join!(timeout(LEAVE_MAX, ownership.leave()), ended);
        let left =
            left.map_or(Err("no quorum".to_owned()), |it| it.map_err(|error| error.to_string()));
        if let Err(error) = left {
            tracing::warn!(set = %owner.definition.name, %error, "cannot leave; the shards move when the session expires");
        }
    }
}

fn key(partition: &OwnedPartition) -> (PartitionId, Epoch) {
    (partition.id().clone(), partition.epoch())
}

/// Sends the loads that the host has reported.
async fn report_loads(client: quorate_client::Client, table: Arc<Table>, session: SessionId) {
    let mut log = LogLimit::default();
    // Start the timer only after the host first reports a load.
    table.has_load.notified().await;
    loop {
        sleep(REPORT_EVERY).await;
        let load = |shard: &Shard| {
            Some((LoadId::Partition(shard.partition().id().clone()), shard.load_ppm()?))
        };
        let loads: Vec<_> = table.local().iter().filter_map(load).collect();
        if !loads.is_empty()
            && let Err(error) = client.report_loads(session, loads).await
            && log.is_due()
        {
            tracing::warn!(%error, "cannot report the loads of shards");
        }
    }
}
