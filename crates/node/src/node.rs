//! A coordinator with its sockets: what `quorate serve` runs and what embedders start.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_node::{Node, config::Config};
//!
//! let config = Config::load("config/node1.toml".as_ref())?;
//! let node = Node::start(config).await?;
//! println!("serving clients on {}", node.client_address());
//! tokio::signal::ctrl_c().await?;
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! Invariants: there are no globals, so several nodes can run in one process; every task ends with
//! [`Node::shutdown`], or when the node is dropped.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use quorate_plan::Strategies;
use quorate_platform::{log, task};
use quorate_storage::{Disk, Executor, Fatal, SimulatedBarrier, SledDisk, SledOptions};
use quorate_tls::Acceptor;
use tokio::{net::TcpListener, runtime::Handle, sync::watch, task::JoinHandle};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{service::Routes, transport::server::Router};

use crate::{
    replica::{Environment, Replica, StartError},
    servers::{Servers, metrics_error, move_to, security_error},
};

mod applicant;
#[cfg(feature = "mutations")]
mod fault;
pub mod internal;
mod seeded;

#[cfg(feature = "mutations")]
pub use fault::Fault;
use futures::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, join, join_all},
};
use internal::Sockets;
use quorate_control::{coordinator::Coordinator, health::Checks};
use quorate_replica::{
    clock::SystemClock,
    config::{Config, Listeners},
    memory,
    outcome::Freshness,
    rejoin,
    security::Security,
    tasks::Tasks,
    transport::{
        grpc::{GrpcTransport, Timing},
        seed, server,
    },
};

/// Grace period for calls in flight at shutdown.
const GRACE: Duration = Duration::from_secs(5);
/// How much of that period consensus keeps running, so that those calls can succeed.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// A running coordinator.
pub struct Node {
    replica: Arc<Replica>,
    coordinator: Coordinator,
    security: Security,
    addresses: Addresses,
    /// The client services, for calls from this process.
    routes: Routes,
    direct: internal::DirectStore,
    client_server: JoinHandle<()>,
    other_servers: Vec<JoinHandle<()>>,
    stop_clients: CancellationToken,
    stop_peers: CancellationToken,
    _stop_on_drop: [DropGuard; 2],
}

#[derive(Debug, Clone, Copy)]
struct Addresses {
    client: SocketAddr,
    peer: SocketAddr,
    metrics: SocketAddr,
}

impl Addresses {
    fn log(self, coordinator: &Coordinator) {
        let Self { client, peer, metrics } = self;
        let (member, cluster) = (coordinator.member_id(), coordinator.cluster_id());
        let [client, metrics] = [client, metrics].map(|address| {
            if address.port() == 0 { "none".to_owned() } else { address.to_string() }
        });
        log::info!(%member, %cluster, %client, %peer, %metrics, "serving");
    }

    /// A socket that is absent has the address 0.0.0.0:0.
    fn of(sockets: Option<&Sockets>) -> std::io::Result<Self> {
        let of = |socket: fn(&Sockets) -> Option<&TcpListener>| {
            sockets.and_then(socket).map_or(Ok(([0, 0, 0, 0], 0).into()), TcpListener::local_addr)
        };
        let (client, metrics) = (of(|it| it.client.as_ref())?, of(|it| it.http.as_ref())?);
        Ok(Self { client, peer: of(|it| Some(&it.peer))?, metrics })
    }
}

