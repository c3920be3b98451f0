//! The cluster side of the failover benchmark: worker sessions, networks, and change streams.
//!
//! Invariant: live owners honor every release request, so that the cluster never waits for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, AbortHandle, BoxStream, SelectAll},
};
use quorate_client::{
    Client, Error, Reason, Session, SessionOptions, Start, Watch, WatchEvent, WatchOptions,
    WatchedChange,
};
use quorate_core::{Filter, Key, KeyedRecord, Kind, Name, Record, Revision, SessionId, Worker};
use tokio::time::Instant;

use super::{
    ledger::{Ledger, ReleaseRequest},
    plan::Plan,
};
use crate::{
    args::BenchFailover, bench::fleet::rotated, context::Context, failure::Failure, progress,
};

/// The maximum number of concurrent calls.
const AT_ONCE: usize = 64;
/// How long progress may stall, in addition to the session TTL, before the benchmark fails.
const STALL: Duration = Duration::from_secs(120);
/// The minimum call timeout. It is long because a network of 10,000 partitions is one change.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Keeps the streams of one connection well below the default of `limits.connection_streams_max`.
const CONNECTION_WORKERS_MAX: u32 = 800;

type Changes = Vec<(Key, Option<Record>)>;
type Streams = SelectAll<BoxStream<'static, (Name, Result<WatchEvent, Error>)>>;
type Releases = stream::FuturesUnordered<BoxFuture<'static, Result<(), Error>>>;

/// The simulated workers of a run, and the watches that feed its ledger.
pub(super) struct Stage<'a> {
    context: &'a Context,
    plan: Plan,
    clients: Vec<Client>,
    sessions: BTreeMap<Name, Session>,
    alive: BTreeSet<SessionId>,
    ttl: Duration,
    /// The stream of all workers and partitions.
    watch: Watch,
    /// Each worker's stream of its own partitions.
    streams: Streams,
    /// Each running worker's client, and the handle that ends its stream.
    running: BTreeMap<Name, (Client, AbortHandle)>,
    ledger: Ledger,
    releases: Releases,
}

