//! One member of the cluster: its storage, its consensus, and their tasks.
//!
//! A server puts it behind listeners; a simulation puts it behind a simulated network. Everything
//! that differs between the two is in [`Environment`].
//!
//! Order of use: [`Replica::open`], serve [`Replica::peer`] to the others, [`Replica::join`],
//! [`Replica::shutdown`].

mod assembly;
pub mod seeded;

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{Level, MemberId};
use quorate_storage::{
    Disk, Executor, Fatal, MemberAddress, OpenError, Options, Published, SimulatedBarrier, Started,
    Storage,
};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    bootstrap::{self, BootstrapError, JoinClient, Joined, LocalIdentity},
    clock::{Clock, LeaderClock},
    config::{Config, Member},
    consensus::{
        self, Raft,
        acknowledgements::Acknowledgements,
        confirmed::Confirmed,
        contact::LeaderLiveness,
        deliveries::Deliveries,
        network::{NetworkFactory, NetworkParts},
        peer::{Introspection, Learned, PeerService, Serving},
        readmission::Readmission,
        removal::Removal,
        roles::Inner,
    },
    initial_settings,
    presence::Lifecycle,
    seeds::{self, SeededMember},
    store::{Parts, Store},
    tasks::Tasks,
    transport::{
        Peer, Transport,
        directory::{Directory, Located},
        seed::Seed,
    },
};
use quorate_platform::log;

/// How long consensus, and then the tasks, may take to end when a coordinator stops.
const END_MAX: Duration = Duration::from_secs(5);
/// Timeout for closing the storage. It flushes its buffers, which a failed disk can block forever.
const CLOSE_MAX: Duration = Duration::from_secs(30);

/// A replica's external dependencies, which tests and simulations can replace.
#[derive(Clone)]
pub struct Environment {
    /// The disk that stores its data.
    pub disk: Arc<dyn Disk>,
    /// Where blocking work runs.
    pub executor: Executor,
    /// The simulated duration of a log fsync. Applies only where blocking work runs in tasks.
    pub simulated_barrier: SimulatedBarrier,
    /// The transport to its peers.
    pub transport: Arc<dyn Transport>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Generates the random id of a new cluster.
    pub draw_cluster_id: fn() -> u64,
}

/// Why a coordinator did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The data directory cannot be opened.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// Forming or joining the cluster failed.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// Consensus could not be started.
    #[error("consensus did not start: {0}")]
    Consensus(String),
    /// An operating system call failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The coordinator was shut down while it started.
    #[error("stopped before it was started")]
    Stopped,
}

/// One member of the cluster, without sockets, controllers or services for clients.
pub struct Replica {
    config: Config,
    /// The environment, with its transport wrapped to follow address changes.
    environment: Environment,
    /// The unwrapped transport, which dials exactly the given address.
    transport: Arc<dyn Transport>,
    directory: Arc<Directory>,
    storage: Storage,
    local_identity: Arc<LocalIdentity>,
    peer: Arc<PeerService>,
    learned: Learned,
    tasks: Tasks,
    stop: CancellationToken,
    raft: std::sync::OnceLock<Raft>,
    lifecycle: std::sync::OnceLock<Lifecycle>,
    /// The clock for timestamps and timers while this member leads.
    clock: Arc<LeaderClock>,
    heard: Arc<LeaderLiveness>,
    acknowledgements: Arc<Acknowledgements>,
    deliveries: Arc<Deliveries>,
    /// Time without a message after which the leader counts as failed.
    fatal: watch::Sender<Option<Fatal>>,
    /// `None`: this member has no seeds, and its id is configured.
    seeded: Option<SeededMember>,
}

