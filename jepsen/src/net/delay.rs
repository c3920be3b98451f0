//! Delays what a host sends, in user space (`delay.py`): many kernels lack netem.
//!
//! Packets pass the bridge afterwards, so cuts and loss still apply. Must not know why.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use quorate_core::MemberId;
use tokio::{io::AsyncReadExt, process::Child};

use super::namespace;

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

    /// Sends the packets that it holds, and ends the delay.
    pub(crate) async fn heal(mut self) -> anyhow::Result<()> {
        // This closes its input.
        let status = self.0.wait().await?;
        ensure!(status.success(), "the delay of packets failed: {status}");
        Ok(())
    }
}
