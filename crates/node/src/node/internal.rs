//! What the `quorate` crate needs to embed a coordinator, and the simulation to run one.

use std::{io, net::SocketAddr, sync::Arc};

use futures::future::BoxFuture;
use quorate_control::coordinator::Coordinator;
pub use quorate_control::health::why_unusable;
pub use quorate_grpc::service::keys::direct::{DirectReads, DirectStore};
pub use quorate_replica::config::open_certificates;
use quorate_replica::{
    config::{self, Config, Listeners},
    security::Security,
    store::Store,
    transport::Transport,
};
pub use quorate_storage::OpenError;
use tokio::{net::TcpListener, runtime::Handle, sync::watch};
use tonic::service::Routes;

use super::Node;
pub use super::applicant::Applicant;
use crate::replica::{Environment, Replica, StartError};
pub use quorate_replica::{redundancy::Redundancy, transport::seed::Seed};

/// The bound sockets of a coordinator. Only the peer socket is required.
#[derive(Debug)]
#[non_exhaustive]
pub struct Sockets {
    /// gRPC between coordinators.
    pub peer: TcpListener,
    /// gRPC for clients in other processes.
    pub client: Option<TcpListener>,
    /// The web UI, metrics and health probes.
    pub http: Option<TcpListener>,
}

impl Sockets {
    /// Bundles the peer socket with the optional client and HTTP sockets.
    #[must_use]
    pub fn new(peer: TcpListener, client: Option<TcpListener>, http: Option<TcpListener>) -> Self {
        Self { peer, client, http }
    }

    /// Returns the address of a socket that is open to other machines, although `security` does not allow that.
    ///
    /// # Errors
    /// Fails if the address of a socket cannot be read.
    pub fn unprotected(&self, security: &config::Security) -> io::Result<Option<SocketAddr>> {
        for socket in [&self.peer].into_iter().chain(&self.client).chain(&self.http) {
            let address = socket.local_addr()?;
            if config::is_unprotected(security, address) {
                return Ok(Some(address));
            }
        }
        Ok(None)
    }
}

impl From<Listeners> for Sockets {
    fn from(Listeners { client, peer, metrics }: Listeners) -> Self {
        Self { peer, client: Some(client), http: Some(metrics) }
    }
}

/// Like [`Node::start_on`], with optional client and HTTP sockets. With seeds, `waits_for` receives
/// text that completes "waiting for".
///
/// Consensus and sessions run on the caller's runtime; controllers, health checks and the servers for clients run on
/// `services`.
///
/// # Errors
/// [`StartError`].
pub async fn serve(
    config: Config,
    sockets: Sockets,
    services: Handle,
    waits_for: watch::Sender<String>,
) -> Result<Node, StartError> {
    serve_wrapped(config, sockets, services, waits_for, Box::new(|transport| transport)).await
}

/// Wraps the transport between members, to inject faults.
pub type WrapTransport = Box<dyn FnOnce(Arc<dyn Transport>) -> Arc<dyn Transport> + Send>;

/// Like [`serve`], with a wrapped transport.
///
/// # Errors
/// [`StartError`].
pub async fn serve_wrapped(
    config: Config,
    sockets: Sockets,
    services: Handle,
    waits_for: watch::Sender<String>,
    wrap: WrapTransport,
) -> Result<Node, StartError> {
    let mut environment = Environment::prepare(&config).await?;
    environment.transport = wrap(environment.transport);
    Node::serve(config, environment, sockets, services, waits_for).await
}

/// Starts a node without sockets, for a simulation. The caller serves [`Replica::peer`] and [`routes`].
///
/// # Errors
/// [`StartError`].
pub fn serve_unbound(replica: Replica) -> BoxFuture<'static, Result<Node, StartError>> {
    Box::pin(Node::start_replica(replica, Security::default(), None, Handle::current()))
}

/// The node's replica, for fault injection.
#[must_use]
pub fn replica(node: &Node) -> &Replica {
    &node.replica
}

/// The node's gRPC client services. A call through them has the identity of this process, which
/// has every permission.
#[must_use]
pub fn routes(node: &Node) -> Routes {
    node.routes.clone()
}

/// The node's store service, for calls without encoding.
#[must_use]
pub fn direct(node: &Node) -> DirectStore {
    node.direct.clone()
}

/// Returns a receiver of what the node waits for before it is ready, as text that completes
/// "waiting for". `None`: it is ready.
#[must_use]
pub fn pending(node: &Node) -> watch::Receiver<Option<&'static str>> {
    node.coordinator.store().pending().subscribe()
}

/// Returns a coordinator's store, for simulations.
#[must_use]
pub fn store(coordinator: &Coordinator) -> &Store {
    coordinator.store()
}

/// Reports that the node is about to stop, and returns whether that ends the quorum. Idempotent.
pub async fn announce_stop(node: &Node) -> bool {
    node.replica.inner.announce_stop().await
}

/// Performs the first part of a graceful stop: transfers the member's vote and leadership.
pub async fn leave(replica: &Replica) {
    replica.inner.leave().await;
}

/// Applies `security.members` and the seeds of a validated configuration.
///
/// # Errors
/// Fails, and changes nothing, if the other members would reject this one.
pub fn reload(node: &Node, config: &Config) -> Result<(), String> {
    if config.security.files().is_some() {
        node.security.set_members(&config.security.members).map_err(|it| it.to_string())?;
    }
    if let Some(seeds) = &config.seeds {
        node.replica.inner.set_seeds(seeds.clone());
    }
    Ok(())
}
