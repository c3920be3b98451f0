//! A worker under one session: runs the partitions that it owns, and stops those that it loses.

mod granted;
mod linked;
mod owned;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use quorate_client::{
    Client, Error, OwnedPartition, WatchEvent,
    internal::{Holder, release_by},
};
use quorate_core::{ClusterId, Epoch, Name, PartitionId, SessionId, internal::replaced_by};
use quorate_tls::Acceptor;
use tokio::{
    net::TcpListener,
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    WorkerEvent, WorkerLimits, WorkerOptions,
    endings::Endings,
    grants::Grants,
    loads::Loads,
    peers::Peers,
    reports::Reports,
    running::{Running, WorkerContext},
};
use crate::{
    components::{Component, Components},
    control_groups::ControlGroups,
    directory::{Directory, Feed, Placements, WatchedNews, follow},
    flow::{PeerId, ProcessName, RunId},
    link::{Authorizer, Identity, Inbound, LinkServer},
    metrics::WorkerMetrics,
    problems::{ProblemKind, Problems, publish},
    process::Watchdog,
    shared_flow::SharedFlow,
    suspension::Suspensions,
};

/// Capacity of the event queues.
const EVENTS_MAX: usize = 64;
/// How often disconnected callers are cleaned up.
const CALLERS_EVERY: Duration = Duration::from_secs(30);
/// How often the flow's clock is updated, which is the resolution of message ages.
const CLOCK_EVERY: Duration = Duration::from_millis(100);
/// How often processes and links are checked for problems.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long messages may wait for an edge to open: longer than a failover with the default session.
const UNREACHABLE_MAX: Duration = Duration::from_secs(18);
/// Delay before a request to the cluster is retried.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The state of a worker for the lifetime of one session.
pub(super) struct Incarnation {
    own: PeerId,
    client: Client,
    limits: WorkerLimits,
    components: Components,
    surroundings: WorkerContext,
    directory: Directory,
    /// By network. Computed only when a definition changes, since it traverses the whole network.
    placements: BTreeMap<Name, Placements>,
    owned: BTreeMap<PartitionId, Owned>,
    running: BTreeMap<ProcessName, Running>,
    /// Processes already reported as having a component that this worker lacks.
    unknown: BTreeSet<ProcessName>,
    /// Processes that have failed to start here. Their partitions are loading until they have handled a message.
    unproven: BTreeSet<ProcessName>,
    /// Partitions that wait for a grant from their pool.
    waiting: BTreeSet<PartitionId>,
    grants: Grants,
    endings: Endings,
    suspensions: Suspensions,
    peers: Peers,
    reports: Reports,
    watches: BTreeMap<Feed, AbortOnDropHandle<()>>,
    watched: (mpsc::Sender<WatchedNews>, mpsc::Receiver<WatchedNews>),
    drained: (mpsc::Sender<Drained>, mpsc::Receiver<Drained>),
    loads: Loads,
    metrics: WorkerMetrics,
    _server: AbortOnDropHandle<()>,
    _publisher: AbortOnDropHandle<()>,
}

/// A partition that this worker owns.
struct Owned {
    partition: OwnedPartition,
    /// Whether the lifecycle waits for its processes to start.
    is_loading: bool,
    /// The task that drains the partition before a move.
    move_task: Option<AbortOnDropHandle<()>>,
}

/// A partition that has drained, or has run out of time for it.
type Drained = (PartitionId, Epoch);

