//! A worker: registers, runs the processes of the partitions that it owns, and carries their messages.
//!
//! ```text
//!   ownership (this worker) ---+
//!                              +--> Incarnation: start, wire, move, stop --> Flow, tasks, links
//!   directory (all workers) ---+
//! ```
//!
//! An [`Incarnation`] is the worker under one session. When the session is lost, all its processes
//! stop, and the next incarnation starts empty.

mod absences;
mod callers;
mod cpu_time;
mod drain;
mod endings;
mod grants;
mod incarnation;
mod leases;
mod limits;
mod loads;
mod peers;
mod ports;
mod reachable;
mod receipts;
mod reports;
mod running;
mod throughput;
mod undelivered;

use std::{
    collections::BTreeMap, future::Future, io, net::SocketAddr, path::PathBuf, sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_client::{
    Client, Error, SessionOptions, WorkerProfile,
    internal::{Holder, HolderOptions, OnRejection, RunLock},
};
use quorate_core::{
    Name, PartitionId, Resources,
    internal::{PROTOCOL_LABEL, lease::Units},
    registry::component::{COMPONENT_VALUE, component_label},
};
use quorate_tls::{Acceptor, TlsError};
use tokio::{net::TcpListener, time::sleep};
use tokio_util::task::AbortOnDropHandle;

pub use self::limits::WorkerLimits;
use self::{incarnation::Incarnation, reachable::Joining};
pub(crate) use self::{
    peers::{LinkHealth, Peers},
    ports::needs_authentication,
};
use crate::{
    components::Components,
    control_groups::{ControlGroupError, ControlGroups},
    link::SECURED,
    metrics::WorkerMetrics,
    process::Watchdog,
};

type End<'a> = std::pin::Pin<&'a mut (dyn Future<Output = ()> + Send)>;
type Emit<'a> = &'a mut (dyn FnMut(WorkerEvent) + Send);

/// Delay before the check of the address is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The configuration of a worker.
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    /// The address on which to listen for other workers and callers.
    pub listen: SocketAddr,
    /// The advertised address, `host:port`, where port 0 means the listening port. `None` means the
    /// listening address, which must not be a loopback address if the cluster includes another machine.
    pub address: Option<String>,
    /// The resources that the worker offers. Unlisted resources are unlimited.
    pub capacity: Resources,
    /// The resources whose units have names, such as the machine's GPUs. Do not list them under `capacity`. Each partition is
    /// assigned with the units that it needs.
    pub units: Units,
    /// Labels that placement rules can select.
    pub labels: BTreeMap<String, String>,
    /// The worker's session (lease). Its TTL is how long after a failure other workers get the
    /// partitions.
    pub session: SessionOptions,
    /// The worker's limits.
    pub limits: WorkerLimits,
    /// Whether to abort this program if a handler that never yields keeps running after other
    /// workers may own its partition. If false, this is only logged, and the handler may run
    /// concurrently with its successor.
    pub aborts_when_stuck: bool,
    /// The address on which to serve `/metrics` for Prometheus. `None` disables it.
    pub metrics: Option<SocketAddr>,
    /// The parent of the control groups that limit the CPU and memory of commands, such as
    /// `system.slice/quorate-worker.service`. `None` means no limits.
    pub control_group: Option<PathBuf>,
    /// Whether inbound links require TLS. If `None`, they do if the client has a server
    /// certificate. Without one, the worker then runs only on a loopback address in a cluster
    /// without TLS. `Some(false)` accepts messages from anyone who can reach the worker.
    pub secures_links: Option<bool>,
    /// Whether to serve metrics, which have no authentication, beyond loopback or in a cluster with
    /// TLS.
    pub plain_metrics: bool,
}

impl WorkerOptions {
    /// Returns the default options, listening on `listen`.
    #[must_use]
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            address: None,
            capacity: Resources::default(),
            units: Units::new(),
            labels: BTreeMap::new(),
            session: SessionOptions::default(),
            limits: WorkerLimits::default(),
            aborts_when_stuck: true,
            metrics: None,
            control_group: None,
            secures_links: None,
            plain_metrics: false,
        }
    }

    /// Restricts the worker to these networks, like [`WorkerProfile::serving`].
    #[must_use]
    pub fn serving<'a>(self, networks: impl IntoIterator<Item = &'a Name>) -> Self {
        let profile = WorkerProfile { labels: self.labels, ..WorkerProfile::default() };
        Self { labels: profile.serving(networks).labels, ..self }
    }
}

