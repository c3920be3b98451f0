//! One address in front of the coordinators, on the clients' host.
//!
//! It passes each TCP connection to a random coordinator that accepts it. It has no health checks, so it also chooses
//! coordinators that are frozen or have no quorum. Must not know what is sent.

use std::{
    sync::{Arc, OnceLock},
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

/// The balancer's address, if this run has one.
static ADDRESS: OnceLock<String> = OnceLock::new();

/// Gives this run a balancer. From now on, [`address`] returns it.
pub(crate) fn enable() {
    ADDRESS.get_or_init(|| format!("{}:{}", Host::Clients.address(), Port::Client as u16));
}

/// Returns the only address that clients know, if this run has a balancer.
pub(crate) fn address() -> Option<&'static str> {
    ADDRESS.get().map(String::as_str)
}

/// Returns where a client of this coordinator connects.
pub(crate) fn entry(node: MemberId) -> String {
    address().map_or_else(|| endpoint(node, Port::Client), str::to_owned)
}

/// Serves until the harness ends, if this run has a balancer. The hosts must exist.
pub(crate) async fn start(nodes: &[MemberId]) -> anyhow::Result<()> {
    let Some(address) = address() else { return Ok(()) };
    let listener =
        TcpListener::bind(address).await.with_context(|| format!("listen at {address}"))?;
    let nodes: Arc<[MemberId]> = nodes.into();
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((client, _)) => drop(tokio::spawn(forward(client, nodes.to_vec()))),
                Err(error) => {
                    eprintln!("the balancer cannot accept a connection: {error}");
                    sleep(BACK_OFF).await;
                }
            }
        }
    });
    Ok(())
}

/// Ends when either side closes, or if no coordinator accepts. The client sees that as a closed connection.
async fn forward(mut client: TcpStream, mut nodes: Vec<MemberId>) -> std::io::Result<()> {
    nodes.shuffle(&mut rand::rng());
    for node in nodes {
        let dialed =
            timeout(CONNECT_WITHIN, TcpStream::connect(endpoint(node, Port::Client))).await;
        if let Ok(Ok(mut server)) = dialed {
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            return copy_bidirectional(&mut client, &mut server).await.map(drop);
        }
    }
    Ok(())
}
