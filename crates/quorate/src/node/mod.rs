//! [`Node`]: a coordinator in this process, on threads of its own.
//!
//! Invariant: once a node is dropped or shut down, its threads have ended and its sockets and data
//! directory are free, even if handles still exist.

mod builder;
mod calls;
mod direct;
mod start_error;
mod temporary;

use std::{net::SocketAddr, path::PathBuf, sync::Arc, thread, time::Duration};

use futures::FutureExt as _;
use quorate_client::internal::close_sessions;
use quorate_core::MemberId;
use quorate_node::internal::announce_stop;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::oneshot,
    time::timeout,
};
use tonic::service::Routes;

pub use self::{
    builder::{NodeBuilder, wrap_transport},
    start_error::{StartError, StartErrorKind},
};
use crate::{Client, Error, background::Threads, pause::save_other_copies};

/// How long a dropped node waits for its shards to be saved.
const SAVE_MAX: Duration = Duration::from_secs(30);
/// How long it then tries to release what it still holds. Otherwise that expires.
const RELEASE_MAX: Duration = Duration::from_secs(1);

/// A coordinator in this process. Several can run in one process.
///
/// Stop it with [`Node::shutdown`]. Dropping it also saves its shards and stops it, but blocks the calling
/// thread, and gives up a shard that misses its [handoff timeout](crate::ShardSet::handoff_timeout), and all after 30 s.
pub struct Node {
    client: Client,
    /// `None` only during shutdown.
    running: Option<Running>,
    /// Whether the stop waits for other copies. A dropped node does not.
    is_graceful: bool,
    /// The data directory of [`Node::temporary`].
    temporary: Option<temporary::TemporaryDir>,
}

struct Running {
    coordinator: quorate_node::Node,
    /// The gRPC routes. The client holds only a weak reference.
    routes: Arc<Routes>,
    direct: direct::Attachment,
    /// The runtime for calls, controllers and the client's background tasks.
    threads: Threads,
    consensus: Threads,
}

impl Node {
    /// Returns a builder for a member of the cluster `name`, with its data in `data_dir`.
    pub fn builder(name: &str, data_dir: impl Into<PathBuf>) -> NodeBuilder {
        NodeBuilder::new(name, data_dir.into())
    }

    /// Returns a client that calls this coordinator in process. It has every permission, even with
    /// TLS.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the id that this member received when it founded or joined the cluster.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.coordinator().coordinator().member_id()
    }

    /// Returns the address on which the node listens for other members.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.coordinator().peer_address()
    }

    /// Returns the address on which the node listens for clients, if any.
    #[must_use]
    pub fn client_address(&self) -> Option<SocketAddr> {
        Some(self.coordinator().client_address()).filter(|address| address.port() != 0)
    }

    /// Returns the address of the web UI, metrics and health probes, if they are served.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        Some(self.coordinator().metrics_address()).filter(|address| address.port() != 0)
    }

    /// Completes when the coordinator has stopped serving: its disk failed, or it was removed from the
    /// cluster. The process continues, and loses its shards. Shut the node down, then exit or start
    /// another one.
    pub async fn failed(&self) -> Error {
        Error::Failed(self.coordinator().failed().await.to_string())
    }

    /// Stops gracefully: hands off shards and singletons, closes the sessions of its client and so releases their locks, transfers its vote and leadership, and
    /// closes the data directory. If you consume [`Shards::next`](crate::Shards::next), keep doing
    /// so during the shutdown.
    ///
    /// If the cluster has no quorum without this node, the other copies of its shard sets save their
    /// shards first, and its singletons end their jobs.
    /// [`StatefulShards::stop`](crate::StatefulShards::stop) reports failed saves.
    /// It waits for as long as a save can still succeed. Cancelling the shutdown drops the node, which limits that wait.
    pub async fn shutdown(mut self) {
        let background = &self.client.background;
        tokio::select! {
            biased;
            () = background.close() => {}
            // The node's client never reaches the cluster again.
            _ = self.failed() => {
                background.insisting.cancel();
                background.close().await;
            }
        }
        self.is_graceful = true;
        let (stopped, wait) = oneshot::channel::<()>();
        self.stop(stopped);
        drop(wait.await);
    }

    fn coordinator(&self) -> &quorate_node::Node {
        &self.running.as_ref().expect("a node that can be borrowed is running").coordinator
    }

    /// Stops on a new thread, because the caller's may belong to a runtime. Drops `done` afterwards.
    fn stop(&mut self, done: impl Send + 'static) {
        let Some(Running { coordinator, routes, direct, threads, consensus }) = self.running.take()
        else {
            return;
        };
        let (client, is_graceful) = (self.client.clone(), self.is_graceful);
        let temporary = self.temporary.take();
        let stop = move || {
            threads.handle().block_on(async {
                if is_graceful {
                    let ends_quorum = || announce_stop(&coordinator).boxed();
                    save_other_copies(&client.background, &ends_quorum).await;
                } else {
                    let shard_owners = &client.background.shard_owners;
                    client.background.insisting.cancel();
                    shard_owners.close();
                    // The owners report what is lost.
                    drop(timeout(SAVE_MAX, shard_owners.wait()).await);
                }
                client.background.aborting.cancel();
                let closing = async {
                    client.close().await;
                    close_sessions(&client).await;
                };
                if timeout(RELEASE_MAX, closing).await.is_err() {
                    tracing::debug!("the node's sessions expire instead of closing");
                }
                drop((routes, direct));
                coordinator.shutdown().await;
            });
            drop((threads, consensus));
            drop(temporary);
            drop(done);
        };
        if let Err(error) = thread::Builder::new().name("quorate-stop".into()).spawn(stop) {
            tracing::warn!(%error, "no thread for a graceful shutdown; stopping abruptly");
        }
    }
}

/// Ends the node's tasks where they are, as a crash would. Blocks until its threads have ended.
pub fn kill(mut node: Node) {
    if let Some(Running { threads, consensus, .. }) = node.running.take() {
        drop((consensus, threads));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let background = &self.client.background;
        let blocks_host = Handle::try_current().is_ok_and(|runtime| {
            runtime.runtime_flavor() == RuntimeFlavor::CurrentThread
                || (runtime.metrics().num_workers() == 1 && tokio::task::try_id().is_some())
        });
        let needs_stand_in =
            blocks_host && self.running.is_some() && !background.shard_owners.is_empty();
        let stand_in = if needs_stand_in { Threads::start(1, None).ok() } else { None };
        if let Some(threads) = &stand_in {
            background.stand_in.get_or_init(|| threads.handle().clone());
        }

        let (stopped, wait) = std::sync::mpsc::channel::<()>();
        self.stop(stopped);
        // `recv` fails once the sender is dropped.
        while wait.recv().is_ok() {}
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut node = f.debug_struct("Node");
        node.field("member", &self.member_id()).field("peer", &self.peer_address());
        node.finish_non_exhaustive()
    }
}
