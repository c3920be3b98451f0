//! One worker whose processes are written in Python, and which is a process of its own.

use std::{
    net::SocketAddr,
    process::Stdio,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::Context as _;
use quorate_core::Name;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    super::bench::Bench,
    Supply,
    posts::TOKEN,
    worker::{BLOW_AFTER_MS, TTL},
};
use crate::history::{
    What,
    message::{Handling, MessageEvent, OUTAGE},
};

const SCRIPT: &str = include_str!("worker.py");
/// How long one may take to leave.
const LEAVES_WITHIN: Duration = Duration::from_secs(30);

/// See the module.
pub(super) struct PythonWorker {
    pub(super) bench: Arc<Bench>,
    pub(super) name: Name,
    /// Where it runs the HTTP source.
    pub(super) address: SocketAddr,
    pub(super) seed: u64,
    pub(super) supply: Arc<Supply>,
    /// No more blows.
    pub(super) calm: CancellationToken,
    pub(super) stop: CancellationToken,
}

/// What one says.
#[derive(Deserialize)]
#[serde(untagged)]
enum Said {
    Handled(Handling),
    HandedIn { handed_in: u64 },
}

/// A process, and how to talk with it.
struct Life {
    child: Child,
    input: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
    /// Whether it knows the last number.
    is_told: bool,
}

impl PythonWorker {
    /// One life after the other, until told to stop.
    pub(super) async fn live(self) {
        let mut rng = StdRng::seed_from_u64(self.seed);
        while !self.stop.is_cancelled() {
            if let Err(error) = self.life(&mut rng).await {
                eprintln!("worker {} in Python: {error:#}", self.name);
                return;
            }
        }
    }

    fn start(&self) -> anyhow::Result<Life> {
        let python = self.bench.python.as_ref().context("there is no Python")?;
        let client = self.bench.library()?;
        let endpoints: Vec<_> = client.endpoints().iter().map(ToString::to_string).collect();
        let mut child = Command::new(python)
            .args(["-c", SCRIPT, self.name.as_str(), &endpoints.join(",")])
            .arg(TTL.as_secs_f64().to_string())
            .args([self.address.to_string(), TOKEN.to_owned()])
            .args([OUTAGE.start.to_string(), OUTAGE.end.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let input = child.stdin.take().context("it was piped")?;
        let lines = BufReader::new(child.stdout.take().context("it was piped")?).lines();
        Ok(Life { child, input, lines, is_told: false })
    }

    async fn life(&self, rng: &mut StdRng) -> anyhow::Result<()> {
        let mut life = self.start()?;
        let blow_after = |rng: &mut StdRng| Duration::from_millis(rng.random_range(BLOW_AFTER_MS));
        let mut blow_at = Instant::now() + blow_after(rng);
        loop {
            let last = self.supply.last.load(Ordering::SeqCst);
            if last > 0 && !life.is_told {
                life.input.write_all(format!("{last}\n").as_bytes()).await?;
                life.is_told = true;
            }
            tokio::select! {
                line = life.lines.next_line() => match line? {
                    Some(line) => self.take_in(&line)?,
                    // It ended by itself.
                    None => return Ok(()),
                },
                () = sleep(super::LOOK_EVERY) => {}
                () = self.stop.cancelled() => return self.leave(&mut life).await,
                () = sleep_until(blow_at), if !self.calm.is_cancelled() => {
                    match rng.random_range(0..3) {
                        0 => {
                            self.tell_struck("killed");
                            life.child.kill().await?;
                            // What it said before counts.
                            while let Some(line) = life.lines.next_line().await? {
                                // Unless it was killed in the middle.
                                let _ = self.take_in(&line);
                            }
                            return Ok(());
                        }
                        1 => {
                            self.tell_struck("paused");
                            signal(&life.child, Signal::STOP)?;
                            sleep(2 * TTL).await;
                            signal(&life.child, Signal::CONT)?;
                        }
                        _ => {
                            self.tell_struck("leaves");
                            return self.leave(&mut life).await;
                        }
                    }
                    blow_at = Instant::now() + blow_after(rng);
                }
            }
        }
    }

    /// Lets it end, and hears what it still has to say.
    async fn leave(&self, life: &mut Life) -> anyhow::Result<()> {
        signal(&life.child, Signal::TERM)?;
        let rest = async {
            while let Some(line) = life.lines.next_line().await? {
                self.take_in(&line)?;
            }
            anyhow::Ok(())
        };
        timeout(LEAVES_WITHIN, rest).await.context("it does not leave")?
    }

    fn take_in(&self, line: &str) -> anyhow::Result<()> {
        match serde_json::from_str(line).with_context(|| format!("it says {line:?}"))? {
            Said::Handled(handling) => {
                self.bench.recorder.add(What::Message(MessageEvent::Handled(handling)));
            }
            Said::HandedIn { handed_in } => {
                self.supply.handed_in.fetch_max(handed_in, Ordering::SeqCst);
            }
        }
        Ok(())
    }

    fn tell_struck(&self, how: &str) {
        let (worker, how) = (self.name.to_string(), how.to_owned());
        self.bench.recorder.add(What::Message(MessageEvent::Struck { worker, how }));
    }
}

fn signal(child: &Child, signal: Signal) -> anyhow::Result<()> {
    let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    Ok(kill_process(pid.context("it has ended")?, signal)?)
}
