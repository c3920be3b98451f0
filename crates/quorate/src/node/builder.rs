//! Configures and starts a [`Node`].

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_client::{ClientConfig, access::security::Security, internal::Embedding};
use quorate_core::Name;
use quorate_node::{
    config::{Config, SecurityMode},
    internal::{self, Sockets},
};
use tokio::{net::TcpListener, runtime::Handle, sync::watch, time::timeout};

use super::{Node, Running, StartError, StartErrorKind, calls, direct::Attachment};
use crate::{Client, Error, background::Threads};

const DEFAULT_LISTEN: &str = "127.0.0.1:7201";
/// The coordinator's endpoint in error messages when it has no client address.
const IN_PROCESS: &str = "in-process:1";
/// How long blocking work may delay the end of the node's threads.
const JOIN_MAX: Duration = Duration::from_secs(30);

type Configure = Box<dyn FnOnce(&mut Config) + Send>;

/// The configuration of a [`Node`]. All copies of a service use the same one, except for their own
/// addresses.
#[must_use = "call start"]
pub struct NodeBuilder {
    name: String,
    data_dir: PathBuf,
    /// `None`: [`DEFAULT_LISTEN`].
    peer: Option<Listen>,
    client: Option<String>,
    http: Option<String>,
    seeds: Vec<String>,
    is_alone: bool,
    start_timeout: Duration,
    changes: Vec<Configure>,
    wrap: internal::WrapTransport,
}

enum Listen {
    Address(String),
    Socket(std::net::TcpListener),
}

impl Listen {
    /// Whether other copies can know this address in advance. They cannot know a free port on loopback.
    fn may_be_a_seed(&self) -> bool {
        let Self::Address(address) = self else { return true };
        !address.parse::<SocketAddr>().is_ok_and(|at| at.ip().is_loopback() && at.port() == 0)
    }
}

