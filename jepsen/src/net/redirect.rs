//! Leads the connections of one host to other addresses, with NAT on that host. Must not know what they carry.

use std::net::SocketAddr;

use anyhow::Context as _;
use quorate_core::MemberId;

use super::{namespace, tool};

/// Connections that the host opens to `dialed` lead to `target`.
pub(crate) struct Route {
    pub(crate) dialed: SocketAddr,
    pub(crate) target: SocketAddr,
}

/// The routes of one host. A host has at most one of these at a time.
pub(crate) struct Redirect {
    host: MemberId,
}

impl Redirect {
    /// Redirects a host's new connections, and resets its current ones. Fails on a kernel without NAT.
    pub(crate) async fn start(host: MemberId, routes: &[Route]) -> anyhow::Result<Self> {
        let redirect = Self { host };
        redirect.run_nft(&table(routes)).await?;
        Ok(redirect)
    }

    /// Lets the host's new connections go where they are dialed again.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        self.run_nft("delete table ip redirects\n").await
    }

    async fn run_nft(&self, input: &str) -> anyhow::Result<()> {
        let entered = namespace::enter_option(self.host);
        let done = tool::run_with_input("nsenter", &[&entered, "nft", "-f", "-"], input).await;
        done.with_context(|| format!("redirect the connections of host{}", self.host))
    }
}

/// NAT applies only to new connections. Packets of older ones keep their address, and so reach the second chain.
fn table(routes: &[Route]) -> String {
    let mut redirect = String::new();
    let mut reset = String::new();
    for Route { dialed, target } in routes.iter().filter(|route| route.dialed != route.target) {
        let packets = format!("ip daddr {} tcp dport {}", dialed.ip(), dialed.port());
        redirect.push_str(&format!(" {packets} dnat to {target};"));
        reset.push_str(&format!(" {packets} reject with tcp reset;"));
    }
    format!(
        "table ip redirects {{\n  chain new {{ type nat hook output priority -100;{redirect} }}\n  \
         chain old {{ type filter hook output priority 0;{reset} }}\n}}\n"
    )
}
