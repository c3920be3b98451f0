//! Processes that only hold a lock with the default TTL, alongside any workload.
//!
//! They run `quorate lock` of the binary under test, so they also test the client of another release. Each has a lock of
//! its own, and starts again when it has lost it. Must not know when a loss is justified.

use std::{path::PathBuf, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::launch::clean_environment,
    history::{HolderEvent, What, record::Recorder},
    net::{secured, tool},
};

const COUNT: u64 = 6;
/// The pause before a holder starts again.
const BACK_OFF: Duration = Duration::from_millis(500);
/// The command under the lock. It ends when the harness closes its input.
const COMMAND: [&str; 3] = ["sh", "-c", "echo held; exec cat"];

/// See the module.
#[derive(Clone)]
pub(crate) struct Holders {
    /// The `quorate` command.
    pub(crate) binary: PathBuf,
    /// The address that they know.
    pub(crate) address: String,
    /// Where their sessions are written down.
    pub(crate) recorder: Recorder,
}

impl Holders {
    /// Starts them. They release their locks at `stop`.
    pub(crate) fn start(&self, clients: &mut JoinSet<()>, stop: &CancellationToken) {
        for holder in 0..COUNT {
            let holding = self.clone().repeat(holder);
            let holding = stop.clone().run_until_cancelled_owned(holding);
            clients.spawn(async { holding.await.unwrap_or_default() });
        }
    }

    async fn repeat(self, holder: u64) {
        loop {
            if let Err(error) = self.hold(holder).await {
                // The check then misses its session.
                return eprintln!("cannot run holder {holder}: {error}");
            }
            sleep(BACK_OFF).await;
        }
    }

    async fn hold(&self, holder: u64) -> std::io::Result<()> {
        let mut command = tool::command(&self.binary.to_string_lossy());
        clean_environment(&mut command);
        command.args(secured::options()).args(["--endpoints", &self.address]);
        command.args(["lock", &format!("holder{holder}"), "--"]).args(COMMAND);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.kill_on_drop(false).spawn()?;

        let _input = child.stdin.take();
        let mut output = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        if output.next_line().await?.is_some() {
            self.recorder.add(What::Holder(HolderEvent { holder, holds: true }));
            child.wait().await?;
            self.recorder.add(What::Holder(HolderEvent { holder, holds: false }));
        }
        child.wait().await.map(drop)
    }
}
