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
use quorate_control::{
    coordinator::{Coordinator, HasStore},
    health::{Checks, ChecksExt},
};
use quorate_replica::{
    clock::SystemClock,
    config::{Config, Listeners, ServerConfig, ServerConfigExt},
    memory,
    outcome::Freshness,
    rejoin,
    security::Security,
    tasks::Tasks,
    transport::{
        grpc::{GrpcTransport, GrpcTransportExt, Timing},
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

/// What a node starts from. The steps of a start are boxed: a future is compiled in the crate that
/// polls or boxes it, and that should not be the embedder's.
type Prepared = (ServerConfig, Security, Environment);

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
        config.validate().map_err(|error| StartError::Config(error.to_string()))?;
        let listeners = Listeners::bind(&config.listen).await?;
        Self::start_on(config, listeners).await
    }

    /// Like [`Node::start`], on sockets that are already bound.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_on(config: Config, listeners: Listeners) -> Result<Self, StartError> {
        Self::serve_on(config.into(), listeners).await
    }

    /// Like [`Node::start`], with the full configuration of `quorate serve`, including TLS and
    /// seeds.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn serve(server: ServerConfig) -> Result<Self, StartError> {
        server.validate().map_err(|error| StartError::Config(error.to_string()))?;
        let listeners = Listeners::bind(&server.config.listen).await?;
        Self::serve_on(server, listeners).await
    }

    /// Like [`Node::serve`], on sockets that are already bound.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn serve_on(server: ServerConfig, listeners: Listeners) -> Result<Self, StartError> {
        Self::serve_in(server, listeners, |environment| environment).await
    }

    /// Like [`Node::serve_on`], with another environment than the machine's: see [`Node::start_in`].
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn serve_in(
        server: ServerConfig,
        listeners: Listeners,
        change: impl FnOnce(Environment) -> Environment,
    ) -> Result<Self, StartError> {
        let (server, security, environment) = Self::prepare(server).await?;
        let (services, waits_for) = (Handle::current(), watch::Sender::default());
        let prepared = (server, security, change(environment));
        Self::serve_sockets(prepared, listeners.into(), services, waits_for).await
    }

    /// Completes the configuration, and opens the certificates and the disk.
    fn prepare(mut server: ServerConfig) -> BoxFuture<'static, Result<Prepared, StartError>> {
        Box::pin(async move {
            server.validate().map_err(|error| StartError::Config(error.to_string()))?;
            let config =
                if server.seeds.is_some() { server.config } else { followed(server.config)? };
            server.config = memory::fit_buffers(config, server.memory_bytes);
            let copy = server.clone();
            let (security, environment) = blocking(move || {
                let security = Security::open(&copy).map_err(security_error)?;
                if let Some(exposure) = security.exposure() {
                    log::warn!("{exposure}");
                }
                let environment = Environment::of_secured(&copy.config, &security, copy.etcd)?;
                Ok((security, environment))
            })
            .await?;
            Ok((server, security, environment))
        })
    }

    fn serve_sockets(
        (server, security, environment): Prepared,
        sockets: Sockets,
        services: Handle,
        waits_for: watch::Sender<String>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let replica = match &server.seeds {
                Some(seeds) => {
                    let (server, security, sockets) = (&server, &security, &sockets);
                    let start = seeded::Start { server, security, sockets, waits_for: &waits_for };
                    start.discover(seeds, environment).await?
                }
                None => open(server.config.clone(), environment).await?,
            };
            Self::start_replica(replica, server, security, Some(sockets), services).await
        })
    }

    /// Like [`Node::start_on`], with a custom environment: your own strategies or health checks,
    /// or, for fault injection, a disk, transport or clock. Begin with [`Environment::of_machine`].
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_in(
        config: Config,
        listeners: Listeners,
        environment: Environment,
    ) -> Result<Self, StartError> {
        Self::start_plain(config, listeners, environment).await
    }

    fn start_plain(
        config: Config,
        listeners: Listeners,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let config = memory::fit_buffers(followed(config)?, None);
            let replica = open(config.clone(), environment).await?;
            let (security, services) = (Security::default(), Handle::current());
            let sockets = Some(listeners.into());
            Self::start_replica(replica, config.into(), security, sockets, services).await
        })
    }

    /// Without `sockets`, the caller carries the calls of peers and clients.
    async fn start_replica(
        mut replica: Replica,
        server: ServerConfig,
        security: Security,
        sockets: Option<Sockets>,
        services: Handle,
    ) -> Result<Self, StartError> {
        let (addresses, etcd) = (Addresses::of(sockets.as_ref())?, server.etcd_limits());
        let (peer, client, metrics) =
            sockets.map_or((None, None, None), |it| (Some(it.peer), it.client, it.http));
        let (client, metrics) = (move_to(&services, client)?, move_to(&services, metrics)?);
        let ServerConfig { http, silence_ms_max, webhook_request, memory_bytes, .. } = server;
        let (stop_clients, stop_peers) = (CancellationToken::new(), CancellationToken::new());
        let stop_on_drop = [stop_clients.clone().drop_guard(), stop_peers.clone().drop_guard()];

        let config = replica.inner.config().clone();
        replica.inner.set_silence(silence_ms_max);
        replica.control.webhook_request = webhook_request;
        replica.control.actions = server.health_actions;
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
        let http = (addresses.metrics, &http, etcd);
        let servers = Servers::new((&config, memory_bytes), security.clone(), http, storage, tasks);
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
        let (routes, direct, vitals) =
            servers.start_services(&coordinator, server.slow_request_ms, stop_clients.clone())?;
        replica.inner.set_introspection(Arc::new(vitals));
        replica.inner.fail_after(memory::report(coordinator.store().clone(), memory_bytes));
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

/// Applies the data directory's rejoin file to the configuration, and validates the result.
fn followed(config: Config) -> Result<Config, StartError> {
    let config = rejoin::follow(config).map_err(|error| StartError::Config(error.to_string()))?;
    config.validate().map_err(|error| StartError::Config(error.to_string()))?;
    Ok(config)
}

impl Environment {
    /// Returns the environment of the real machine: a disk in the data directory, which is created
    /// if missing, the gRPC transport, and the system clock.
    ///
    /// # Errors
    /// Fails if the data directory cannot be created.
    pub fn of_machine(config: &Config) -> Result<Self, StartError> {
        Self::of_secured(config, &Security::default(), false)
    }

    fn of_secured(
        config: &Config,
        security: &Security,
        serves_etcd: bool,
    ) -> Result<Self, StartError> {
        let timing = Timing::of(config.raft.election_max());
        let transport = GrpcTransport::secured(timing, security);
        Ok(Self {
            disk: disk_of(config)?,
            executor: Executor::Threads,
            simulated_barrier: SimulatedBarrier::default(),
            transport: Arc::new(transport),
            clock: Arc::new(SystemClock),
            // JavaScript integers have only 53 bits.
            draw_cluster_id: || rand::random::<u64>() >> 11,
            strategies: Strategies::builtin(),
            checks: Checks::builtin(&config.node.data_dir).with_server(security, serves_etcd),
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

async fn open(config: Config, environment: Environment) -> Result<Replica, StartError> {
    blocking(move || Replica::open(config, environment)).await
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
