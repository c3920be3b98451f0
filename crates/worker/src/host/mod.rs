//! A worker: registers, runs the processes of the partitions that it owns, and carries their messages.
//!
//! ```text
//!   ownership (what is mine) --+
//!                              +--> Incarnation: start, wire, move, stop --> Flow, tasks, links
//!   directory (who has what) --+
//! ```
//!
//! An [`Incarnation`] is the worker under one session. When the session is lost everything of it stops, and the next one begins
//! with nothing.

mod cpu_time;
mod drain;
mod incarnation;
mod limits;
mod loads;
mod peers;
mod reports;
mod running;
mod throughput;
mod undelivered;

use std::{
    collections::BTreeMap, future::Future, io, net::SocketAddr, path::PathBuf, sync::Arc,
    time::Duration,
};

use quorate_client::{
    Client, Error, OwnershipEvent, Reason, SessionOptions, WorkerProfile, internal::Successor,
    security::Security,
};
use quorate_core::{
    Name, PartitionId, Resources,
    component::{COMPONENT_VALUE, component_label},
};
use quorate_tls::{Acceptor, Mode, TlsError};
use tokio::{net::TcpListener, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use self::incarnation::Incarnation;
pub use self::limits::WorkerLimits;
pub(crate) use self::peers::{LinkHealth, Peers};
use crate::{
    components::Components,
    control_groups::{ControlGroupError, ControlGroups},
    identity::PROTOCOL_LABEL,
    link::{SECURED, can_serve},
    metrics::WorkerMetrics,
    process::Watchdog,
};

/// How soon it is tried again after an error.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// How a worker runs.
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    /// Where it listens for other workers and callers.
    pub listen: SocketAddr,
    /// Where they reach it, `host:port`. None: where it listens.
    pub address: Option<String>,
    /// What it can give. What it does not name is not limited.
    pub capacity: Resources,
    /// What placement may ask for.
    pub labels: BTreeMap<String, String>,
    /// Its session: after how long others get its partitions when it is lost.
    pub session: SessionOptions,
    /// Its bounds.
    pub limits: WorkerLimits,
    /// Whether this program ends when a process does not stop whose partition others may have: its code goes on without ever
    /// waiting. False: it is only logged, and may act beside its successor.
    pub aborts_when_stuck: bool,
    /// Where `/metrics` is, for Prometheus. None: nowhere.
    pub metrics: Option<SocketAddr>,
    /// The control group in which groups are made that limit the CPU and memory of commands, such as
    /// `system.slice/quorate-worker.service`. None: they are not limited.
    pub control_group: Option<PathBuf>,
    /// Whether others must connect with TLS. None: if the client's certificate is one to serve with.
    pub secures_links: Option<bool>,
}

impl WorkerOptions {
    /// One that listens there, with the defaults.
    #[must_use]
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            address: None,
            capacity: Resources::default(),
            labels: BTreeMap::new(),
            session: SessionOptions::default(),
            limits: WorkerLimits::default(),
            aborts_when_stuck: true,
            metrics: None,
            control_group: None,
            secures_links: None,
        }
    }
}

/// What a worker tells while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkerEvent {
    /// Its metrics are there, under `/metrics`.
    ShowsMetrics {
        /// Where.
        address: SocketAddr,
    },
    /// It is registered, and reached at this address.
    Registered {
        /// Where others reach it.
        address: String,
    },
    /// Its session is lost: everything has stopped, and it registers anew.
    SessionLost,
    /// A process runs here from now on.
    Started {
        /// The network.
        network: Name,
        /// The process.
        process: Name,
        /// What runs.
        component: String,
    },
    /// A process runs here no more.
    Stopped {
        /// The network.
        network: Name,
        /// The process.
        process: Name,
    },
    /// A partition starts once its pool has granted what it needs.
    WaitsForGrant {
        /// The partition.
        partition: PartitionId,
    },
    /// A process cannot run here: the worker does not know its component.
    UnknownComponent {
        /// The network.
        network: Name,
        /// The process.
        process: Name,
        /// What would run.
        component: String,
    },
}

