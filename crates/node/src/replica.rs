//! A coordinator without sockets: a replica of the store, its controllers and its health checks.
//!
//! [`Node`](crate::Node) puts it behind listeners; a simulation puts it behind a simulated
//! network. Everything that differs between the two is in [`Environment`].
//!
//! Order of use: [`Replica::open`], serve [`Replica::peer`] to the others, [`Replica::join`],
//! [`Replica::shutdown`].

use std::sync::Arc;

use quorate_control::{Control, coordinator::Coordinator, health::Checks, planner::Planner};
use quorate_core::{Level, MemberId};
use quorate_plan::Strategies;
pub use quorate_replica::replica::StartError;
use quorate_replica::{
    clock::Clock,
    config::Config,
    replica as inner,
    security::Security,
    transport::{Peer, Transport},
};
use quorate_storage::{Disk, Executor, Fatal, SimulatedBarrier};
use tokio::{runtime::Handle, sync::watch};

/// What a coordinator runs with, besides its configuration. Simulations also replace its disk, transport and clock.
#[derive(Clone)]
pub struct Environment {
    /// The disk that stores its data.
    #[doc(hidden)]
    pub disk: Arc<dyn Disk>,
    /// Where blocking work runs.
    #[doc(hidden)]
    pub executor: Executor,
    /// The simulated duration of a log fsync. Applies only where blocking work runs in tasks.
    #[doc(hidden)]
    pub simulated_barrier: SimulatedBarrier,
    /// The transport to its peers.
    #[doc(hidden)]
    pub transport: Arc<dyn Transport>,
    /// The wall clock.
    #[doc(hidden)]
    pub clock: Arc<dyn Clock>,
    /// Generates the random id of a new cluster.
    #[doc(hidden)]
    pub draw_cluster_id: fn() -> u64,
    /// The certificates that the transport and the servers share.
    #[doc(hidden)]
    pub security: Security,
    /// The partitioning strategies. Must be the same on every member, since the one that receives a
    /// request plans it.
    pub strategies: Strategies,
    /// The health checks. Must be the same on every member, since the current leader runs them.
    pub checks: Checks,
}

impl Environment {
    /// Separates what the store needs from what the control plane needs.
    pub(crate) fn split(self, config: &Config) -> (inner::Environment, Control) {
        let Self {
            disk,
            executor,
            simulated_barrier,
            transport,
            clock,
            draw_cluster_id,
            strategies,
            checks,
            security: _,
        } = self;
        let memory = quorate_replica::memory::limit(config.node.memory_bytes);
        let planner =
            Planner::new(strategies, executor, config.limits.plans_max).with_memory(memory.bytes);
        (
            inner::Environment {
                disk,
                executor,
                simulated_barrier,
                transport,
                clock,
                draw_cluster_id,
            },
            Control { planner, checks },
        )
    }
}

/// A coordinator without sockets.
pub struct Replica {
    pub(crate) inner: inner::Replica,
    pub(crate) control: Control,
    /// Where controllers and health checks run. None: on the runtime of consensus.
    pub(crate) services: Option<Handle>,
}

impl Replica {
    /// Opens the storage. Blocks while it reads the existing data.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn open(config: Config, environment: Environment) -> Result<Self, StartError> {
        Self::open_at(Level::NEWEST, config, environment)
    }

    /// Like [`Replica::open`], but supports feature levels only up to `level`. Simulates an older
    /// release in upgrade tests.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn open_at(
        level: Level,
        config: Config,
        environment: Environment,
    ) -> Result<Self, StartError> {
        let (environment, control) = environment.split(&config);
        Ok(Self {
            inner: inner::Replica::open(level, config, environment)?,
            control,
            services: None,
        })
    }

    /// Returns the service that peers call. Serve it before calling [`Replica::join`].
    #[must_use]
    pub fn peer(&self) -> Arc<dyn Peer> {
        self.inner.peer()
    }

    /// Returns a receiver that becomes `Some` when this coordinator must stop, for example because
    /// storage or consensus has failed.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<Fatal>> {
        self.inner.fatal()
    }

    /// Returns the storage metrics.
    #[must_use]
    pub fn storage_metrics(&self) -> Arc<quorate_storage::Metrics> {
        self.inner.storage_metrics()
    }

    /// Forms or joins the cluster and starts consensus. Waits for the other initial members when
    /// there is no cluster yet.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn join(&self) -> Result<Coordinator, StartError> {
        let store = self.inner.join().await?;
        let _services = self.services.as_ref().map(Handle::enter);
        self.inner.report_disk(&store);
        Ok(self.control.start(&self.inner, store))
    }

    /// Stops all components in order; acknowledged writes stay durable. Tasks that do not end in
    /// time are abandoned, and find the storage closed. Idempotent.
    pub async fn shutdown(&self) {
        self.inner.shutdown().await;
    }

    /// Treats the leader as failed and campaigns, as after a false alarm. For fault injection in
    /// tests.
    pub fn doubt_leader(&self) {
        self.inner.doubt_leader();
    }

    /// Returns this member's id.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.inner.member_id()
    }
}

impl Drop for Replica {
    /// Ends the tasks of a replica that was not shut down.
    fn drop(&mut self) {
        self.inner.stop_token().cancel();
    }
}