impl NodeBuilder {
    pub(super) fn new(name: &str, data_dir: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            data_dir,
            peer: None,
            client: None,
            http: None,
            seeds: Vec::new(),
            is_alone: false,
            start_timeout: Duration::MAX,
            changes: Vec::new(),
            wrap: Box::new(|transport| transport),
        }
    }

    /// Sets the `host:port` on which the node listens for other members. The default is
    /// `127.0.0.1:7201`. A node that sets it also needs [`NodeBuilder::seeds`] or [`NodeBuilder::alone`],
    /// unless it is a loopback address with port 0, as in a test.
    ///
    /// If any of the node's addresses is not a loopback address, it needs [`NodeBuilder::tls`] or
    /// [`NodeBuilder::plain`].
    pub fn listen(self, address: impl ToString) -> Self {
        Self { peer: Some(Listen::Address(address.to_string())), ..self }
    }

    /// Like [`NodeBuilder::listen`], on a bound socket. Tests use it to learn free ports in advance.
    pub fn listen_on(self, socket: std::net::TcpListener) -> Self {
        Self { peer: Some(Listen::Socket(socket)), ..self }
    }

    /// Sets the address at which other members reach this node, if that is neither its listen
    /// address nor one of the seeds.
    pub fn advertise(self, address: impl ToString) -> Self {
        let address = address.to_string();
        self.configure(|server| server.advertise.peer = Some(address))
    }

    /// Sets the peer addresses of the founding members, usually three. They bootstrap the cluster
    /// once all of them are running, and are its voters. Any other copy joins as a non-voting
    /// member.
    pub fn seeds(self, seeds: impl IntoIterator<Item = impl ToString>) -> Self {
        Self { seeds: seeds.into_iter().map(|seed| seed.to_string()).collect(), ..self }
    }

    /// Makes this node a cluster of one, without seeds. Do not use it in a service that runs as several
    /// copies: each copy would have its own keys, and each would hold every lock.
    pub fn alone(self) -> Self {
        Self { is_alone: true, ..self }
    }

    /// Also serves gRPC clients, such as the `quorate` command and Python, at this address.
    pub fn listen_clients(self, address: impl ToString) -> Self {
        Self { client: Some(address.to_string()), ..self }
    }

    /// Like [`NodeBuilder::listen_clients`], and that address also serves etcd's v3 API, so programs
    /// written for etcd use the same keys. There is one client address: the later call sets it.
    #[cfg(feature = "etcd")]
    pub fn listen_etcd(self, address: impl ToString) -> Self {
        self.listen_clients(address).configure(|server| server.etcd = true)
    }

    /// Also serves the web UI, metrics and health probes at this address.
    pub fn listen_http(self, address: impl ToString) -> Self {
        Self { http: Some(address.to_string()), ..self }
    }

    /// Requires TLS on every socket, and mutual TLS between members. The files are PEM, and are reloaded
    /// when they change. Only a certificate for one of the names in `members` may join.
    pub fn tls(
        self,
        ca: impl Into<PathBuf>,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        members: impl IntoIterator<Item = impl ToString>,
    ) -> Self {
        let files = (ca.into(), certificate.into(), key.into());
        let members = members.into_iter().map(|name| name.to_string()).collect();
        self.configure(|Config { security, .. }| {
            (security.ca, security.certificate, security.key) = files;
            (security.mode, security.members) = (Some(SecurityMode::Tls), members);
        })
    }

    /// Allows addresses other than loopback without TLS. Anyone who can reach them can read and change
    /// everything, so use it only on a trusted network.
    pub fn plain(self) -> Self {
        self.configure(|server| server.security.mode = Some(SecurityMode::Plain))
    }

    /// Promotes a non-voting member in place of a voter that has been unreachable for `delay`. Off
    /// by default.
    pub fn replace_voters_after(self, delay: Duration) -> Self {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.configure(move |server| {
            server.seeds.iter_mut().for_each(|it| it.replace_voters_after_ms = Some(delay_ms));
        })
    }

    /// Limits this node's share of the process's memory, in bytes; at least 64 MiB. The default is
    /// all of it. The store's default quota is derived from the smallest voter's limit.
    pub fn memory_bytes(self, bytes: u64) -> Self {
        self.configure(move |server| server.node.memory_bytes = Some(bytes))
    }

    /// Makes [`NodeBuilder::start`] fail after `timeout`, naming what it waited for. By default it
    /// waits forever and logs the wait.
    pub fn start_timeout(self, timeout: Duration) -> Self {
        Self { start_timeout: timeout, ..self }
    }

    /// Changes anything else that `quorate serve` reads from its file: Raft timing, limits, initial
    /// settings, the administrator's account.
    pub fn configure(mut self, change: impl FnOnce(&mut Config) + Send + 'static) -> Self {
        self.changes.push(Box::new(change));
        self
    }

    /// Bootstraps, joins or rejoins the cluster. Returns once this member has caught up with a
    /// leader and, if it is meant to vote, is a voter. The client's first call then succeeds, and a
    /// rolling deploy may stop the next copy.
    ///
    /// # Errors
    /// Fails with [`Error::Start`], which gives the cause as text. See also [`NodeBuilder::try_start`].
    pub async fn start(self) -> Result<Node, Error> {
        Ok(self.start_boxed().await?)
    }

    /// Like [`NodeBuilder::start`], for a program that acts on the cause of a failure.
    ///
    /// # Errors
    /// Fails with a [`StartError`], which has a kind and a source.
    pub async fn try_start(self) -> Result<Node, StartError> {
        self.start_boxed().await
    }

    /// Boxed, so that the start is compiled in this crate and not with every edit of the host's.
    fn start_boxed(self) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(async move {
            let cores = std::thread::available_parallelism().map_or(2, usize::from);
            let threads =
                Threads::start(cores.clamp(2, 4) - 1, Some(JOIN_MAX)).map_err(StartError::other)?;
            // A single dedicated thread: calls cannot delay it, and a heartbeat wakes no second thread.
            let consensus = Threads::start(1, Some(JOIN_MAX)).map_err(StartError::other)?;
            let (waiting, waits_for) = watch::channel("the data directory".to_owned());
            let limit = self.start_timeout;
            let started = timeout(limit, async {
                let serving = self.serve(threads.handle().clone(), waiting.clone());
                let serving = consensus.handle().spawn(serving);
                let (coordinator, security, data_dir) = serving
                    .await
                    .map_err(|error| StartError::of(StartErrorKind::Other, error))??;
                let node = assemble(coordinator, security, threads, consensus)
                    .map_err(StartError::other)?;
                node.client.background.node.get_or_init(|| data_dir);
                wait_until_ready(&node, &waiting).await.map_err(StartError::other)?;
                Ok(node)
            });
            started.await.unwrap_or_else(|_| {
                let message = format!("after {limit:?}, still waiting for {}", *waits_for.borrow());
                Err(StartError::new(StartErrorKind::Timeout, message))
            })
        })
    }

    /// Starts the coordinator. Runs on the consensus thread, which then drives the peer socket.
    /// Also returns the client's credentials and the resolved data directory.
    async fn serve(
        self,
        services: Handle,
        waiting: watch::Sender<String>,
    ) -> Result<(quorate_node::Node, Security, PathBuf), StartError> {
        let name = Name::new(&self.name).map_err(|error| invalid(error).context("cluster name"))?;
        let mut server = Config::seeded(name, self.data_dir, self.seeds);
        self.changes.into_iter().for_each(|change| change(&mut server));
        let data_dir = server.node.data_dir.clone();
        server.set_data_dir(&data_dir).map_err(invalid)?;
        match (self.is_alone, has_seeds(&server)) {
            (true, true) => return Err(refused("call either seeds or alone, not both")),
            (false, false) if self.peer.as_ref().is_some_and(Listen::may_be_a_seed) => {
                return Err(refused(
                    "the node has a listen address but no seeds, so each copy would be a cluster of its \
                     own: call seeds with the addresses of the first copies, or alone if there is only one",
                ));
            }
            _ => {}
        }

        let peer = match self.peer.unwrap_or_else(|| Listen::Address(DEFAULT_LISTEN.to_owned())) {
            Listen::Address(address) => bind(&address).await?,
            Listen::Socket(socket) => {
                socket.set_nonblocking(true).map_err(StartError::of_socket)?;
                TcpListener::from_std(socket).map_err(StartError::of_socket)?
            }
        };
        let client = futures::future::OptionFuture::from(self.client.as_deref().map(bind));
        let http = futures::future::OptionFuture::from(self.http.as_deref().map(bind));
        let sockets = Sockets::new(peer, client.await.transpose()?, http.await.transpose()?);
        if let Some(address) =
            sockets.unprotected(&server.security).map_err(StartError::of_socket)?
        {
            return Err(refused(&format!(
                "anyone who reaches {address} would get in without authentication: call tls, or, if \
                 only trusted machines can reach it, plain"
            )));
        }

        let (files, data_dir) = (server.security.files(), server.node.data_dir.clone());
        let node = internal::serve_wrapped(server, sockets, services, waiting, self.wrap)
            .await
            .map_err(|cause| StartError::of_coordinator(cause, &data_dir))?;
        // The client needs no certificate, but the links of a worker or caller that it starts do.
        let security = files.map(Security::read).transpose().map_err(invalid)?;
        Ok((node, security.unwrap_or_default(), data_dir))
    }
}