/// An event that a running worker reports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkerEvent {
    /// The worker is serving its metrics at `/metrics`.
    ShowsMetrics {
        /// The bound address of the metrics server.
        address: SocketAddr,
    },
    /// The worker has registered with the cluster.
    Registered {
        /// The advertised address.
        address: String,
    },
    /// The session is lost: all processes have stopped, and the worker registers again.
    SessionLost,
    /// A process has started on this worker.
    Started {
        /// The network of the process.
        network: Name,
        /// The name of the process.
        process: Name,
        /// The component that the process runs.
        component: String,
    },
    /// A process has stopped on this worker.
    Stopped {
        /// The network of the process.
        network: Name,
        /// The name of the process.
        process: Name,
    },
    /// A partition cannot start until its pool has granted the resources that it needs. Only a cluster below feature level 13
    /// assigns such a partition.
    WaitsForGrant {
        /// The waiting partition.
        partition: PartitionId,
    },
    /// A process cannot run here: the worker does not know its component.
    UnknownComponent {
        /// The network of the process.
        network: Name,
        /// The name of the process.
        process: Name,
        /// The missing component.
        component: String,
    },
}

/// A fatal error of a worker.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// The worker cannot listen on an address.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The underlying error.
        source: io::Error,
    },
    /// The watchdog thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    /// The control groups that limit commands cannot be set up.
    #[error(transparent)]
    ControlGroup(#[from] ControlGroupError),
    /// TLS cannot be set up for links.
    #[error(transparent)]
    Security(#[from] TlsError),
    /// Links require TLS, but the worker has no server certificate.
    #[error("links with TLS require a server certificate")]
    NoCertificate,
    /// A port would accept anyone, and the options do not say that it should.
    #[error("{0}")]
    OpenPort(String),
    /// A loopback address would keep this worker and those on other machines from reaching each
    /// other.
    #[error("{0}")]
    Unreachable(String),
    /// The cluster rejects the worker.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// A worker: registers with a cluster, and runs the processes of the partitions that it owns.
#[derive(Debug)]
pub struct Worker {
    client: Client,
    name: Name,
    options: WorkerOptions,
    components: Components,
}

impl Worker {
    /// Creates a worker that can run `components`. `name` must be unique in the cluster.
    #[must_use]
    pub fn new(client: Client, name: Name, options: WorkerOptions, components: Components) -> Self {
        Self { client, name, options, components }
    }

    /// Runs until `end` completes, then hands its partitions to other workers and leaves the
    /// cluster. Reports events to `emit`. If the cluster is restored or recovered, stops its
    /// processes and registers there again.
    ///
    /// # Errors
    /// Fails if the worker cannot listen, would open a port to anyone, or could not be reached by the
    /// other workers. Fails if the cluster rejects it: another live worker has this
    /// name, or its access was revoked. Fails with reason `WRONG_CLUSTER` if another cluster, not a
    /// restored one, responds at its endpoints.
    pub async fn run(
        self,
        end: impl Future<Output = ()> + Send,
        mut emit: impl FnMut(WorkerEvent) + Send,
    ) -> Result<(), WorkerError> {
        self.run_boxed(std::pin::pin!(end), &mut emit).await
    }

    /// Not generic, and boxed, so that a worker is compiled in this crate and not in each caller's.
    fn run_boxed<'a>(self, end: End<'a>, emit: Emit<'a>) -> BoxFuture<'a, Result<(), WorkerError>> {
        Box::pin(self.serve(end, emit))
    }

    async fn serve(self, mut end: End<'_>, mut emit: Emit<'_>) -> Result<(), WorkerError> {
        let Self { client, name, options, components } = self;
        let acceptor = ports::checked_acceptor(&options, &components, client.security())?;
        let watchdog =
            Watchdog::of_program(options.aborts_when_stuck).map_err(WorkerError::Thread)?;
        let (groups, metrics) = (control_groups(&options, &name)?, WorkerMetrics::default());
        let _server = serve_metrics(&metrics, options.metrics, &mut emit).await?;
        let listen = |source| WorkerError::Listen { address: options.listen, source };
        let (bound, listener) = bind(options.listen).map_err(listen)?;
        let profile = profile(&options, &components, bound, &acceptor);
        let is_address_chosen = options.address.is_some();
        let joining = Joining { name: &name, profile: &profile, is_address_chosen };
        tokio::select! {
            checked = check_address(&joining, &client) => checked?,
            () = &mut end => return Ok(()),
        }

        let mut holder = holder(&client, &name, &profile, &options);
        loop {
            tokio::select! {
                advanced = holder.advance(true) => advanced?,
                () = &mut end => break,
            }
            let Some(session) = holder.session() else { continue };
            emit(WorkerEvent::Registered { address: profile.address.clone() });
            let listener = listener.try_clone().and_then(TcpListener::from_std).map_err(listen)?;
            let start = Incarnation::start(
                holder.client().clone(),
                name.clone(),
                session.id(),
                &options,
                &components,
                (listener, acceptor.clone()),
                (metrics.clone(), watchdog.clone(), groups.clone()),
            );
            let mut incarnation = tokio::select! {
                started = start => started?,
                () = &mut end => break,
            };
            if incarnation.run(&mut holder, end.as_mut(), &mut emit).await? {
                break;
            }
            emit(WorkerEvent::SessionLost);
        }
        holder.leave().await?;
        Ok(())
    }
}

/// Creates the worker's holder. A later run takes over from this one once it and its commands are dead.
fn holder(client: &Client, name: &Name, profile: &WorkerProfile, worker: &WorkerOptions) -> Holder {
    let lock = RunLock::acquire(client, None, &format!("worker-{name}"));
    // A drain has its own limits.
    let handoff_timeout = Duration::MAX;
    let units = worker.units.clone();
    let options = HolderOptions {
        reports_loads: true,
        handoff_timeout,
        on_rejection: OnRejection::FailIfLasting,
        lock,
        units,
        ..HolderOptions::default()
    };
    Holder::new(client.own_partitions(name, profile.clone(), worker.session.clone()), options)
}

/// Checks the worker's address, as soon as the cluster responds.
async fn check_address(joining: &Joining<'_>, client: &Client) -> Result<(), WorkerError> {
    loop {
        match joining.check(client).await {
            Err(WorkerError::Cluster(error)) => tracing::warn!(%error, "cannot register yet"),
            checked => return checked,
        }
        sleep(RETRY_AFTER).await;
    }
}

fn bind(address: SocketAddr) -> io::Result<(SocketAddr, std::net::TcpListener)> {
    let listener = quorate_platform::net::listen(address)?;
    Ok((listener.local_addr()?, listener))
}

/// Builds the profile with which the worker registers.
fn profile(
    options: &WorkerOptions,
    components: &Components,
    bound: SocketAddr,
    acceptor: &Acceptor,
) -> WorkerProfile {
    let address = match &options.address {
        Some(address) => match address.strip_suffix(":0") {
            Some(host) => format!("{host}:{}", bound.port()),
            None => address.clone(),
        },
        None => bound.to_string(),
    };
    let address = if acceptor.is_plain() { address } else { format!("{SECURED}{address}") };
    WorkerProfile {
        address,
        capacity: options.capacity.clone(),
        labels: labels(options, components),
    }
}

/// Returns the configured labels, plus those that advertise the protocol and the components.
fn labels(options: &WorkerOptions, components: &Components) -> BTreeMap<String, String> {
    let mut labels = options.labels.clone();
    if labels.len() < quorate_core::base::label::LABELS_MAX {
        // Without this label, coordinators of 0.6.0 give a worker no shards.
        labels.insert(PROTOCOL_LABEL.0.to_owned(), PROTOCOL_LABEL.1.to_owned());
    }
    let known = components.names().map(component_label);
    labels.extend(known.map(|label| (label, COMPONENT_VALUE.to_owned())));
    labels
}

/// Opens the control groups for commands, if configured.
fn control_groups(
    options: &WorkerOptions,
    worker: &Name,
) -> Result<Option<Arc<ControlGroups>>, ControlGroupError> {
    let group = options.control_group.as_deref();
    let opened = group.map(|group| ControlGroups::open(group, worker).map(Arc::new));
    opened.transpose()
}

/// Serves metrics, if an address is configured.
async fn serve_metrics(
    metrics: &WorkerMetrics,
    address: Option<SocketAddr>,
    emit: &mut (impl FnMut(WorkerEvent) + Send),
) -> Result<Option<AbortOnDropHandle<()>>, WorkerError> {
    let Some(address) = address else { return Ok(None) };
    let served = metrics.serve(address).await;
    let (address, server) = served.map_err(|source| WorkerError::Listen { address, source })?;
    emit(WorkerEvent::ShowsMetrics { address });
    Ok(Some(server))
}