impl Incarnation {
    pub(super) async fn start(
        client: Client,
        name: Name,
        session: SessionId,
        options: &WorkerOptions,
        components: &Components,
        incoming: (TcpListener, Acceptor),
        (metrics, watchdog, groups): (WorkerMetrics, Watchdog, Option<Arc<ControlGroups>>),
    ) -> Result<Self, Error> {
        let cluster_id = cluster_id(&client).await?.get();
        let (own, limits) = (PeerId { worker: name, session }, options.limits);
        let flow = SharedFlow::new(limits.flow());
        flow.with(|flow| flow.set_own_id(own.clone()));
        metrics.begin(&flow);
        let message_bytes_max = limits.message_bytes_max;
        let identity = Identity {
            cluster_id,
            own: Some(own.clone()),
            message_bytes_max,
            client: client.clone(),
        };
        let (server, inbound) = serve_links((&flow, &identity, session), incoming);
        let problems = Problems::default();
        let publisher = tokio::spawn(publish(problems.clone(), client.clone(), own.clone()));
        let suspensions =
            Suspensions::new(client.clone(), own.clone(), flow.clone(), problems.clone());
        let mut incarnation = Self {
            loads: Loads::new(client.clone(), own.clone(), flow.clone(), limits.load_interval),
            suspensions,
            reports: Reports::new(&client, own.clone(), inbound),
            own,
            client: client.clone(),
            limits,
            components: components.clone(),
            surroundings: WorkerContext {
                client: client.clone(),
                flow: flow.clone(),
                session,
                problems,
                limits,
                watchdog,
                session_ttl: options.session.ttl,
                groups,
                secret_variables: components.secret_variables.iter().cloned().collect(),
            },
            directory: Directory::default(),
            placements: BTreeMap::new(),
            owned: BTreeMap::new(),
            running: BTreeMap::new(),
            unknown: BTreeSet::new(),
            unproven: BTreeSet::new(),
            waiting: BTreeSet::new(),
            peers: Peers::new(flow, identity),
            grants: Grants::new(client, session),
            endings: Endings::default(),
            watches: BTreeMap::new(),
            watched: mpsc::channel(EVENTS_MAX),
            drained: mpsc::channel(EVENTS_MAX),
            metrics,
            _server: server,
            _publisher: AbortOnDropHandle::new(publisher),
        };
        incarnation.watch(Feed::Workers);
        Ok(incarnation)
    }