/// Wraps the transport between members, to inject faults.
pub fn wrap_transport(builder: NodeBuilder, wrap: internal::WrapTransport) -> NodeBuilder {
    NodeBuilder { wrap, ..builder }
}

impl std::fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut builder = f.debug_struct("NodeBuilder");
        builder.field("name", &self.name).field("data_dir", &self.data_dir);
        builder.field("seeds", &self.seeds).finish_non_exhaustive()
    }
}

/// Whether the configuration says where the other members are. `configure` may have replaced the seeds by a member list.
fn has_seeds(server: &Config) -> bool {
    server.seeds.as_ref().is_none_or(|seeds| !seeds.addresses.is_empty())
}

fn refused(message: &str) -> StartError {
    StartError::new(StartErrorKind::Config, message.to_owned())
}

fn invalid(cause: impl std::error::Error + Send + Sync + 'static) -> StartError {
    StartError::of(StartErrorKind::Config, cause)
}

async fn bind(address: &str) -> Result<TcpListener, StartError> {
    let bound = match address.parse() {
        Ok(address) => quorate_platform::net::listen(address).and_then(TcpListener::from_std),
        Err(_) => TcpListener::bind(address).await,
    };
    bound.map_err(|error| {
        StartError::of_socket(error).context(format!("cannot listen on {address:?}"))
    })
}

fn assemble(
    coordinator: quorate_node::Node,
    security: Security,
    threads: Threads,
    consensus: Threads,
) -> Result<Node, Error> {
    let (routes, runtime) = (Arc::new(internal::routes(&coordinator)), threads.handle().clone());
    let mut embedding = Embedding::default();
    let service = calls::service(Arc::downgrade(&routes), runtime.clone());
    embedding.in_process = Some(Arc::new(move |_| service.clone()));
    let direct = Attachment::new(internal::direct(&coordinator), runtime.clone());
    embedding.direct = Some(direct.0.clone());
    let address: SocketAddr = coordinator.client_address();
    let endpoint = if address.port() == 0 { IN_PROCESS.to_owned() } else { address.to_string() };
    let mut client = Client::embedded(ClientConfig::new([endpoint]), security, runtime, embedding)?;
    client.node = Some(direct.0.clone());
    Ok(Node {
        client,
        is_graceful: false,
        temporary: None,
        running: Some(Running { coordinator, routes, direct, threads, consensus }),
    })
}

/// Waits until the coordinator is ready. The coordinator itself logs a long wait.
async fn wait_until_ready(node: &Node, waiting: &watch::Sender<String>) -> Result<(), Error> {
    let mut pending = internal::pending(node.coordinator());
    loop {
        let Some(reason) = *pending.borrow_and_update() else { return Ok(()) };
        waiting.send_replace(reason.to_owned());
        tokio::select! {
            biased;
            failure = node.failed() => return Err(failure),
            _ = pending.changed() => {}
        }
    }
}
