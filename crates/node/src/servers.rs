//! The servers of a node: gRPC for clients, and HTTP for metrics and health.

use std::{
    io,
    net::SocketAddr,
    os::fd::AsFd as _,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, stream};
use quorate_control::{activity::Panics, coordinator::Coordinator};
use quorate_grpc::{
    http::{self, Shown},
    metrics::{
        CertificateCollector, HasShedding as _, Metrics, StateCollector, StorageCollector,
        TokenCollector,
    },
    rpc::response_memory::ResponseMemory,
    service::{
        Context, OwnServices, WaitsFor,
        call::{
            connection_limit::{self, Budgets},
            decoding::Decoding,
        },
        cluster::startup::{Served, Startup},
        forming_routes,
        keys::direct::DirectStore,
        routes_with,
    },
};
use quorate_platform::{
    log,
    task::{self, inherit},
};
use quorate_replica::{
    config::{Config, EtcdLimits},
    memory,
    overload::Descriptors,
    security::Security,
    tasks::Tasks,
    vitals::Vitals,
};
use quorate_storage::Metrics as StorageMetrics;
use quorate_tls::TlsError;
use tokio::{net::TcpListener, runtime::Handle, task::JoinHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    service::Routes,
    transport::{Server, server::TcpIncoming},
};

use crate::replica::StartError;

/// Maximum number of cancelled calls per connection that have not been accepted yet; one more
/// closes the connection with all its calls. A client may repeatedly cancel all its calls while
/// this coordinator is busy, and each costs less than 1 KiB until it is processed.
const CANCELLED_MAX: usize = 100_000;

/// Interval of HTTP/2 pings to an idle client.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long startup may take before clients are told what the node waits for.
pub(crate) const SOON: Duration = Duration::from_millis(300);

/// The HTTP/2 receive window of a connection. It also sets h2's limit against floods of small
/// frames: each unread one counts as up to 256 bytes, and half this window closes the connection.
/// That allows 32,768 frames.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// The receive window of a stream where etcd's clients are served. They send a frame for each lease
/// or watch. At 8 bytes or more each, flow control pauses the stream before it reaches h2's limit.
const ETCD_STREAM_WINDOW_BYTES: u32 = CONNECTION_WINDOW_BYTES / 64;
/// The receive window of a stream elsewhere. Our clients batch their messages.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// Converts a duplicate metric name into a start error. It is a bug, not a configuration mistake.
pub(crate) fn metrics_error(error: prometheus::Error) -> StartError {
    StartError::Config(error.to_string())
}

/// Converts an error about unusable certificates into a start error.
pub(crate) fn security_error(error: TlsError) -> StartError {
    StartError::Config(format!("security: {error}"))
}

/// Duplicates a listener, for a temporary server that ends before the socket is closed.
pub(crate) fn duplicate(listener: &TcpListener) -> io::Result<TcpListener> {
    TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
}

/// Registers a listener with the runtime that accepts from it. The one that bound it may shut down first.
pub(crate) fn move_to(
    runtime: &Handle,
    listener: Option<TcpListener>,
) -> io::Result<Option<TcpListener>> {
    let _runtime = runtime.enter();
    listener.map(|it| TcpListener::from_std(it.into_std()?)).transpose()
}

/// The state shared by a node's servers, including the metrics registry.
pub(crate) struct Servers {
    config: Arc<Config>,
    security: Security,
    metrics: Metrics,
    shown: Shown,
    #[cfg(feature = "web")]
    site: quorate_web::Site,
    /// The URL of the web UI. Empty: there is none, or only this machine can reach it.
    page: String,
    /// None: etcd's API is not served.
    etcd: Option<EtcdLimits>,
    budgets: Budgets,
    tasks: Tasks,
    startup: Arc<Startup>,
    panics: Arc<OnceLock<Panics>>,
    /// The tasks of the client services.
    service_tasks: TaskTracker,
}

