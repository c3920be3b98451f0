//! One address in front of the coordinators, on the clients' host.
//!
//! It passes each TCP connection to a random coordinator that accepts it. It has no health checks, so it also chooses
//! coordinators that are frozen or have no quorum. Must not know what is sent.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::Context as _;
use quorate_core::MemberId;
use rand::seq::SliceRandom as _;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{Host, Port, endpoint};

/// How long a coordinator may take to accept a connection, before the next one is tried.
const CONNECT_WITHIN: Duration = Duration::from_millis(250);
/// The pause after a connection could not be accepted.
const BACK_OFF: Duration = Duration::from_millis(100);

/// The ports that it forwards: those of gRPC and HTTP.
pub(super) const PORTS: [Port; 2] = [Port::Client, Port::Metrics];

/// Whether this run has a balancer.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Gives this run a balancer. From now on, [`address`] returns it.
pub(crate) fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Returns the only address at which clients know this service, if this run has a balancer.
pub(crate) fn address(port: Port) -> Option<String> {
    let address = format!("{}:{}", Host::Clients.address(), port as u16);
    IS_ENABLED.load(Ordering::Relaxed).then_some(address)
}

/// Returns where a client of this coordinator connects.
pub(crate) fn entry(node: MemberId) -> String {
    address(Port::Client).unwrap_or_else(|| endpoint(node, Port::Client))
}

/// Serves until the harness ends, if this run has a balancer. The hosts must exist.
pub(crate) async fn start(nodes: &[MemberId]) -> anyhow::Result<()> {
    for port in PORTS {
        let Some(address) = address(port) else { continue };
        let listener =
            TcpListener::bind(&address).await.with_context(|| format!("listen at {address}"))?;
        tokio::spawn(accept(listener, nodes.iter().map(|node| endpoint(*node, port)).collect()));
    }
    Ok(())
}

async fn accept(listener: TcpListener, servers: Vec<String>) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(tokio::spawn(forward(client, servers.clone()))),
            Err(error) => {
                eprintln!("the balancer cannot accept a connection: {error}");
                sleep(BACK_OFF).await;
            }
        }
    }
}

/// Ends when either side closes, or if no coordinator accepts. The client sees that as a closed connection.
async fn forward(mut client: TcpStream, mut servers: Vec<String>) -> std::io::Result<()> {
    servers.shuffle(&mut rand::rng());
    for server in servers {
        let dialed = timeout(CONNECT_WITHIN, TcpStream::connect(server)).await;
        if let Ok(Ok(mut server)) = dialed {
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            return copy_bidirectional(&mut client, &mut server).await.map(drop);
        }
    }
    Ok(())
}