impl Node {
    /// Binds the configured addresses and starts a coordinator. Returns once this member is part of
    /// a cluster; if none exists yet, it waits for the other initial members.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        config.validate().map_err(invalid)?;
        let listeners = Listeners::bind(&config.listen).await?;
        Self::start_on(config, listeners).await
    }

    /// Like [`Node::start`], on sockets that are already bound.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_on(config: Config, listeners: Listeners) -> Result<Self, StartError> {
        let environment = Environment::prepare(&config).await?;
        Self::start_in(config, listeners, environment).await
    }

    /// Like [`Node::start_on`], with your own strategies or health checks. Begin with
    /// [`Environment::of_machine`], for the same configuration.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_in(
        config: Config,
        listeners: Listeners,
        environment: Environment,
    ) -> Result<Self, StartError> {
        let waits_for = watch::Sender::default();
        Self::serve(config, environment, listeners.into(), Handle::current(), waits_for).await
    }

    /// Boxed: a future is compiled in the crate that polls or boxes it, and that should not be the embedder's.
    fn serve(
        config: Config,
        environment: Environment,
        sockets: Sockets,
        services: Handle,
        waits_for: watch::Sender<String>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let config = completed(config)?;
            let security = environment.security.clone();
            if !security.is_for(&config) {
                let message =
                    "the environment was made for a configuration with another [security] section";
                return Err(StartError::Config(message.into()));
            }
            // The sockets may be bound to other addresses than those that were validated.
            if let Some(address) = sockets.unprotected(&config.security)? {
                return Err(StartError::Config(format!(
                    "anyone who reaches {address} would get in without authentication: turn on TLS, \
                     or, if only trusted machines can reach it, set security.mode = \"plain\""
                )));
            }

            let replica = match &config.seeds {
                Some(seeds) => {
                    let start = seeded::Start {
                        config: &config,
                        security: &security,
                        sockets: &sockets,
                        waits_for: &waits_for,
                    };
                    start.discover(seeds, environment).await?
                }
                None => blocking(move || Replica::open(config, environment)).await?,
            };
            Self::start_replica(replica, security, Some(sockets), services).await
        })
    }

    /// Without `sockets`, the caller carries the calls of peers and clients.
    async fn start_replica(
        mut replica: Replica,
        security: Security,
        sockets: Option<Sockets>,
        services: Handle,
    ) -> Result<Self, StartError> {
        let addresses = Addresses::of(sockets.as_ref())?;
        let (peer, client, metrics) =
            sockets.map_or((None, None, None), |it| (Some(it.peer), it.client, it.http));
        let (client, metrics) = (move_to(&services, client)?, move_to(&services, metrics)?);
        let (stop_clients, stop_peers) = (CancellationToken::new(), CancellationToken::new());
        let stop_on_drop = [stop_clients.clone().drop_guard(), stop_peers.clone().drop_guard()];

        let config = replica.inner.config().clone();
        replica.services = Some(services.clone());
        let replica = Arc::new(replica);
        let (storage, tasks) = (replica.storage_metrics(), replica.inner.tasks().clone());
        let acceptor = security.of_peers().map_err(security_error)?;
        let peers = peer.map(|listener| {
            let routes = server::routes(replica.peer(), stop_peers.clone());
            let routes = replica.inner.seed_service().into_iter().fold(routes, seed::add_service);
            let server = server::router(&config, routes);
            serve_peers(server, &tasks, listener, acceptor, stop_peers.clone())
        });
        let servers = Servers::new(&config, security.clone(), addresses.metrics, storage, tasks);
        let servers = servers.map_err(metrics_error)?;
        let metrics = metrics.map(|listener| {
            let _services = services.enter();
            servers.serve_metrics(listener, stop_clients.clone())
        });
        let metrics = metrics.transpose().map_err(security_error)?;
        let client_server = serve_clients(&replica, &servers, client, stop_clients.clone())?;
        let coordinator = match replica.join().await {
            Ok(coordinator) => coordinator,
            Err(error) => {
                stop_clients.cancel();
                stop_peers.cancel();
                replica.shutdown().await;
                return Err(error);
            }
        };
        let _services = services.enter();
        let (routes, direct, vitals) = servers.start_services(
            &coordinator,
            config.log.slow_request_ms,
            stop_clients.clone(),
        )?;
        replica.inner.set_introspection(Arc::new(vitals));
        replica
            .inner
            .fail_after(memory::report(coordinator.store().clone(), config.node.memory_bytes));
        let reloading = security.clone().reload_periodically();
        task::spawn(stop_clients.clone().run_until_cancelled_owned(reloading));
        addresses.log(&coordinator);
        task::spawn(stop_when_failed(replica.fatal(), stop_clients.clone()));
        Ok(Self {
            replica,
            coordinator,
            security,
            addresses,
            routes,
            direct,
            client_server,
            other_servers: peers.into_iter().chain(metrics).collect(),
            stop_clients,
            stop_peers,
            _stop_on_drop: stop_on_drop,
        })
    }

    /// Returns the handle for reading and writing in this process, without gRPC.
    #[doc(hidden)]
    #[must_use]
    pub fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// Returns the address on which clients are served.
    #[must_use]
    pub fn client_address(&self) -> SocketAddr {
        self.addresses.client
    }

    /// Returns the address on which peers are served.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.addresses.peer
    }

    /// Returns the address of the web UI, the HTTP API, /metrics and /health.
    #[must_use]
    pub fn metrics_address(&self) -> SocketAddr {
        self.addresses.metrics
    }

    /// Reloads the certificate files now. This also happens automatically every few seconds. If the
    /// files are not valid as a set, the error is logged and nothing changes.
    pub async fn read_certificates_again(&self) {
        self.security.read_again().await;
    }

    /// Waits until this coordinator fails, for example because its storage failed or it was removed
    /// from its cluster. The process must then exit with a non-zero status.
    pub async fn failed(&self) -> Fatal {
        let mut fatal = self.replica.fatal();
        let failed = fatal.wait_for(Option::is_some).await.map(|fatal| fatal.clone());
        match failed {
            Ok(Some(fatal)) => fatal,
            // The storage went away without a failure: nothing to report.
            _ => std::future::pending().await,
        }
    }

    /// Stops gracefully: transfers this member's vote and leadership, ends streams, finishes calls
    /// in flight, and closes the storage.
    pub async fn shutdown(self) {
        self.stop().await;
    }

    fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // The block captures only the fields that it names. Without this, the servers would
            // stop before the handoff.
            let _stop_on_drop = self._stop_on_drop;
            let member = self.replica.member_id();
            log::info!(%member, "stopping");
            let has_led = self.coordinator.status().leader == Some(member);
            self.replica.inner.leave().await;
            self.stop_clients.cancel();
            let drained = self.client_server.map(drop).shared();
            let finished = join(drained.clone(), join_all(self.other_servers));
            let stopped = async {
                let until = tokio::time::Instant::now() + DRAIN_MAX;
                if has_led && self.coordinator.status().leader.is_some_and(|it| it != member) {
                    // Forwarded writes get their responses here, once the successor commits them.
                    drop(self.coordinator.read(Freshness::Linearizable, until).await);
                }
                let _ = tokio::time::timeout_at(until, drained).await;
                self.replica.shutdown().await;
                self.stop_peers.cancel();
            };
            let (_, ended) = tokio::join!(stopped, tokio::time::timeout(GRACE, finished));
            if ended.is_err() {
                log::warn!(%member, "some connections did not close in time");
            }
            log::info!(%member, "stopped");
        })
    }
}