/// A worker cannot go on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// It cannot listen.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// Why not.
        source: io::Error,
    },
    /// It cannot start the thread that watches over its processes.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    /// The commands of processes cannot be limited.
    #[error(transparent)]
    ControlGroup(#[from] ControlGroupError),
    /// Its links cannot be secured.
    #[error(transparent)]
    Security(#[from] TlsError),
    /// Its links are to be secured, and it has nothing to do that with.
    #[error("links with TLS require a server certificate")]
    NoCertificate,
    /// The cluster refuses it.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// Runs processes of networks. See the module.
#[derive(Debug)]
pub struct Worker {
    client: Client,
    name: Name,
    options: WorkerOptions,
    components: Components,
}

impl Worker {
    /// A worker that runs these components under a name of its own.
    #[must_use]
    pub fn new(client: Client, name: Name, options: WorkerOptions, components: Components) -> Self {
        Self { client, name, options, components }
    }

    /// Runs until `end`. Then its partitions move to others, and it leaves. `tell` hears what happens. If the cluster is
    /// restored or recovered, it stops its processes and registers there.
    ///
    /// # Errors
    /// When it cannot listen, or the cluster refuses it: another worker with this name lives, or its access was revoked.
    /// With reason `WRONG_CLUSTER` when a cluster that is not a restored one responds at its endpoints.
    pub async fn run(
        self,
        end: impl Future<Output = ()> + Send,
        mut tell: impl FnMut(WorkerEvent) + Send,
    ) -> Result<(), WorkerError> {
        let Self { mut client, name, options, components } = self;
        let watchdog =
            Watchdog::of_program(options.aborts_when_stuck).map_err(WorkerError::Thread)?;
        let (groups, metrics) = (control_groups(&options, &name)?, WorkerMetrics::default());
        let _server = show(&metrics, options.metrics, &mut tell).await?;
        let listen = |source| WorkerError::Listen { address: options.listen, source };
        let (bound, listener) = bind(options.listen).await.map_err(listen)?;
        let acceptor = acceptor(client.security(), options.secures_links)?;
        let profile = profile(&options, &components, bound, &acceptor);
        let own = |it: &Client| it.own_partitions(&name, profile.clone(), options.session.clone());
        let mut ownership = own(&client);
        let mut end = std::pin::pin!(end);
        // A name is free when its last session has ended, which may be this worker's own.
        let mut refused_since = None;
        loop {
            let event = tokio::select! {
                event = ownership.next() => event,
                () = &mut end => break,
            };
            let since = refused_since.take().unwrap_or_else(tokio::time::Instant::now);
            let session = match event {
                Ok(OwnershipEvent::Registered(session)) => session,
                Ok(_) => continue,
                Err(error) if error.reason() == Some(Reason::AlreadyExists) => {
                    if refused_since.insert(since).elapsed() >= options.session.ttl * 2 {
                        return Err(error.into());
                    }
                    sleep(RETRY_AFTER).await;
                    continue;
                }
                Err(error) if error.reason() == Some(Reason::WrongCluster) => {
                    client = follow_restore(&client).ok_or(error)?;
                    ownership = own(&client);
                    continue;
                }
                Err(error) if may_register_later(&error) => {
                    tracing::warn!(%error, "cannot register yet");
                    sleep(RETRY_AFTER).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            tell(WorkerEvent::Registered { address: profile.address.clone() });
            let listener = listener.try_clone().and_then(TcpListener::from_std).map_err(listen)?;
            let start = Incarnation::start(
                client.clone(),
                name.clone(),
                session,
                &options,
                &components,
                (listener, acceptor.clone()),
                (metrics.clone(), watchdog.clone(), groups.clone()),
            );
            let mut incarnation = tokio::select! {
                started = start => started?,
                () = &mut end => break,
            };
            if incarnation.run(&mut ownership, end.as_mut(), &mut tell).await? {
                break;
            }
            tell(WorkerEvent::SessionLost);
        }
        ownership.leave().await?;
        Ok(())
    }
}

async fn bind(address: SocketAddr) -> io::Result<(SocketAddr, std::net::TcpListener)> {
    let listener = TcpListener::bind(address).await?;
    Ok((listener.local_addr()?, listener.into_std()?))
}

/// A client of the restored cluster that has responded to `client`. None: the other cluster is not a restored one.
fn follow_restore(client: &Client) -> Option<Client> {
    let successor = Successor::seen_by(client)?;
    tracing::warn!("the cluster was restored; registering again");
    Some(successor.client(client))
}

/// Whether an outage caused the error. One that outlasts the TTL also ends the session that was to be registered.
fn may_register_later(error: &quorate_client::Error) -> bool {
    error.is_retryable()
        || error.kind() == quorate_client::ErrorKind::OutcomeUnknown
        || error.reason() == Some(Reason::SessionExpired)
}

/// What it registers with.
fn profile(
    options: &WorkerOptions,
    components: &Components,
    bound: SocketAddr,
    acceptor: &Acceptor,
) -> WorkerProfile {
    let address = options.address.clone().unwrap_or_else(|| bound.to_string());
    let address = if acceptor.is_plain() { address } else { format!("{SECURED}{address}") };
    WorkerProfile {
        address,
        capacity: options.capacity.clone(),
        labels: labels(options, components),
    }
}

/// Its own labels, and those that say what it can do.
fn labels(options: &WorkerOptions, components: &Components) -> BTreeMap<String, String> {
    let mut labels = options.labels.clone();
    if labels.len() < quorate_core::label::LABELS_MAX {
        labels.insert(PROTOCOL_LABEL.0.to_owned(), PROTOCOL_LABEL.1.to_owned());
    }
    let known = components.names().map(component_label);
    labels.extend(known.map(|label| (label, COMPONENT_VALUE.to_owned())));
    labels
}

/// What limits its commands, if anything is to.
fn control_groups(
    options: &WorkerOptions,
    worker: &Name,
) -> Result<Option<Arc<ControlGroups>>, ControlGroupError> {
    let group = options.control_group.as_deref();
    let opened = group.map(|group| ControlGroups::open(group, worker).map(Arc::new));
    opened.transpose()
}

/// How links to a worker are accepted.
fn acceptor(security: &Security, secures: Option<bool>) -> Result<Acceptor, WorkerError> {
    let certificates =
        security.certificates().filter(|it| secures.unwrap_or_else(|| can_serve(it)));
    match certificates {
        // Senders without a certificate present a ticket.
        Some(certificates) => {
            Ok(Acceptor::of_anybody(Mode::Tls, certificates.clone())?.monitored())
        }
        None if secures == Some(true) => Err(WorkerError::NoCertificate),
        None => {
            if security.is_secured() {
                tracing::warn!(
                    "anyone who can reach this worker can send it messages, regardless of roles: its links have no TLS, \
                     which needs a server certificate (`quorate certificate worker NAME --address HOST`)"
                );
            }
            Ok(Acceptor::plain())
        }
    }
}

/// Serves metrics where somebody wants them.
async fn show(
    metrics: &WorkerMetrics,
    address: Option<SocketAddr>,
    tell: &mut (impl FnMut(WorkerEvent) + Send),
) -> Result<Option<AbortOnDropHandle<()>>, WorkerError> {
    let Some(address) = address else { return Ok(None) };
    let served = metrics.serve(address).await;
    let (address, server) = served.map_err(|source| WorkerError::Listen { address, source })?;
    tell(WorkerEvent::ShowsMetrics { address });
    Ok(Some(server))
}
