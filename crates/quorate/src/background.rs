//! A client's background threads and tasks, which are separate from the host's runtime.
//!
//! Invariant: no background task waits for a task of the host, except with a timeout.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use futures::FutureExt as _;
use parking_lot::Mutex;
pub(crate) use quorate_client::internal::LogLimit;
use quorate_client::internal::{RunLock, Successor};
use quorate_platform::task::inherit;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    Error,
    shards::{metrics::ShardMetrics, served::ServedSet},
};

/// The pause before a background task retries a failed call.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(200);
/// A runtime that may be dropped anywhere, even in an async context.
#[derive(Debug)]
pub(crate) struct Threads {
    handle: Handle,
    runtime: Option<Runtime>,
    join_max: Option<Duration>,
}

impl Threads {
    /// Starts the runtime. With `join_max`, dropping it waits up to that long for its threads, so
    /// they must not drop it themselves.
    pub(crate) fn start(workers: usize, join_max: Option<Duration>) -> Result<Self, Error> {
        let mut builder = Builder::new_multi_thread();
        let built = builder.worker_threads(workers).thread_name("quorate").enable_all().build();
        let runtime = built.map_err(|error| Error::Start(format!("no threads: {error}")))?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime), join_max })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        match self.join_max {
            None => runtime.shutdown_background(),
            // Tokio refuses to wait on a thread that belongs to a runtime.
            Some(timeout) => thread::scope(|scope| {
                scope.spawn(move || runtime.shutdown_timeout(timeout));
            }),
        }
    }
}

/// State shared by the background tasks of one client.
#[derive(Debug)]
pub(crate) struct Background {
    /// A client that the host never uses, so a blocked host task cannot hold one of its locks.
    pub(crate) control: quorate_client::Client,
    pub(crate) runtime: Handle,
    /// The tasks that own shards or singletons.
    pub(crate) owners: TaskTracker,
    /// Those of them that own shards.
    pub(crate) shard_owners: TaskTracker,
    /// Cancelled to request a handoff of all shards that gives up what misses the handoff timeout.
    pub(crate) insisting: CancellationToken,
    /// Runs the saves while the drop of a node blocks the only thread of the host's runtime.
    pub(crate) stand_in: OnceLock<Handle>,
    /// Cancelled to request a graceful handoff.
    pub(crate) closing: CancellationToken,
    /// Cancelled to request a release without waiting for the host.
    pub(crate) aborting: CancellationToken,
    /// The client's own metrics.
    pub(crate) registry: prometheus::Registry,
    pub(crate) shard_metrics: ShardMetrics,
    /// The shard sets that the client has served, by name.
    pub(crate) served: Mutex<BTreeMap<String, ServedSet>>,
    /// The singletons that it has run, by name, with their TTLs.
    pub(crate) singletons: Mutex<BTreeMap<String, Duration>>,
    /// The data directory of the embedded node, if any.
    pub(crate) node: OnceLock<PathBuf>,
}

impl Background {
    pub(crate) fn new(control: quorate_client::Client, runtime: Handle) -> Self {
        let aborting = CancellationToken::new();
        let closing = aborting.child_token();
        let (owners, registry, served, singletons, node) = Default::default();
        let shard_metrics =
            ShardMetrics::register(&registry).expect("the names are valid and distinct");
        Self {
            control,
            runtime,
            owners,
            shard_owners: TaskTracker::new(),
            insisting: CancellationToken::new(),
            stand_in: OnceLock::new(),
            closing,
            aborting,
            registry,
            shard_metrics,
            served,
            singletons,
            node,
        }
    }

    /// Starts a task that only reads. It ends before the node's coordinator stops.
    pub(crate) fn follow(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let task = self.aborting.clone().run_until_cancelled_owned(task);
        self.runtime.spawn(inherit(task.map(drop)))
    }

    /// Takes the lock by which a later run can tell that this holder is dead.
    pub(crate) fn run_lock(&self, scope: &str) -> Option<Arc<RunLock>> {
        RunLock::acquire(&self.control, self.node.get().map(PathBuf::as_path), scope)
    }

    /// Hands off all shards and singletons, and waits for completion.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        self.owners.close();
        self.owners.wait().await;
    }
}

/// The clients of a task that owns shards or a singleton. Unlike the host's client, they switch to
/// the restored cluster after a restore.
#[derive(Debug, Clone)]
pub(crate) struct OwnerClients {
    /// The client for the task's session.
    pub(crate) control: quorate_client::Client,
    /// The client for the host's fenced writes.
    pub(crate) fenced: quorate_client::Client,
}

impl OwnerClients {
    pub(crate) fn of(client: &crate::Client) -> Self {
        Self { control: client.background.control.clone(), fenced: client.raw.clone() }
    }

    /// Returns clients of the restored cluster, if one has responded.
    pub(crate) fn after_restore(&self) -> Option<Self> {
        let successor = Successor::seen_by(&self.control)?;
        let (control, fenced) = (successor.client(&self.control), successor.client(&self.fenced));
        Some(Self { control, fenced })
    }
}
