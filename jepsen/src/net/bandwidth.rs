//! Limits the bandwidth of a host's link, with a token bucket (`tc tbf`) at each end.

use quorate_core::MemberId;

use super::{namespace, tool};

/// Limits each direction to `kbit` per second. Packets that would queue for 200 ms are dropped.
pub(crate) async fn limit(node: MemberId, kbit: u32) -> anyhow::Result<()> {
    on_both_ends(node, "add", &format!("tbf rate {kbit}kbit burst 4k latency 200ms")).await
}

/// Removes the limit.
pub(crate) async fn lift(node: MemberId) -> anyhow::Result<()> {
    on_both_ends(node, "del", "").await
}

async fn on_both_ends(node: MemberId, verb: &str, qdisc: &str) -> anyhow::Result<()> {
    let outer = format!("qdisc {verb} dev {} root {qdisc}", namespace::bridge_port(node));
    let inner = format!("-n {} qdisc {verb} dev eth0 root {qdisc}", namespace::name(node));
    for arguments in [outer, inner] {
        tool::run("tc", &arguments.split_whitespace().collect::<Vec<_>>()).await?;
    }
    Ok(())
}