/// Stops serving clients when this coordinator fails or is removed.
async fn stop_when_failed(mut fatal: watch::Receiver<Option<Fatal>>, stop: CancellationToken) {
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        Ok(failed) = fatal.wait_for(Option::is_some).map_ok(|it| it.clone()) => {
            let error = failed.as_ref().map(ToString::to_string).unwrap_or_default();
            log::error!(error, "this coordinator is shutting down");
            stop.cancel();
        }
    }
}

/// Validates the configuration, applies the data directory's rejoin file, and fits the buffers to the memory.
fn completed(mut config: Config) -> Result<Config, StartError> {
    config.validate().map_err(invalid)?;
    if config.seeds.is_none() {
        config = rejoin::follow(config).map_err(invalid)?;
        config.validate().map_err(invalid)?;
    }
    Ok(memory::fit_buffers(config))
}

fn invalid(error: impl ToString) -> StartError {
    StartError::Config(error.to_string())
}

impl Environment {
    /// Runs [`Environment::of_machine`] on a thread that may block.
    fn prepare(config: &Config) -> BoxFuture<'static, Result<Self, StartError>> {
        let config = config.clone();
        Box::pin(blocking(move || Self::of_machine(&config)))
    }

    /// Returns the environment of the real machine: the data directory, which is created if missing,
    /// the certificates, and the built-in strategies and health checks.
    ///
    /// # Errors
    /// Fails if the configuration or its certificates are invalid, or the data directory cannot be created.
    pub fn of_machine(config: &Config) -> Result<Self, StartError> {
        let config = &completed(config.clone())?;
        let security = Security::open(config).map_err(security_error)?;
        let timing = Timing::of(config.raft.election_max());
        let transport = GrpcTransport::secured(timing, &security);
        Ok(Self {
            disk: disk_of(config)?,
            executor: Executor::Threads,
            simulated_barrier: SimulatedBarrier::default(),
            transport: Arc::new(transport),
            clock: Arc::new(SystemClock),
            // JavaScript integers have only 53 bits.
            draw_cluster_id: || rand::random::<u64>() >> 11,
            strategies: Strategies::builtin(),
            checks: Checks::builtin(&config.node.data_dir).with_server(&security, config.etcd),
            security,
        })
    }
}

fn disk_of(config: &Config) -> Result<Arc<dyn Disk>, StartError> {
    let options = SledOptions { cache_bytes: config.storage.cache_bytes, ..SledOptions::default() };
    Ok(Arc::new(SledDisk::new(&config.node.data_dir, options)?))
}

fn serve_clients(
    replica: &Arc<Replica>,
    servers: &Servers,
    listener: Option<TcpListener>,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, StartError> {
    if listener.is_some() {
        servers.warn_of_few_descriptors();
    }
    let _services = replica.services.as_ref().map(Handle::enter);
    // A weak reference, so that an open connection does not keep the storage open.
    let replica = Arc::downgrade(replica);
    let waits_for = move || replica.upgrade().map(|it| it.inner.waits_for()).unwrap_or_default();
    servers.serve_clients(Arc::new(waits_for), listener, stop)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let done = task::run_blocking(work).await;
    done.map_err(|error| StartError::Consensus(error.to_string()))?
}

fn serve_peers(
    server: Router,
    tasks: &Tasks,
    listener: TcpListener,
    acceptor: Acceptor,
    stop: CancellationToken,
) -> JoinHandle<()> {
    let incoming = server::incoming(listener, acceptor);
    let until = stop.clone();
    task::spawn(tasks.critical("peer server", until, async move {
        let served = server.serve_with_incoming_shutdown(incoming, stop.cancelled_owned()).await;
        if let Err(error) = served {
            log::error!(%error, "serving peers failed");
        }
    }))
}
