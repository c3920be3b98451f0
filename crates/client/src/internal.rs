//! Client internals shared with the other Quorate crates.

use std::{any::Any, fmt, sync::Arc};

use futures::future::{BoxFuture, join_all};
use quorate_platform::log;
use tokio::runtime::Handle;
use tonic::body::Body;

use crate::{
    access::security::Security,
    call::watermark::{Identity, Watermark},
    client::Client,
    config::{ClientConfig, Endpoint},
    error::Error,
    sessions::session,
};
pub use crate::{
    access::tokens::token_uses,
    allocations::leases::{
        acquire::for_job,
        calls::report_use,
        view::{GrantView, Observed},
    },
    call::{
        direct::{Direct, Responses, get_direct},
        endpoint_pool::delay,
        log_limit::LogLimit,
    },
    cluster::level::{any_status, confirmed_level},
    cluster::{fault_tolerance, replication_stall},
    connections::{links::LinkKeeper, peers::Peers},
    dataflow::{
        deployment::{
            STALLED_AFTER, Waited, await_pause, await_switch, is_outdated,
            status as deployment_status, submit, submit_once,
        },
        namesake::other_network,
    },
    error::is_denial,
    keys::export::{Export, export},
    registry::{
        loads::{Observations, partition_loads, worker_loads},
        ownership::{
            detached::DetachedHolder,
            event::{Following, following, incoming_counts},
            holder::{
                Holder, HolderOptions,
                denials::Denials,
                recovery::{OnRejection, is_transient},
            },
            lifecycle::{Directive, Lifecycle, Notice, Step},
            outbox::Loads,
            partition::{
                fenced_transaction, has_ended, is_removed, owner_read_revision, release_by,
                resumed, shard_counts,
            },
            run_lock::RunLock,
            witness::witness,
        },
        policies::{Drain, cordon_serving, cordons_wait_for_room, drain_serving},
        shard_sets::declare_options,
        standbys::{preview_loss, resize},
    },
    sessions::{
        job::{job_field, job_of},
        locks::{
            contenders::list_locks,
            own_session::{lock_in_new_session, lock_in_own_session},
        },
    },
    streams::{
        live_mirror::{Changed, LiveMirror},
        live_watch::LiveWatch,
        mirror::{Mirror, Records, Update},
        views::watch::{load_snapshot, view_filter, watch_from_snapshot},
        watch::{filter_problem, watch_partitions_of},
    },
};

/// Waits for a future, or forever if there is none.
pub async fn when_some<T>(future: Option<impl Future<Output = T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// Returns whether the cluster has responded to a client. An empty cluster does so with revision 0.
#[must_use]
pub fn has_seen_cluster(client: &Client) -> bool {
    client.watermark().cluster_id().is_some()
}

/// Closes all sessions that a client renews. Their locks are invalid before the cluster frees them.
pub async fn close_sessions(client: &Client) {
    let closing = client.keeper().end_all().into_iter().map(|id| async move {
        if let Err(error) = session::close(client, id).await {
            log::debug!(session = %id, %error, "the session expires instead of closing");
        }
    });
    join_all(closing).await;
}

/// Serves gRPC calls without a connection.
pub type InProcess =
    Arc<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

/// Opens a connection to an endpoint.
pub type Connect = Arc<dyn Fn(&Endpoint) -> InProcess + Send + Sync>;

/// Where a client runs. The default is the caller's runtime, with network connections.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Embedding {
    /// The runtime for connections and keep-alives.
    pub runtime: Option<Handle>,
    /// A value kept alive until the client's last user is dropped, such as the owner of that
    /// runtime.
    pub owner: Option<Arc<dyn Any + Send + Sync>>,
    /// Replaces the network: with the embedded coordinator, or with a simulation's links.
    pub in_process: Option<Connect>,
    /// The embedded coordinator, for the calls that need no encoding.
    pub direct: Option<Arc<dyn Direct>>,
    /// The program that the client's sessions name as their holder, if that is not this process.
    pub job: Option<quorate_core::Job>,
}

impl Embedding {
    /// Creates a client with this embedding.
    ///
    /// # Errors
    /// Fails if the configuration is invalid.
    pub fn client(&self, config: ClientConfig, security: Security) -> Result<Client, Error> {
        let _entered = self.runtime.as_ref().map(Handle::enter);
        Client::embedded(config, security, self.clone(), Watermark::default())
    }

    /// Returns the runtime for background tasks, or `None` if there is none, as in a destructor on
    /// a plain thread.
    pub(crate) fn runtime(&self) -> Option<Handle> {
        self.runtime.clone().or_else(|| Handle::try_current().ok())
    }
}

/// A cluster that was restored or recovered, and responds at a client's endpoints in place of the client's own.
///
/// A client stays bound to its cluster, so that its user never sees revisions go backward. Code
/// that can restart from scratch, such as a worker, continues with a new client.
#[derive(Debug, Clone, Copy)]
pub struct Successor(Identity);

impl Successor {
    /// Returns the successor that has responded to `client`, if any.
    #[must_use]
    pub fn seen_by(client: &Client) -> Option<Self> {
        client.watermark().successor().map(Self)
    }

    /// Creates a client of this cluster with the configuration of `former`.
    #[must_use]
    pub fn client(self, former: &Client) -> Client {
        let embedding = former.link().embedding.clone();
        let runtime = embedding.runtime.clone();
        let _entered = runtime.as_ref().map(Handle::enter);
        let (config, security) = (former.config().clone(), former.security().clone());
        Client::embedded(config, security, embedding, Watermark::of(self.0))
            .expect("the former client was made from the same configuration")
    }
}

impl fmt::Debug for Embedding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut embedding = f.debug_struct("Embedding");
        embedding.field("in_process", &self.in_process.is_some()).finish_non_exhaustive()
    }
}