impl Servers {
    /// Prepares the servers without starting them. `http` is the address of the metrics, the web UI
    /// and the HTTP API. `memory_bytes` is `node.memory_bytes`.
    pub(crate) fn new(
        config: &Config,
        security: Security,
        http: SocketAddr,
        storage: Arc<StorageMetrics>,
        tasks: Tasks,
    ) -> Result<Self, prometheus::Error> {
        let rules = &config.http;
        let etcd = config.etcd_limits();
        let memory_bytes = config.node.memory_bytes;
        let metrics = Metrics::new();
        metrics.add(StorageCollector::new(storage))?;
        metrics.add(quorate_grpc::metrics::ResourceCollector::new(config.node.data_dir.clone()))?;
        if security.certificate().is_some() {
            metrics.add(CertificateCollector::new(security.clone()))?;
        }
        #[cfg(feature = "web")]
        let page = quorate_web::url(config, http, security.certificate().is_some());
        #[cfg(not(feature = "web"))]
        let (page, _) = (String::new(), (http, rules));
        let budgets = Budgets {
            descriptors: Descriptors::of_process(security.certificate().is_some()),
            responses: ResponseMemory::new(
                memory::limit(memory_bytes).bytes,
                &config.limits,
                &metrics,
            )?,
        };
        Ok(Self {
            config: Arc::new(config.clone()),
            security,
            shown: Shown::new(metrics.clone()),
            metrics,
            #[cfg(feature = "web")]
            site: quorate_web::Site::new(config, http, rules),
            page,
            etcd,
            budgets,
            tasks,
            startup: Startup::new(config.limits.clone(), etcd.is_some()),
            panics: Arc::default(),
            service_tasks: TaskTracker::new(),
        })
    }

    /// Serves metrics and health until `stop`, also before there is a coordinator.
    pub(crate) fn serve_metrics(
        &self,
        listener: TcpListener,
        stop: CancellationToken,
    ) -> Result<JoinHandle<()>, TlsError> {
        #[cfg(feature = "web")]
        let site = self.site.routes();
        #[cfg(not(feature = "web"))]
        let site = Default::default();
        let tls = self.security.of_clients()?;
        let until = stop.clone();
        let limits = (self.config.limits.connection_streams_max, self.budgets.clone());
        let serving = http::serve_with(listener, tls, (self.shown.clone(), site), limits, stop);
        Ok(task::spawn(self.tasks.critical("metrics server", until, serving)))
    }

