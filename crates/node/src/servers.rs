//! The servers of a node: gRPC for clients, and HTTP for metrics and health.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd as _,
    sync::Arc,
    time::Duration,
};

use futures::StreamExt as _;
use quorate_storage::Metrics as StorageMetrics;
use quorate_tls::TlsError;
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    service::Routes,
    transport::{Server, server::TcpIncoming},
};

use crate::{
    activity::Panics,
    config::{self, Config, EtcdLimits},
    coordinator::Coordinator,
    http::{self, Gateway, Rules, Shown, Site},
    memory,
    metrics::{CertificateCollector, Metrics, StateCollector, StorageCollector},
    overload::Descriptors,
    replica::StartError,
    rpc::response_memory::ResponseMemory,
    security::Security,
    service::{
        Context, WaitsFor,
        call_places::CallPlaces,
        connection_limit::{self, Budgets},
        forming_routes,
        request_size::network_bytes_max,
        routes_with,
    },
    tasks::Tasks,
    vitals::Vitals,
};

/// Maximum number of cancelled calls per connection that have not been accepted yet; one more
/// closes the connection with all its calls. A client may repeatedly cancel all its calls while
/// this coordinator is busy, and each costs less than 1 KiB until it is processed.
const CANCELLED_MAX: usize = 100_000;

/// Interval of HTTP/2 pings to an idle client.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum concurrent calls per connection while the cluster is forming.
const FORMING_STREAMS_MAX: u32 = 100;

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

/// The state shared by a node's servers, including the metrics registry.
pub(crate) struct Servers {
    config: Arc<Config>,
    security: Security,
    metrics: Metrics,
    site: Site,
    /// The URL of the web UI. Empty: only this machine can reach it.
    page: String,
    /// None: etcd's API is not served.
    etcd: Option<EtcdLimits>,
    budgets: Budgets,
    tasks: Tasks,
}

