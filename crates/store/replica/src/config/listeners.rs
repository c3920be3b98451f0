//! A coordinator's listening sockets. They are bound before it starts, so that the port assigned
//! for port 0 is known in time to configure the other members.

use std::{io, net::SocketAddr};

use quorate_core::MemberId;
use quorate_platform::net;
use tokio::net::TcpListener;

use super::section::{Listen, Member};

/// Bound sockets of one coordinator.
#[derive(Debug)]
pub struct Listeners {
    /// gRPC for clients.
    pub client: TcpListener,
    /// gRPC between coordinators.
    pub peer: TcpListener,
    /// HTTP: /metrics and /health.
    pub metrics: TcpListener,
}

impl Listeners {
    /// Binds the addresses of a configuration.
    ///
    /// # Errors
    /// Fails if an address cannot be bound. The message names the address.
    pub async fn bind(listen: &Listen) -> io::Result<Self> {
        Ok(Self {
            client: bind("listen.client", listen.client)?,
            peer: bind("listen.peer", listen.peer)?,
            metrics: bind("listen.metrics", listen.metrics)?,
        })
    }

    /// Binds three free ports on loopback.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub async fn local() -> io::Result<Self> {
        Self::bind(&Listen::any_port()).await
    }

    /// Returns the `initial_members` entry for a member that serves on these sockets.
    ///
    /// # Errors
    /// Fails if the local address of a socket cannot be read.
    pub fn member(&self, id: MemberId) -> io::Result<Member> {
        let (peer, client) = (self.peer.local_addr()?, self.client.local_addr()?);
        Ok(Member { id, peer: peer.to_string(), client: client.to_string() })
    }
}

fn bind(field: &str, address: SocketAddr) -> io::Result<TcpListener> {
    net::listen(address).and_then(TcpListener::from_std).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot listen on {field} = {address}: {error}"))
    })
}