    /// Serves clients until `stop`, then lets open calls finish. Before [`Self::start_services`], they
    /// learn what this coordinator waits for.
    pub(crate) fn serve_clients(
        &self,
        waits_for: WaitsFor,
        listener: Option<TcpListener>,
        stop: CancellationToken,
    ) -> Result<JoinHandle<()>, StartError> {
        let accepted = match listener {
            Some(listener) => TcpIncoming::from(listener).with_nodelay(Some(true)).left_stream(),
            None => stream::pending().right_stream(),
        };
        let incoming = connection_limit::limit(
            accepted,
            self.security.of_clients().map_err(security_error)?,
            (self.config.limits.clone(), self.budgets.clone()),
            self.metrics.connections.clone(),
            self.panics.clone(),
        );
        let forming = self.with_gateway(forming_routes(self.config.clone(), waits_for), None);
        let service = self.startup.clone().service(forming, stop.clone());
        let window = self.etcd.map_or(STREAM_WINDOW_BYTES, |_| ETCD_STREAM_WINDOW_BYTES);
        let server = Server::builder()
            .accept_http1(self.etcd.is_some())
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .initial_stream_window_size(window)
            // Every announced stream is served: a proxy fills a connection to this limit before it opens another.
            .max_concurrent_streams(self.config.limits.connection_streams_max)
            .http2_max_pending_accept_reset_streams(Some(CANCELLED_MAX))
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL));
        let (startup, tasks) = (self.startup.clone(), self.service_tasks.clone());
        Ok(task::spawn(self.tasks.critical("client server", stop.clone(), async move {
            stop.run_until_cancelled(tokio::time::timeout(SOON, startup.joined())).await;
            let serving = stop.child_token();
            let _ends_with_this_task = serving.clone().drop_guard();
            let connections = TaskTracker::new();
            let mut incoming = Box::pin(incoming);
            while let Some(Some(accepted)) = serving.run_until_cancelled(incoming.next()).await {
                // The listener has logged the error.
                let Ok(connection) = accepted else { continue };

                // tonic sends GOAWAY only when a server stops, so each connection has a server of its own.
                let Served { connection, service, go_away } =
                    startup.adapt(connection, service.clone(), &serving);
                let one = stream::iter([io::Result::Ok(connection)]).chain(stream::pending());
                let served = server.clone().serve_with_incoming_shutdown(service, one, go_away);
                connections.spawn(served.map(|result| {
                    if let Err(error) = result {
                        log::error!(%error, "serving a client failed");
                    }
                }));
            }
            drop(incoming);
            connections.close();
            connections.wait().await;
            tasks.close();
            tasks.wait().await;
        })))
    }

    /// Starts the client services, which run until `stop`. Returns their routes, for calls from this
    /// process.
    pub(crate) fn start_services(
        &self,
        coordinator: &Coordinator,
        slow_request_ms: Option<u64>,
        stop: CancellationToken,
    ) -> Result<(Routes, DirectStore, Vitals), StartError> {
        let limits = self.config.metrics.clone();
        let collector = StateCollector::new(coordinator.clone(), limits);
        self.metrics.add(collector).map_err(metrics_error)?;
        let tokens =
            TokenCollector::new(coordinator.store().published(), self.security.token_uses());
        self.metrics.add(tokens).map_err(metrics_error)?;
        self.security.use_accounts(coordinator.store().published());
        self.panics.get_or_init(|| coordinator.panics().clone());
        let tasks = self.service_tasks.clone();
        let supervising = self.budgets.responses.clone().supervise(stop.clone());
        tasks.spawn(inherit(coordinator.store().critical(
            "memory for responses",
            &stop,
            supervising,
        )));
        let memory_bytes = self.config.node.memory_bytes;
        let context = Context {
            decoding: Decoding::new(&self.config.limits, memory_bytes, self.metrics.shedding()),
            coordinator: coordinator.clone(),
            config: self.config.clone(),
            metrics: self.metrics.clone(),
            tasks,
            shutdown: stop,
        };
        let data_dir = self.config.node.data_dir.clone();
        let vitals = Vitals::new(coordinator.store(), data_dir, self.page.clone());
        let (routes, own, direct) = self.client_routes(&context, vitals.clone(), slow_request_ms);
        #[cfg(feature = "web")]
        self.site.connect(&context, routes.clone(), vitals.clone());
        let with_gateway = self.with_gateway(routes.clone(), Some(&context));
        self.startup.install(own, routes.clone(), with_gateway, &context);
        // Last, so that calls are served once `/ready` says so.
        self.shown.coordinator.get_or_init(|| coordinator.clone());
        Ok((routes, direct, vitals))
    }

    /// Adds etcd's HTTP paths, if its API is served.
    #[cfg_attr(not(feature = "etcd"), expect(unused_variables, reason = "there is no gateway"))]
    fn with_gateway(&self, routes: Routes, context: Option<&Context>) -> Routes {
        #[cfg(feature = "etcd")]
        if let Some(limits) = self.etcd {
            return self.site.with_etcd_gateway(routes, &self.shown, context, limits);
        }
        routes
    }

    fn client_routes(
        &self,
        context: &Context,
        vitals: Vitals,
        slow_request_ms: Option<u64>,
    ) -> (Routes, OwnServices, DirectStore) {
        #[cfg(feature = "etcd")]
        if let Some(limits) = self.etcd {
            let etcd = |shared| quorate_etcd_server::router(context, limits, shared);
            return routes_with(context, vitals, (&self.security, slow_request_ms), Some(&etcd));
        }
        routes_with(context, vitals, (&self.security, slow_request_ms), None)
    }

    pub(crate) fn warn_of_few_descriptors(&self) {
        let (descriptors, configured) =
            (&self.budgets.descriptors, self.config.limits.connections_max);
        // A limit slightly below the default is still enough for most deployments.
        if descriptors.clients_max() < configured / 2 {
            log::warn!(
                descriptors = descriptors.limit,
                connections_max = descriptors.clients_max(),
                configured,
                "the file descriptor limit is low, so fewer client connections are accepted; raise it \
                 (ulimit -n, LimitNOFILE)"
            );
        }
    }
}

#[test]
fn a_moved_listener_outlives_the_runtime_that_bound_it() {
    let [first, second] = [(); 2]
        .map(|()| tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap());
    let bound = first.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let moved = move_to(second.handle(), Some(bound)).unwrap().unwrap();
    drop(first);
    let client = std::net::TcpStream::connect(moved.local_addr().unwrap()).unwrap();
    assert_eq!(second.block_on(moved.accept()).unwrap().1, client.local_addr().unwrap());
}