impl Servers {
    /// Prepares the servers without starting them. `http` is the address of the metrics, the web UI
    /// and the HTTP API. `memory_bytes` is `node.memory_bytes`.
    pub(crate) fn new(
        (config, memory_bytes): (&Config, Option<u64>),
        security: Security,
        (http, rules, etcd): (SocketAddr, &config::Http, Option<EtcdLimits>),
        storage: Arc<StorageMetrics>,
        tasks: Tasks,
    ) -> Result<Self, prometheus::Error> {
        let metrics = Metrics::new();
        metrics.add(StorageCollector::new(storage))?;
        metrics.add(crate::metrics::ResourceCollector::new(config.node.data_dir.clone()))?;
        if security.certificate().is_some() {
            metrics.add(CertificateCollector::new(security.clone()))?;
        }
        let site = Site {
            shown: Shown::new(metrics.clone()),
            gateway: Arc::default(),
            rules: Arc::new(rules_of(config, http, rules)),
        };
        let page = page(config, http, security.certificate().is_some());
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
            metrics,
            site,
            page,
            etcd,
            budgets,
            tasks,
        })
    }

    /// Serves metrics and health until `stop`, also before there is a coordinator.
    pub(crate) fn serve_metrics(
        &self,
        listener: TcpListener,
        stop: CancellationToken,
    ) -> Result<JoinHandle<()>, TlsError> {
        let (site, door) = (self.site.clone(), self.security.of_clients()?);
        let until = stop.clone();
        let limits = (self.config.limits.connection_streams_max, self.budgets.clone());
        let serving = http::serve_site(listener, door, site, limits, stop);
        Ok(tokio::spawn(self.tasks.lasting("metrics server", until, serving)))
    }

    /// Until `stop`, responds to clients with what this coordinator waits for before it is part of
    /// a cluster. Later connections queue on the same socket for the next server.
    pub(crate) fn serve_forming(
        &self,
        waits_for: WaitsFor,
        listener: &TcpListener,
        stop: CancellationToken,
    ) -> io::Result<JoinHandle<()>> {
        let acceptor = self.security.of_clients().map_err(io::Error::other)?;
        let incoming = connection_limit::limit(
            TcpIncoming::from(duplicate(listener)?).with_nodelay(Some(true)),
            acceptor,
            (self.config.limits.clone(), self.budgets.clone()),
            self.metrics.connections.clone(),
            Panics::default(),
        );
        let routes = forming_routes(self.config.clone(), waits_for);
        Ok(tokio::spawn(async move {
            let server = Server::builder()
                .max_concurrent_streams(FORMING_STREAMS_MAX)
                .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
                .add_routes(routes);
            let served = server.serve_with_incoming_shutdown(incoming, stop.cancelled_owned());
            if let Err(error) = served.await {
                tracing::warn!(%error, "cannot report to clients what this coordinator is waiting for");
            }
        }))
    }

    /// Serves clients until `stop`, then lets open calls finish. Without a listener, the services are only
    /// called through the returned routes and over HTTP.
    pub(crate) fn serve_clients(
        &self,
        coordinator: &Coordinator,
        listener: Option<TcpListener>,
        stop: CancellationToken,
    ) -> Result<(JoinHandle<()>, Routes, Vitals), StartError> {
        let limits = self.config.metrics.clone();
        let collector = StateCollector::new(coordinator.clone(), limits);
        self.metrics.add(collector).map_err(metrics_error)?;
        self.security.use_accounts(coordinator.published());
        let tasks = TaskTracker::new();
        let supervising = self.budgets.responses.clone().supervise(stop.clone());
        tasks.spawn(coordinator.lasting("memory for responses", &stop, supervising));
        if listener.is_some() {
            self.warn_of_few_descriptors();
        }
        let context = Context {
            coordinator: coordinator.clone(),
            config: self.config.clone(),
            metrics: self.metrics.clone(),
            tasks: tasks.clone(),
            shutdown: stop.clone(),
        };
        let vitals = Vitals::new(coordinator, self.config.node.data_dir.clone(), self.page.clone());
        let routes = routes_with(&context, vitals.clone(), &self.security, self.etcd);
        let bytes_max = network_bytes_max(&self.config.limits);
        let gateway =
            Gateway::new(routes.clone(), vitals.clone(), bytes_max, &self.metrics.shedding);
        self.site.gateway.get_or_init(|| gateway);
        // After the gateway, so that calls are served once `/ready` says so.
        self.site.shown.coordinator.get_or_init(|| coordinator.clone());
        let accepted = match listener {
            Some(listener) => TcpIncoming::from(listener).with_nodelay(Some(true)).left_stream(),
            None => futures::stream::pending().right_stream(),
        };
        let incoming = connection_limit::limit(
            accepted,
            self.security.of_clients().map_err(security_error)?,
            (self.config.limits.clone(), self.budgets.clone()),
            self.metrics.connections.clone(),
            coordinator.panics().clone(),
        );
        let served = routes.clone();
        #[cfg(feature = "etcd")]
        let served = match self.etcd {
            Some(limits) => http::with_etcd_gateway(served, &context, &self.site.rules, limits),
            None => served,
        };
        let server = Server::builder()
            .accept_http1(self.etcd.is_some())
            .max_concurrent_streams(CallPlaces::streams(self.config.limits.connection_streams_max))
            .http2_max_pending_accept_reset_streams(Some(CANCELLED_MAX))
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .add_routes(served);
        let until = stop.clone();
        let serving = tokio::spawn(self.tasks.lasting("client server", until, async move {
            let served = server.serve_with_incoming_shutdown(incoming, stop.cancelled_owned());
            if let Err(error) = served.await {
                tracing::error!(%error, "serving clients failed");
            }
            tasks.close();
            tasks.wait().await;
        }));
        Ok((serving, routes, vitals))
    }

    fn warn_of_few_descriptors(&self) {
        let (descriptors, configured) =
            (&self.budgets.descriptors, self.config.limits.connections_max);
        // A limit slightly below the default is still enough for most deployments.
        if descriptors.clients_max() < configured / 2 {
            tracing::warn!(
                descriptors = descriptors.limit,
                connections_max = descriptors.clients_max(),
                configured,
                "the file descriptor limit is low, so fewer client connections are accepted; raise it \
                 (ulimit -n, LimitNOFILE)"
            );
        }
    }
}

/// Builds the rules for access to everything but metrics and probes at the HTTP address.
fn rules_of(config: &Config, http: SocketAddr, rules: &config::Http) -> Rules {
    let members = config.cluster.initial_members.iter().flat_map(|it| [&it.client, &it.peer]);
    let own = [config.client_address(), config.peer_address()];
    let names = members.chain(&own).filter_map(|address| http::name_of(address));
    Rules {
        is_local: http.ip().is_loopback(),
        is_open: rules.data,
        names: names.chain(rules.names.iter().cloned()).collect(),
    }
}

/// Returns the URL of the web UI, on the host of the client address. Empty if others cannot reach
/// it.
fn page(config: &Config, http: SocketAddr, is_secured: bool) -> String {
    let Some(host) = http::name_of(&config.client_address()) else { return String::new() };
    let is_here = host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if http.port() == 0 || (http.ip().is_loopback() && !is_here) {
        return String::new();
    }
    format!("{}://{host}:{}", if is_secured { "https" } else { "http" }, http.port())
}