impl<'a> Stage<'a> {
    /// Connects, starts the watch and reads its initial snapshot.
    pub(super) async fn set(context: &'a Context, args: &BenchFailover) -> Result<Stage<'a>> {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let plan =
            Plan::new(format!("bench-{:x}", since.as_millis()), args.workers, args.partitions)?;
        let mut config = context.client_config();
        config.timeout = config.timeout.max(CALL_TIMEOUT);
        let connections = args.connections.max(args.workers.div_ceil(CONNECTION_WORKERS_MAX));
        let clients = (0..connections as usize)
            .map(|index| context.client_of(rotated(config.clone(), index)))
            .collect::<Result<Vec<_>, Error>>()
            .map_err(|error| context.explain(&error))?;
        let filter = Filter { kinds: vec![Kind::Worker, Kind::Partition], ..Filter::default() };
        let options = WatchOptions {
            start: Start::Snapshot,
            filter,
            give_up_after: Some(context.global.timeout()),
            ..WatchOptions::default()
        };
        let watch = clients[0].watch(options);
        let mut stage = Stage {
            context,
            plan,
            clients,
            sessions: BTreeMap::new(),
            alive: BTreeSet::new(),
            watch,
            ledger: Ledger::default(),
            releases: Releases::new(),
            ttl: args.ttl,
            streams: Streams::new(),
            running: BTreeMap::new(),
        };
        while !stage.step().await? {}
        stage.must_be_alone()?;
        Ok(stage)
    }

    /// Fails if any partition already has an owner: other workers would take some of our
    /// partitions.
    fn must_be_alone(&self) -> Result<()> {
        match self.ledger.owned {
            0 => Ok(()),
            owned => Err(Failure::rejected(format!("{owned} partitions are owned by others"))
                .hint("this measures a cluster without other workers")
                .into()),
        }
    }

    pub(super) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Opens a session for each of these workers and registers it.
    pub(super) async fn register(&mut self, workers: Range<u32>) -> Result<()> {
        let (total, ttl) = (workers.len() as u64, self.ttl);
        let done = AtomicU64::new(0);
        let (plan, clients, done) = (&self.plan, &self.clients, &done);
        let one = |number: u32| async move {
            let name = plan.worker(number)?;
            let client = &clients[number as usize % clients.len()];
            let options = SessionOptions {
                label: Some(format!("worker {name}")),
                ..SessionOptions::new(ttl)
            };
            let session = client.open_session(options).await?;
            client.register_worker(&name, &session, plan.profile.clone()).await?;
            done.fetch_add(1, Ordering::Relaxed);
            anyhow::Ok((name, session))
        };
        let all = stream::iter(workers.map(one)).buffer_unordered(AT_ONCE).try_collect();
        let sessions: BTreeMap<_, _> =
            progress::while_running("failover: workers", done, total, all).await?;
        self.alive.extend(sessions.values().map(Session::id));
        self.sessions.extend(sessions);
        Ok(())
    }

    /// Opens the streams of these workers, as the client's ownership loop does, and reads their snapshots.
    pub(super) async fn subscribe(&mut self, workers: Range<u32>) -> Result<()> {
        let mut snapshots = workers.len();
        for number in workers {
            let name = self.plan.worker(number)?;
            let client = &self.clients[number as usize % self.clients.len()];
            let (kinds, worker) = (vec![Kind::Partition], Some(name.clone()));
            let watch = client.watch(WatchOptions {
                start: Start::Snapshot,
                filter: Filter { kinds, worker, ..Filter::default() },
                resync: true,
                give_up_after: Some(CALL_TIMEOUT),
                ..WatchOptions::default()
            });
            let events =
                stream::unfold(watch, |mut watch| async { Some((watch.next().await, watch)) });
            let (events, handle) = stream::abortable(events);
            self.running.insert(name.clone(), (client.clone(), handle));
            self.streams.push(events.map(move |event| (name.clone(), event)).boxed());
        }
        while snapshots > 0 {
            snapshots -= usize::from(self.step().await?);
        }
        Ok(())
    }

    /// Removes a worker gracefully.
    pub(super) async fn leave(&mut self, worker: &Name) -> Result<()> {
        self.unsubscribe(worker);
        let Some(session) = self.sessions.remove(worker) else { return Ok(()) };
        self.alive.remove(&session.id());
        let explain = |error: Error| self.context.explain(&error);
        self.clients[0].leave_worker(worker, Some(session.id())).await.map_err(explain)?;
        session.close().await.map_err(explain)
    }

    fn unsubscribe(&mut self, worker: &Name) {
        self.running.remove(worker).inspect(|(_, handle)| handle.abort());
        self.ledger.deliveries.forget(worker);
    }

    /// Consumes the watches for this long.
    pub(super) async fn pause(&mut self, duration: Duration) -> Result<()> {
        let began = Instant::now();
        while let Some(left) = duration.checked_sub(began.elapsed()) {
            let Ok(step) = tokio::time::timeout(left, self.step()).await else { break };
            step?;
        }
        Ok(())
    }

    /// Applies the networks sequentially. Consumes the watch meanwhile, because history retention
    /// is limited.
    pub(super) async fn apply(&mut self) -> Result<()> {
        let (context, client) = (self.context, self.clients[0].clone());
        let networks = self.plan.networks.clone();
        let (done, total) = (&AtomicU64::new(0), networks.len() as u64);
        let all = async move {
            for (name, spec) in networks {
                let applied = client.apply_network(&name, spec).await;
                applied.map_err(|error| context.explain(&error))?;
                done.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        };
        let all = progress::while_running("failover: networks", done, total, all);
        tokio::pin!(all);
        loop {
            tokio::select! {
                applied = &mut all => return applied,
                step = self.step() => { step?; }
            }
        }
    }

    /// Stops the streams and keep-alives of `workers`, so that their sessions expire.
    pub(super) fn abandon(&mut self, workers: &BTreeSet<Name>) {
        for worker in workers {
            self.unsubscribe(worker);
            if let Some(session) = self.sessions.get(worker) {
                session.abandon();
                self.alive.remove(&session.id());
            }
        }
    }

    /// Consumes the watch until `count` reaches `wanted`. Returns the time at which it did.
    pub(super) async fn until(
        &mut self,
        what: &str,
        wanted: u64,
        count: impl Fn(&Ledger) -> u64,
    ) -> Result<Instant> {
        let seen = AtomicU64::new(0);
        let (what, stall) = (format!("failover: {what}"), STALL + self.ttl);
        let reached = async {
            let mut last = Instant::now();
            loop {
                let now = count(&self.ledger);
                if now != seen.swap(now, Ordering::Relaxed) {
                    last = Instant::now();
                }
                if now >= wanted {
                    return anyhow::Ok(Instant::now());
                }
                if last.elapsed() > stall {
                    let message = format!("{now} of {wanted} for {} s", stall.as_secs());
                    return Err(Failure::rejected(message).into());
                }
                self.step().await?;
            }
        };
        let reached = progress::while_running(&what, &seen, wanted, reached).await;
        reached.with_context(|| what.clone())
    }

    /// Processes one watch event and drives pending releases meanwhile. Returns `true` at the end
    /// of a snapshot. Cancel safe.
    async fn step(&mut self) -> Result<bool> {
        let (worker, event) = loop {
            tokio::select! {
                event = self.watch.next() => break (None, event),
                Some((worker, event)) = self.streams.next() => break (Some(worker), event),
                Some(released) = self.releases.next() => {
                    released.map_err(|error| self.context.explain(&error))?;
                }
            }
        };
        let (revision, changes): (Revision, Changes) = match event
            .map_err(|error| self.context.explain(&error))?
        {
            WatchEvent::Snapshot { revision, records } => {
                let record = |(key, record): KeyedRecord| (key, Some(record.value.clone()));
                (revision, records.into_iter().map(record).collect())
            }
            WatchEvent::Changes { revision, changes, .. } => {
                let change =
                    |change: WatchedChange| (change.key, change.current.map(|it| it.value.clone()));
                (revision, changes.into_iter().map(change).collect())
            }
            WatchEvent::SnapshotEnd { .. } => return Ok(true),
            WatchEvent::Progress { .. } => return Ok(false),
            WatchEvent::Resync { .. } => {
                worker.inspect(|worker| self.ledger.deliveries.forget(worker));
                return Ok(false);
            }
        };
        match worker {
            Some(worker) => self.deliver(&worker, revision, changes),
            None => {
                self.must_stay_up(&changes)?;
                self.ledger.take(revision, changes);
            }
        }
        Ok(false)
    }

    /// Fails if a running worker has lost its session, which voids the measurement.
    fn must_stay_up(&self, changes: &Changes) -> Result<()> {
        let down = changes
            .iter()
            .filter(|(_, it)| matches!(it, Some(Record::Worker(it)) if it.session.is_none()));
        let mut names = down.filter_map(|(key, _)| key.id::<Worker>());
        let Some(name) = names.find(|it| self.running.contains_key(it)) else { return Ok(()) };
        Err(Failure::rejected(format!(
            "the session of worker {name} expired although it was running"
        ))
        .hint("the cluster or this machine is overloaded: use fewer --workers or a longer --ttl")
        .into())
    }

    fn deliver(&mut self, worker: &Name, revision: Revision, changes: Changes) {
        let Some((client, _)) = self.running.get(worker) else { return };
        for ReleaseRequest { partition, epoch } in self.ledger.deliver(worker, revision, changes) {
            let client = client.clone();
            self.releases
                .push(async move { client.release_for_certain(&partition, epoch).await }.boxed());
        }
    }

    /// Deletes the networks and workers that the run created.
    pub(super) async fn clear(&mut self) -> Result<()> {
        self.streams.clear();
        let explain = |error: Error| self.context.explain(&error);
        for (name, _) in &self.plan.networks {
            match self.clients[0].delete_network(name).await {
                Err(error) if error.reason() != Some(Reason::NotFound) => {
                    return Err(explain(error));
                }
                _ => {}
            }
        }
        let (alive, client) = (&self.alive, &self.clients[0]);
        // Leaving frees a worker's partitions immediately.
        let leave = |(name, session): (&Name, &Session)| {
            let id = Some(session.id()).filter(|id| alive.contains(id));
            let (left, session) = (client.leave_worker(name, id).into_future(), session.clone());
            async move {
                match left.await {
                    Err(error) if error.reason() != Some(Reason::NotFound) => return Err(error),
                    _ => {}
                }
                if id.is_some() { session.close().await } else { Ok(()) }
            }
        };
        let all = stream::iter(self.sessions.iter().map(leave)).buffer_unordered(AT_ONCE);
        all.try_for_each(|()| async { Ok(()) }).await.map_err(explain)
    }
}