impl Replica {
    /// Opens the storage, with support for feature levels up to `level`. Blocks while it reads the
    /// existing data.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn open(
        level: Level,
        config: Config,
        environment: Environment,
    ) -> Result<Self, StartError> {
        Ok(Self::over(open_storage(level, &config, &environment)?, config, environment))
    }

    fn over(storage: Storage, config: Config, mut environment: Environment) -> Self {
        let (stop, fatal) = (CancellationToken::new(), watch::Sender::new(None));
        let tasks = Tasks::new(stop.clone(), fatal.clone());
        let local_identity = Arc::new(LocalIdentity::new(
            config.node.id,
            config.cluster.clone(),
            storage.clone(),
            (environment.draw_cluster_id, environment.clock.clone()),
        ));
        let learned = Learned {
            announced: Arc::default(),
            notices: Arc::default(),
            interested: Arc::default(),
            confirmed: Arc::new(Confirmed::new(config.node.id, storage.clone())),
        };
        let peer = Arc::new(PeerService::new(
            config.node.id,
            local_identity.clone(),
            learned.clone(),
            tasks.clone(),
            stop.clone(),
        ));
        let clock = Arc::new(LeaderClock::new(environment.clock.clone()));
        let (transport, directory) =
            (environment.transport.clone(), Arc::new(Directory::default()));
        environment.transport = Arc::new(Located::new(transport.clone(), directory.clone()));
        Self {
            config,
            environment,
            transport,
            directory,
            storage,
            local_identity,
            peer,
            learned,
            tasks,
            stop,
            raft: std::sync::OnceLock::new(),
            lifecycle: std::sync::OnceLock::new(),
            clock,
            heard: Arc::new(LeaderLiveness::new()),
            acknowledgements: Arc::default(),
            deliveries: Arc::default(),
            fatal,
            seeded: None,
        }
    }

    /// Returns the service that peers call. Serve it before calling [`Replica::join`].
    #[must_use]
    pub fn peer(&self) -> Arc<dyn Peer> {
        self.peer.clone()
    }

    /// Returns the seed service, if this coordinator has seeds.
    pub fn seed_service(&self) -> Option<Arc<dyn Seed>> {
        Some(self.seeded.as_ref()?.context.state.clone())
    }

    /// Returns the configuration. With seeds, it includes the discovered id and addresses.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Starts reporting this coordinator's health data to peers that request it.
    pub fn set_introspection(&self, vitals: Arc<dyn Introspection>) {
        self.peer.set_introspection(vitals);
    }

    /// Returns a receiver that becomes `Some` when this coordinator must stop, for example because
    /// storage or consensus has failed.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<Fatal>> {
        self.fatal.subscribe()
    }

    /// Returns the task set of this replica and its servers.
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Returns the token that is cancelled when this replica stops.
    #[must_use]
    pub fn stop_token(&self) -> &CancellationToken {
        &self.stop
    }

    /// Returns the clock for timestamps and timers while this member leads.
    #[must_use]
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    /// Starts reporting this member's disk budget to the cluster, on the current runtime.
    pub fn report_disk(&self, store: &Store) {
        let reporting = crate::disk::report(store.clone(), self.storage.space());
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(reporting));
    }

    /// Describes what [`Replica::join`] is waiting for. Empty: nothing so far.
    pub fn waits_for(&self) -> String {
        self.local_identity.waits_for()
    }

    /// Returns the storage metrics.
    #[must_use]
    pub fn storage_metrics(&self) -> Arc<quorate_storage::Metrics> {
        self.storage.metrics()
    }

    /// Forms or joins the cluster and starts consensus. Waits for the other initial members when
    /// there is no cluster yet.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn join(&self) -> BoxFuture<'_, Result<Store, StartError>> {
        // A future is compiled where it is polled or boxed. Boxed here, Raft is compiled only once.
        Box::pin(self.start_consensus())
    }

    async fn start_consensus(&self) -> Result<Store, StartError> {
        let transport = &self.environment.transport;
        check_identity(&self.storage)?;
        // Deliberately never true with seeds: a founder with an empty log may be an early copy of a
        // disk.
        let is_new = self.storage.identity().is_none();
        let join_client =
            JoinClient::new(self.local_identity.clone(), transport, self.config.raft.call_max());
        let joined = self.bootstrap(&join_client).await?;
        let cluster = joined.identity.cluster_id;
        let me = self.config.node.id;
        let started = self.start_storage(joined.identity.cluster()).await?;
        self.local_identity.follow(started.published.clone());

        let network = NetworkFactory::new(NetworkParts {
            transport: transport.clone(),
            cluster,
            me,
            confirmed: self.learned.confirmed.clone(),
            acknowledgements: self.acknowledgements.clone(),
            interested: self.learned.interested.clone(),
            deliveries: self.deliveries.clone(),
            heard: self.heard.clone(),
            idle_max: self.config.raft.append_max(),
        });
        let timing = consensus::raft_config(&self.config).map_err(StartError::Config)?;
        let raft = Inner::new(me.get(), Arc::new(timing), network, started.log, started.machine);
        let raft = raft.await.map_err(|error| StartError::Consensus(error.to_string()))?;
        let (raft, ended) = Raft::new(raft);
        // The replica joins once: a second value would be of the same member.
        drop(self.raft.set(raft.clone()));

        self.tasks.spawn(consensus::watch_failures(
            ended,
            self.storage.fatal(),
            self.fatal.clone(),
            self.stop.clone(),
        ));
        let published = &started.published;
        let (parts, serving) =
            self.start_parts(raft.clone(), cluster, started.checkpoints, published);
        if let Some(seeded) = &self.seeded {
            self.start_seeded(seeded, &parts.members).await?;
        }
        self.admit(&parts, serving, is_new || joined.initialise).await;
        self.watch_membership(&parts, published.clone(), joined.enter.then_some(join_client));
        if joined.initialise {
            Self::initialise(&raft, &self.config.cluster.initial_members).await?;
        }
        log::info!(member = %me, %cluster, "consensus started");
        let store = Store::new(parts, started.published);
        self.write_initial_settings(&store, joined.initialise);
        let seeds = self.seeded.as_ref().map(|seeded| seeded.context.clone());
        let lifecycle = self.lifecycle.get_or_init(|| Lifecycle::new(&store, seeds, &self.stop));
        self.tasks.spawn(lifecycle.clone().run());
        let withdrawing = store.clone().withdraw_while_diverged();
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(withdrawing).map(drop));
        Ok(store)
    }

    async fn bootstrap(&self, join_client: &JoinClient) -> Result<Joined, StartError> {
        if let Some(SeededMember { identity, .. }) = &self.seeded {
            return Ok(Joined { identity: identity.clone(), initialise: false, enter: false });
        }
        let transport = &self.environment.transport;
        let joining = bootstrap::join(&self.local_identity, &self.storage, transport, join_client);
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(StartError::Stopped),
            joined = joining => Ok(joined?),
        }
    }

    /// Lets this coordinator participate: immediately if it is new, otherwise after readmission.
    async fn admit(&self, parts: &Parts, serving: Serving, is_new: bool) {
        let founders = self.seeded.as_ref().and_then(|seeded| seeded.founders.as_ref());
        let readmission = Readmission {
            me: parts.me,
            cluster: parts.cluster,
            raft: parts.raft.clone(),
            transport: parts.transport.clone(),
            direct: self.transport.clone(),
            confirmed: self.learned.confirmed.clone(),
            notices: self.learned.notices.clone(),
            rivals: parts.rivals.clone(),
            old_peers: parts.members.old_peers.clone(),
            initial: founders.unwrap_or(&self.config.cluster.initial_members).clone(),
            call_timeout: self.config.raft.call_max(),
        };
        let admitted = readmission.admit(is_new, self.peer.clone(), serving);
        if is_new {
            return admitted.await;
        }
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = admitted => {}
            }
        });
    }

    /// Spawns the task that completes a pending join, and fails this coordinator if it was removed
    /// or replaced, or has lost data.
    fn watch_membership(
        &self,
        parts: &Parts,
        published: Arc<Published>,
        join_client: Option<JoinClient>,
    ) {
        let removal = Removal {
            me: parts.me,
            cluster: parts.cluster,
            raft: parts.raft.clone(),
            contact: parts.contact.clone(),
            published,
            transport: parts.transport.clone(),
            call_timeout: self.config.raft.call_max(),
        };
        let (me, cluster) = (parts.me, parts.cluster);
        let confirmed = self.learned.confirmed.clone();
        let (fatal, storage, stop) = (self.fatal.clone(), self.storage.clone(), self.stop.clone());
        let context = self.seeded.as_ref().map(|seeded| seeded.context.clone());
        let (is_seeded, contact) = (context.is_some(), parts.contact.clone());
        let rivals = parts.rivals.clone();
        let noticed = async move {
            let announcing = async {
                match &context {
                    Some(context) => seeds::announce(context, &contact).await,
                    None => std::future::pending().await,
                }
            };
            let entering = async {
                if let Some(join_client) = join_client
                    && let Err(error) = join_client.enter(cluster).await
                {
                    return error;
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                message = removal.noticed() => BootstrapError::Removed { me, message },
                error = announcing => error,
                message = confirmed.lost() => BootstrapError::OlderCopy { me, message },
                error = rivals.run() => error,
                error = entering => error,
            }
        };
        self.tasks.spawn(async move {
            let error = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                error = noticed => error,
            };
            let removal = match &error {
                BootstrapError::Removed { message, .. }
                | BootstrapError::Replaced { message, .. }
                | BootstrapError::Contested { message, .. } => Some(message),
                // The next start then archives the data.
                BootstrapError::OlderCopy { message, .. } if is_seeded => Some(message),
                _ => None,
            };
            if let Some(Err(error)) = removal.map(|message| storage.record_removal(message)) {
                log::warn!(%error, "the removal cannot be recorded");
            }
            let reason = if is_seeded { seeded::stop_reason(&error) } else { error.to_string() };
            fatal.send_replace(Some(Fatal(reason)));
            // It may have a quorum, and must not use it until its host reacts.
            if matches!(
                error,
                BootstrapError::Replaced { .. }
                    | BootstrapError::Contested { .. }
                    | BootstrapError::Separate { .. }
            ) {
                stop.cancel();
            }
        });
    }

    /// Spawns the task that writes a new cluster's initial settings, and logs those that differ
    /// from the cluster's.
    fn write_initial_settings(&self, store: &Store, new: bool) {
        let (initial, stop) = (self.config.settings.clone(), self.stop.clone());
        let is_founding = self.seeded.as_ref().map(|seeded| seeded.founders.is_some());
        let store = store.clone();
        let written = async move {
            let new = match is_founding {
                Some(is_founding) => seeded::needs_settings(&store, is_founding).await,
                None => new,
            };
            initial_settings::run(store, initial, new).await;
        };
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = written => {}
            }
        });
    }

    /// Loads the log and checkpoint, which is slow for a large state.
    async fn start_storage(&self, cluster: quorate_core::Identity) -> Result<Started, StartError> {
        if self.environment.executor == Executor::Tasks {
            return Ok(self.storage.start(cluster)?);
        }
        let storage = self.storage.clone();
        let loading = tokio::task::spawn_blocking(move || storage.start(cluster));
        Ok(loading.await.map_err(|error| StartError::Consensus(error.to_string()))??)
    }

    async fn initialise(raft: &Raft, voters: &[Member]) -> Result<(), StartError> {
        let members = voters.iter().map(|member| {
            let (peer, client) = (member.peer.clone(), member.client.clone());
            (member.id.get(), MemberAddress { peer, client })
        });
        let members: std::collections::BTreeMap<_, _> = members.collect();
        raft.initialize(members).await.map_err(|error| StartError::Consensus(error.to_string()))
    }

    /// Transfers this member's vote and leadership, before a graceful [`Replica::shutdown`].
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(lifecycle) = self.lifecycle.get() {
                let has_failed = self.fatal.borrow().is_some();
                lifecycle.leave(has_failed).await;
            }
        })
    }

    /// Performs the first step of [`Replica::leave`], after which this member still serves. Returns
    /// whether its stop ends the quorum. Idempotent.
    pub fn announce_stop(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let has_failed = self.fatal.borrow().is_some();
            let Some(lifecycle) = self.lifecycle.get() else { return false };
            lifecycle.begin_to_leave(has_failed).await;
            !has_failed && lifecycle.ends_quorum().await
        })
    }

    /// Makes this coordinator fail with the result of `watching`, if there is one.
    pub fn fail_after(&self, watching: impl Future<Output = String> + Send + 'static) {
        let (stop, fatal) = (self.stop.clone(), self.fatal.clone());
        self.tasks.spawn(async move {
            if let Some(reason) = stop.run_until_cancelled(watching).await {
                fatal.send_replace(Some(Fatal(reason)));
            }
        });
    }

    /// Stops all components in order; acknowledged writes stay durable. Tasks that do not end in
    /// time are abandoned, and find the storage closed. Idempotent.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.stop_and_close())
    }

    async fn stop_and_close(&self) {
        self.stop.cancel();
        self.tasks.close();
        if let Some(raft) = self.raft.get() {
            match timeout(END_MAX, raft.shutdown()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => log::warn!(%error, "consensus did not stop cleanly"),
                Err(_) => log::warn!("consensus did not stop in time; abandoning it"),
            }
        }
        if timeout(END_MAX, self.tasks.wait()).await.is_err() {
            log::warn!(
                tasks = self.tasks.len(),
                "some tasks did not stop in time; abandoning them"
            );
        }
        if timeout(CLOSE_MAX, self.storage.close()).await.is_err() {
            log::error!(
                "the storage did not close in time; all acknowledged writes are in its log"
            );
        }
    }

    /// Treats the leader as failed and campaigns, as after a false alarm. For fault injection in
    /// tests.
    pub fn doubt_leader(&self) {
        self.heard.doubt();
    }

    /// Returns the Raft handle, for fault injection.
    #[cfg(feature = "mutations")]
    pub fn raft(&self) -> &Inner {
        self.raft.get().expect("it has joined")
    }

    /// Returns this member's id.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.config.node.id
    }
}

fn open_storage(
    level: Level,
    config: &Config,
    environment: &Environment,
) -> Result<Storage, OpenError> {
    let options = Options {
        tail_bytes_max: config.storage.tail_bytes_max,
        payload_bytes_max: usize::try_from(config.raft.payload_bytes_max).unwrap_or(usize::MAX),
        simulated_barrier: environment.simulated_barrier.clone(),
        ..Options::default()
    };
    Storage::open_at(level, environment.disk.clone(), options, environment.executor)
}

fn check_identity(storage: &Storage) -> Result<(), OpenError> {
    if storage.identity().is_none() && storage.has_data() {
        let message = "the file `identity` is missing, and so is its copy";
        return Err(OpenError::Damaged(message.to_owned()));
    }
    Ok(())
}

impl Drop for Replica {
    /// Ends the tasks of a replica that was not shut down.
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
