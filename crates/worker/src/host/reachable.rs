//! Keeps a worker from joining if it could not exchange messages with workers on other machines.
//!
//! A loopback address reaches only its own machine. A worker that advertises one would still get
//! partitions, and its networks would stop.
//!
//! Only evidence refuses a worker. A name that does not resolve, or a list that the worker may not
//! read, is none.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, UdpSocket},
    time::Duration,
};

use futures::future::join_all;
use quorate_client::{Client, WorkerProfile, internal::is_transient};
use quorate_core::{Name, registry::component::COMPONENT_LABEL};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

use super::WorkerError;
use crate::link::SECURED;

/// The timeout of a name lookup, and of a connection to this machine.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How many of the other workers' addresses are looked up.
const PEERS_MAX: usize = 16;

/// A worker that is about to register.
#[derive(Debug)]
pub(super) struct Joining<'a> {
    pub(super) name: &'a Name,
    pub(super) profile: &'a WorkerProfile,
    /// Whether the user has written the advertised address.
    pub(super) is_address_chosen: bool,
}

impl Joining<'_> {
    /// Checks the worker's address against those of the coordinators and of the other workers.
    ///
    /// # Errors
    /// Fails if a loopback address is in the way, or the cluster is unreachable.
    pub(super) async fn check(&self, client: &Client) -> Result<(), WorkerError> {
        let own = without_scheme(&self.profile.address);
        if !is_loopback(own) {
            return self.check_peers(client).await;
        } else if self.is_address_chosen {
            return Ok(());
        }

        let mut others = coordinators(client).await?;
        let peers = self.peers(client).await?;
        others.extend(peers.into_iter().take(PEERS_MAX).map(|(_, address)| address));
        match first_remote(&others).await {
            Some(remote) => Err(WorkerError::Unreachable(format!(
                "other machines cannot reach this worker at {own}, and the cluster includes another machine ({remote}): \
                 pass --listen with an address that they can reach, or --address to advertise one. If all workers and \
                 senders run on this machine, pass a loopback address as --address"
            ))),
            None => Ok(()),
        }
    }

    /// Fails if a worker on another machine has advertised a loopback address before this one came.
    async fn check_peers(&self, client: &Client) -> Result<(), WorkerError> {
        for (peer, address) in self.peers(client).await? {
            if is_loopback(&address)
                && first_remote(&coordinators(client).await?).await.is_some()
                && let Ok(Err(_)) = timeout(LOOKUP_TIMEOUT, TcpStream::connect(&address)).await
            {
                return Err(WorkerError::Unreachable(format!(
                    "worker {peer} runs the same components and advertises {address}, which this machine cannot reach: \
                     first restart {peer} with --listen and an address that other machines can reach"
                )));
            }
        }
        Ok(())
    }

    /// Returns the names and addresses of the live workers that share a component with this one.
    async fn peers(&self, client: &Client) -> Result<Vec<(Name, String)>, WorkerError> {
        let workers = match client.list_workers().without_loads().await {
            Ok(workers) => workers.value,
            Err(error) if is_transient(&error) => return Err(error.into()),
            Err(_) => Vec::new(),
        };
        let is_shared = |label: &String| {
            label.starts_with(COMPONENT_LABEL) && self.profile.labels.contains_key(label)
        };
        let mut peers = Vec::new();
        for found in workers {
            let worker = &found.worker.value;
            if found.name != *self.name
                && worker.session.is_some()
                && worker.labels.keys().any(is_shared)
            {
                peers.push((found.name, without_scheme(&worker.address).to_owned()));
            }
        }
        Ok(peers)
    }
}

/// Returns the client's endpoints, and the addresses of all members.
async fn coordinators(client: &Client) -> Result<Vec<String>, WorkerError> {
    let mut addresses = client.config().endpoints.clone();
    match client.members().await {
        Ok(found) => addresses.extend(found.value.members.into_iter().map(|it| it.client_address)),
        Err(error) if is_transient(&error) => return Err(error.into()),
        Err(_) => {}
    }
    Ok(addresses)
}

/// Returns the first `host:port` that belongs to another machine.
async fn first_remote(addresses: &[String]) -> Option<&String> {
    let results = join_all(addresses.iter().map(|address| is_remote(address))).await;
    let at = results.iter().position(|is_remote| *is_remote)?;
    addresses.get(at)
}

async fn is_remote(address: &str) -> bool {
    let Ok(Ok(mut found)) = timeout(LOOKUP_TIMEOUT, lookup_host(address)).await else {
        return false;
    };
    // Only an address of this machine can be bound. Nothing is sent.
    let is_foreign = |ip: IpAddr| {
        UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    found.any(|found| !means_this_machine(found.ip()) && is_foreign(found.ip()))
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse().is_ok_and(|address: SocketAddr| means_this_machine(address.ip()))
}

/// Returns whether a connection to `ip` ends on the machine that opens it, whichever that is.
fn means_this_machine(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback() || ip.is_unspecified()
}

fn without_scheme(address: &str) -> &str {
    address.strip_prefix(SECURED).unwrap_or(address)
}
