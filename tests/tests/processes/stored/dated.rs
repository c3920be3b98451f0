//! A coordinator in this process whose clock shows a chosen time.
//!
//! Stored data ages: the history expires after 30 days at most, and so do keys, holds and revoked grants. A
//! comparison with what a release showed is therefore made at the time of its recording.

use std::{
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::Instant,
};

use anyhow::{Context as _, Result};
use quorate_node::{
    Environment, Node,
    config::{Config, Listeners},
};
use quorate_replica::clock::Clock;
use tokio::{runtime::Runtime, sync::oneshot};

/// A clock that runs on from a time in milliseconds since 1970.
struct Shifted(u64, Instant);

impl Clock for Shifted {
    fn unix_ms(&self) -> u64 {
        self.0.saturating_add(u64::try_from(self.1.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

/// Sets an environment's clock to `unix_ms`.
fn at(unix_ms: u64, mut environment: Environment) -> Environment {
    environment.clock = Arc::new(Shifted(unix_ms, Instant::now()));
    environment
}

/// The coordinator has a thread and a runtime of its own, since the tests block on their commands.
pub(crate) struct DatedNode {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl DatedNode {
    pub(crate) fn start(server: Config, unix_ms: u64) -> Result<Self> {
        let ((stop, stopped), (report, reported)) = (oneshot::channel(), mpsc::channel());
        let serve = async move {
            let started = async {
                let listeners = Listeners::bind(&server.listen).await?;
                let environment = at(unix_ms, Environment::of_machine(&server)?);
                anyhow::Ok(Node::start_in(server, listeners, environment).await?)
            };
            match started.await {
                Ok(node) => {
                    _ = report.send(Ok(()));
                    _ = stopped.await;
                    node.shutdown().await;
                }
                Err(error) => _ = report.send(Err(error)),
            }
        };
        let thread = thread::spawn(|| Runtime::new().expect("a runtime").block_on(serve));
        reported.recv()?.context("the coordinator refuses the data")?;
        Ok(Self { stop, thread })
    }

    pub(crate) fn stop(self) {
        drop(self.stop);
        // A panic there has been printed, and has failed the test's commands.
        _ = self.thread.join();
    }
}
