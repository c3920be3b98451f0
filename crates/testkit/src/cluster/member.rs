//! One member of a simulated cluster: a real node, with a simulated disk, clock and network.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{Level, MemberId};
use quorate_grpc::{
    metrics::Metrics,
    watch::{WatchServer, Watches},
};
use quorate_node::{
    Environment, Node, Replica, StartError,
    config::{Config, Limits, Member},
    health::Checks,
    internal,
};
use quorate_platform::task::Process;
use quorate_storage::{Executor, MemoryDisk, SimulatedBarrier};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::SimOptions;
use crate::{clock::SimClock, disk::LifeDisk, network::SimNetwork};

/// How long a former life may take to end.
const END_MAX: Duration = Duration::from_secs(60);
/// A member's ports are its id plus these.
const CLIENT_PORTS: u64 = 7_100;
const PEER_PORTS: u64 = 7_200;

/// What outlasts a member's crashes.
pub(super) struct SimMember {
    pub(super) server: Config,
    /// The level that it knows from its next start on.
    pub(super) level: Level,
    checks: Checks,
    /// How long its disk takes.
    pub(super) barrier: SimulatedBarrier,
    pub(super) disk: MemoryDisk,
    pub(super) clock: SimClock,
    pub(super) running: Option<Running>,
}

/// One life of a member.
pub(super) struct Running {
    pub(super) node: Node,
    pub(super) disk: LifeDisk,
    process: Process,
    watches: OnceLock<(WatchServer, DropGuard)>,
}

/// The addresses of a member.
pub(crate) fn address(id: MemberId) -> Member {
    let client = format!("sim:{}", CLIENT_PORTS + id.get());
    Member { id, peer: format!("sim:{}", PEER_PORTS + id.get()), client }
}

/// The member that has this client address.
pub(crate) fn member_at(address: &str) -> Option<MemberId> {
    port(address)?.checked_sub(CLIENT_PORTS).map(MemberId)
}

/// The member that has this peer address.
pub(crate) fn peer_at(address: &str) -> Option<MemberId> {
    port(address)?.checked_sub(PEER_PORTS).map(MemberId)
}

fn port(address: &str) -> Option<u64> {
    address.strip_prefix("sim:")?.parse().ok()
}

impl SimMember {
    pub(super) fn new(server: Config, level: Level, options: &SimOptions) -> Self {
        let (barrier, checks) = (SimulatedBarrier::default(), options.checks.clone());
        barrier.set(options.barrier);
        let (disk, clock) = (MemoryDisk::new(), SimClock::new());
        Self { server, level, checks, barrier, disk, clock, running: None }
    }

    /// Begins another life, which peers reach at once. The result joins the cluster.
    pub(super) fn open(
        &self,
        network: &SimNetwork,
    ) -> Result<BoxFuture<'static, Result<Running, StartError>>, StartError> {
        let (server, network) = (self.server.clone(), network.clone());
        let (id, disk) = (server.node.id, LifeDisk::new(Arc::new(self.disk.clone())));
        let environment = Environment {
            security: Default::default(),
            disk: Arc::new(disk.clone()),
            executor: Executor::Tasks,
            simulated_barrier: self.barrier.clone(),
            transport: network.begin_life(id),
            clock: Arc::new(self.clock.clone()),
            draw_cluster_id: || 0x5EED,
            strategies: quorate_plan::Strategies::builtin(),
            checks: self.checks.clone(),
        };
        let (process, config) = (network.process(id), server);
        let replica = process.enter(|| Replica::open_at(self.level, config, environment))?;
        network.serve(id, replica.peer());
        let joining = process.clone().run(async move {
            let node = internal::serve_unbound(replica).await?;
            network.serve_clients(id, internal::routes(&node));
            Ok(Running { node, disk, process, watches: OnceLock::new() })
        });
        Ok(joining.boxed())
    }
}

impl Running {
    pub(super) fn replica(&self) -> &Replica {
        internal::replica(&self.node)
    }

    /// A watch service that is called without the network.
    pub(super) fn watches(&self) -> WatchServer {
        let start = || {
            let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
            let (coordinator, metrics) = (self.node.coordinator().clone(), Metrics::new().streams);
            let watches =
                Watches::start(coordinator, Limits::default(), None, metrics, &tasks, stop.clone());
            (WatchServer::new(watches), stop.drop_guard())
        };
        self.watches.get_or_init(|| self.process.enter(start)).0.clone()
    }

    pub(super) fn fatal_error(&self) -> Option<String> {
        let error = self.replica().fatal().borrow().clone()?;
        Some(format!("member {} reported a fatal error: {error}", self.replica().member_id()))
    }

    /// Stops gracefully, as on `SIGTERM`.
    pub(super) async fn stop(self) {
        drop(self.watches);
        self.process.run(self.node.shutdown()).await;
    }

    /// Ends the tasks of a life that has lost its disk and its network.
    pub(super) fn end(self) -> impl Future<Output = ()> {
        let Self { node, process, .. } = self;
        process.run(async move {
            let replica = internal::replica(&node);
            if tokio::time::timeout(END_MAX, replica.shutdown()).await.is_err() {
                tracing::warn!(member = %replica.member_id(), "a former life did not end");
            }
        })
    }
}