    /// Runs until the session is lost (false), or `end` completes and all processes have stopped
    /// (true).
    ///
    /// # Errors
    /// Fails if the worker's access was revoked. All processes have stopped by then.
    pub(super) async fn run(
        &mut self,
        holder: &mut Holder,
        mut end: Pin<&mut (dyn Future<Output = ()> + Send)>,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) -> Result<bool, Error> {
        let mut loads = interval(self.limits.load_interval);
        loads.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut callers = interval(CALLERS_EVERY);
        let mut checks = interval(CHECK_EVERY);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut clock = interval(CLOCK_EVERY);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.obey(holder, emit).await;
            if holder.session().is_none() {
                return Ok(false);
            }
            tokio::select! {
                advanced = holder.advance(true) => if let Err(error) = advanced {
                    self.stop_all(emit).await;
                    return Err(error);
                },
                Some((feed, event)) = self.watched.1.recv() => self.on_watch_event(&feed, event, emit).await,
                (network, has_ended) = self.suspensions.changed() => self.on_suspension_change(&network, has_ended, emit).await,
                has_changed = self.grants.changed() => match has_changed {
                    true => self.on_grant_change(emit).await,
                    false => self.sync_grants(),
                },
                name = self.endings.next() => {
                    let network = name.network.clone();
                    self.stopped(vec![name], emit);
                    self.release_revoked(&network, holder, emit).await;
                }
                Some(drained) = self.drained.1.recv() => self.release(drained, holder, emit).await,
                () = self.peers.changed() => self.reports.send(&self.peers),
                has_new_links = self.reports.changed() => self.on_link_news(has_new_links),
                _ = loads.tick() => self.loads.report(&mut self.running),
                _ = checks.tick() => {
                    self.report_failed(holder);
                    self.return_waiting(holder);
                    self.check(emit).await;
                }
                _ = clock.tick() => {
                    self.metrics.set_time();
                    self.report_loaded(holder);
                }
                _ = callers.tick() => self.surroundings.flow.with(crate::flow::Flow::forget_callers),
                () = end.as_mut() => {
                    self.leave(holder, emit).await;
                    return Ok(true);
                }
            }
        }
    }

    async fn on_watch_event(
        &mut self,
        feed: &Feed,
        event: WatchEvent,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        if !self.directory.take_in(feed, event) {
            return;
        }
        if let Feed::Definition(network) = feed {
            self.placements
                .insert(network.clone(), self.directory.placements(network, &self.components));
        }
        match feed {
            Feed::Network(network) | Feed::Definition(network) => self.sync(network, emit).await,
            Feed::Workers => self.connect_peers(),
        }
        self.reports.send(&self.peers);
    }

    /// Reconciles the running processes of a network with those that should run here.
    async fn sync(&mut self, network: &Name, emit: &mut (impl FnMut(WorkerEvent) + Send)) {
        let mut wanted: BTreeMap<ProcessName, OwnedPartition> = BTreeMap::new();
        for owned in self.owned.values().filter(|it| it.partition.id().network == *network) {
            for process in owned.partition.processes() {
                let name = ProcessName { network: network.clone(), process: process.id.clone() };
                wanted.insert(name, owned.partition.clone());
            }
        }
        wanted.retain(|name, _| self.suspensions.allows(name));
        self.end_revoked(network, &wanted, emit).await;
        let is_over = |name: &ProcessName, running: &Running| {
            // A process whose setup has changed restarts.
            let is_other = self.directory.setup(name).is_some_and(|now| now != running.setup);
            let continues = wanted.get(name).is_some_and(|partition| {
                (!running.is_leaving || *partition.id() == running.partition())
                    && running.has_units_of(partition)
            });
            !continues || is_other || running.has_crashed()
        };
        let gone: Vec<ProcessName> = self
            .running
            .iter()
            .filter(|(name, running)| name.network == *network && is_over(name, running))
            .map(|(name, _)| name.clone())
            .collect();
        self.stop(gone, emit).await;
        for (name, partition) in &wanted {
            self.run_process(name, partition, emit);
        }
        let running = self.running.values().filter(|it| it.name.network == *network);
        // A drain also waits for the batches downstream of it, on any worker.
        let flushes = self.suspensions.drains(network)
            || self.directory.is_moving(network)
            || self.owned.iter().any(|(id, it)| id.network == *network && it.move_task.is_some());
        running.clone().for_each(|it| it.pause.set_flushing(flushes));
        let draining = running.filter(|_| self.suspensions.drains(network));
        let is_drained = self.suspensions.is_drained(network);
        let drained = draining.map(|it| it.quiesce(&self.surroundings, is_drained)).collect();
        // A process that waits for a lagging watch may have messages to finish once it starts.
        let is_known = |partition: &OwnedPartition| {
            self.placements.contains_key(network) && self.directory.has_partition(partition.id())
        };
        if wanted.values().all(is_known) {
            self.suspensions.confirm(network, drained);
        }
        if wanted.is_empty() && !self.owned.keys().any(|id| id.network == *network) {
            self.suspensions.forget(network);
            self.forget(network);
            self.unknown.retain(|name| name.network != *network);
        }
        self.waiting.retain(|id| self.owned.contains_key(id));
        self.connect_peers();
        self.sync_grants();
    }

    /// Reacts to a network's suspension beginning, advancing or ending.
    async fn on_suspension_change(
        &mut self,
        network: &Name,
        has_ended: bool,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        if has_ended {
            // Processes are still running only after a pause, or a cancelled drain.
            let rest = self.running.keys().filter(|name| name.network == *network).cloned();
            self.stop(rest.collect(), emit).await;
            // The definition may have changed, and the old watches may not have reported that yet.
            self.forget(network);
            Feed::of_network(network).into_iter().for_each(|feed| self.watch(feed));
        }
        self.sync(network, emit).await;
    }

    fn forget(&mut self, network: &Name) {
        self.watches.retain(|feed, _| !feed.is_of(network));
        self.directory.forget(network);
        self.placements.remove(network);
    }

    /// Starts a process that should run here, or rewires it if it is running.
    fn run_process(
        &mut self,
        name: &ProcessName,
        partition: &OwnedPartition,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        let Some(view) = self.directory.process(name, &self.own) else { return };
        let Some(placements) = self.placements.get(&name.network) else { return };
        let mut wiring = view.wiring;
        if view.partition != *partition.id() {
            // Either the directory or the ownership watch is lagging.
            return;
        }
        wiring.epoch = partition.epoch();
        if let Some(groups) = &self.surroundings.groups {
            groups.limit(name, view.needs, view.instances);
        }
        let flow = self.surroundings.flow.clone();
        let is_granted = self.is_granted(partition);
        let (mut placement, rules) = self.directory.placement(name, &wiring, placements);
        let wire = |flow: &mut crate::flow::Flow, id| {
            flow.set_rules(id, rules);
            flow.wire(id, &wiring);
        };
        if let Some(running) = self.running.get_mut(name) {
            if !is_granted {
                placement.instances = placement.instances.min(running.instances());
            }
            running.update(partition, placement);
            return flow.with(|flow| wire(flow, running.id));
        }
        if view.is_elsewhere || self.runs_former_shard(name) {
            return;
        }
        if !is_granted {
            if release_by(partition).is_none() && self.waiting.insert(partition.id().clone()) {
                emit(WorkerEvent::WaitsForGrant { partition: partition.id().clone() });
            }
            return;
        }
        self.waiting.remove(partition.id());
        let (component, ProcessName { network, process }) =
            (view.setup.component.clone(), name.clone());
        let Some(known) = self.components.get(&component) else {
            if self.unknown.insert(name.clone()) {
                emit(WorkerEvent::UnknownComponent { network, process, component });
            }
            return;
        };
        let id = flow.with(|flow| {
            let id = flow.start(name.clone(), RunId(rand::random()));
            if matches!(known, Component::Process(_)) {
                flow.record_callers(id);
            }
            wire(flow, id);
            if self.suspensions.is_drained(&network) {
                flow.hold_callers(id);
            }
            id
        });
        let units = self.units(partition);
        let (setup, partition) = ((view.setup, known), (partition.clone(), &units));
        let running =
            Running::start(&self.surroundings, id, name.clone(), setup, partition, placement);
        self.metrics.add(name, running.busy_us(), running.state.clone());
        self.running.insert(name.clone(), running);
        self.suspensions.withdraw(&network);
        emit(WorkerEvent::Started { network, process, component });
    }

    /// Returns whether a shard from before a reshard still runs here: partition events arrive one
    /// by one.
    fn runs_former_shard(&self, name: &ProcessName) -> bool {
        let (logical, is_replaced) = (name.logical(), replaced_by(&name.process));
        let ids = self.running.range(&logical..).take_while(|(it, _)| {
            it.network == name.network && it.process.as_str().starts_with(logical.process.as_str())
        });
        ids.map(|(it, _)| &it.process).any(is_replaced)
    }

    /// Stops processes concurrently: one that is slow to end must not keep the others running.
    async fn stop(&mut self, names: Vec<ProcessName>, emit: &mut (impl FnMut(WorkerEvent) + Send)) {
        let stopped: Vec<_> = names.iter().filter_map(|name| self.running.remove(name)).collect();
        self.surroundings.flow.with(|flow| stopped.iter().for_each(|it| flow.stop(it.id)));
        join_all(stopped.into_iter().map(Running::end)).await;
        self.stopped(names, emit);
    }

    fn stopped(&mut self, names: Vec<ProcessName>, emit: &mut (impl FnMut(WorkerEvent) + Send)) {
        for name in names {
            self.surroundings.groups.iter().for_each(|groups| groups.remove(&name));
            self.metrics.remove(&name);
            emit(WorkerEvent::Stopped { network: name.network, process: name.process });
        }
    }

    /// Reports receivers that cannot be reached, and restarts processes that have crashed.
    async fn check(&mut self, emit: &mut (impl FnMut(WorkerEvent) + Send)) {
        let (failing, mut crashed) = (self.peers.health().failing(), BTreeSet::new());
        for (name, running) in &mut self.running {
            crashed.extend(running.has_crashed().then(|| name.network.clone()));
            running.check_for_hot_key(&self.surroundings.flow);
            running.check_surplus(CHECK_EVERY);
            let unreachable =
                self.surroundings.flow.with(|flow| flow.unreachable_receiver(running.id));
            let since = running.unreachable_since.unwrap_or_else(Instant::now);
            running.unreachable_since = unreachable.is_some().then_some(since);
            let broken = self.directory.receivers(name).find_map(|(to, peer)| {
                let why = failing.get(&peer)?;
                Some(format!(
                    "the link to process {to} on worker {} keeps failing: {why}",
                    peer.worker
                ))
            });
            let absent = unreachable.filter(|_| since.elapsed() >= UNREACHABLE_MAX);
            let absent = absent.map(|to| {
                format!("messages wait for process {to}, which runs on no reachable worker")
            });
            if let Some(text) = broken.or(absent) {
                running.problems.note(ProblemKind::Link, text);
            }
        }
        for network in crashed {
            self.sync(&network, emit).await;
        }
        self.sync_grants();
    }

    fn watch(&mut self, feed: Feed) {
        let (client, sender) = (&self.client, &self.watched.0);
        self.watches.entry(feed).or_insert_with_key(|feed| follow(client, feed, sender));
    }

    /// Shuts down gracefully: drains all processes, then stops them.
    async fn leave(&mut self, holder: &mut Holder, emit: &mut (impl FnMut(WorkerEvent) + Send)) {
        self.owned.values_mut().for_each(|owned| owned.move_task = None);
        // As one group, so that messages still pass between its own partitions.
        let drain = self.drain(self.running.values().collect());
        // The announcement keeps further partitions away, and makes other workers flush their batches.
        holder.stop();
        let announce = async {
            loop {
                drop(holder.advance(false).await);
            }
        };
        tokio::select! {
            biased;
            () = drain => {}
            () = announce => {}
        }
        self.stop_all(emit).await;
    }

    async fn stop_all(&mut self, emit: &mut (impl FnMut(WorkerEvent) + Send)) {
        self.owned.clear();
        let all: Vec<ProcessName> = self.running.keys().cloned().collect();
        self.stop(all, emit).await;
        let ended = self.endings.finish(|_| true).await;
        self.stopped(ended, emit);
    }
}

/// Accepts the links of other workers and of callers.
fn serve_links(
    (flow, identity, session): (&SharedFlow, &Identity, SessionId),
    incoming: (TcpListener, Acceptor),
) -> (AbortOnDropHandle<()>, Inbound) {
    let authorizer =
        (!incoming.1.is_plain()).then(|| Authorizer::start(identity.client.clone(), session));
    let (flow, identity, inbound) = (flow.clone(), identity.clone(), Inbound::default());
    let server = LinkServer { flow, identity, authorizer, inbound: inbound.clone() };
    let server = tokio::spawn(async move {
        if let Err(error) = server.serve(incoming, std::future::pending()).await {
            tracing::error!(%error, "the worker is no longer reachable");
        }
    });
    (AbortOnDropHandle::new(server), inbound)
}

/// Fetches the cluster id. Retries, since an outage or pause right after registering must not end
/// the worker.
async fn cluster_id(client: &Client) -> Result<ClusterId, Error> {
    loop {
        match client.list_workers().without_loads().await {
            Err(error) if error.is_retryable() => tracing::warn!(%error, "cannot start yet"),
            listed => return Ok(listed?.header.cluster_id),
        }
        sleep(RETRY_AFTER).await;
    }
}
