//! Delays or holds what a host sends, in user space (`delay.py`): many kernels lack netem.
//!
//! Packets pass the bridge afterwards, so cuts and loss still apply. Must not know why.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use quorate_core::MemberId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::Child,
};

use super::{Host, Port, namespace};

/// One direction of the peer connections that one member has opened to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    /// The sender.
    pub(crate) from: MemberId,
    /// The receiver.
    pub(crate) to: MemberId,
    /// Whether the sender opened the connections. Otherwise the flow carries its responses.
    pub(crate) is_request: bool,
}

impl Flow {
    /// All flows between these members.
    pub(crate) fn all(nodes: &[MemberId]) -> Vec<Self> {
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        let flows = |(from, to)| [true, false].map(|is_request| Self { from, to, is_request });
        pairs.filter(|(from, to)| from != to).flat_map(flows).collect()
    }

    /// As `delay.py` on the sender's host selects it.
    fn selector(self) -> String {
        let (field, server) =
            if self.is_request { ("dport", self.to) } else { ("sport", self.from) };
        format!("{} {field} {}", Host::Node(self.to).address(), Port::Peer.on(server))
    }
}

/// The delay of one host. Dropping it ends the delay and loses the packets that it holds.
pub(crate) struct Delay(Child);

impl Delay {
    /// Delays every packet by `by`, plus or minus up to `jitter`, which reorders them.
    pub(crate) async fn start(
        node: MemberId,
        by: Duration,
        jitter: Duration,
    ) -> anyhow::Result<Self> {
        let mut command = namespace::command_on(node);
        command.args(["python3", "-c", include_str!("delay.py")]);
        command.args([by, jitter].map(|it| it.as_millis().to_string()));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.as_mut().context("a piped output")?;
        stdout
            .read_u8()
            .await
            .with_context(|| format!("delay the packets of coordinator {node}"))?;
        Ok(Self(child))
    }

    /// Holds a flow that this host sends, including its future connections.
    pub(crate) async fn hold(&mut self, flow: Flow) -> anyhow::Result<()> {
        self.command(format!("hold {}\n", flow.selector())).await
    }

    /// Releases each connection of a held flow at a random time within `spread`.
    pub(crate) async fn release(&mut self, flow: Flow, spread: Duration) -> anyhow::Result<()> {
        self.command(format!("release {} {}\n", flow.selector(), spread.as_millis())).await
    }

    async fn command(&mut self, line: String) -> anyhow::Result<()> {
        let stdin = self.0.stdin.as_mut().context("a piped input")?;
        stdin.write_all(line.as_bytes()).await.context("send a command to the packet queue")
    }

    /// Sends the packets that it holds, and ends the delay.
    pub(crate) async fn heal(mut self) -> anyhow::Result<()> {
        // This closes its input.
        let status = self.0.wait().await?;
        ensure!(status.success(), "the delay of packets failed: {status}");
        Ok(())
    }
}
