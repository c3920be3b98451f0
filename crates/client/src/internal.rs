//! What our other crates need of a client. Not part of the released API.

use std::{any::Any, fmt, sync::Arc};

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tonic::body::Body;

use crate::{
    client::Client,
    config::ClientConfig,
    error::Error,
    security::Security,
    watermark::{Identity, Watermark},
};
pub use crate::{
    deployment::{
        STALLED_AFTER, Waited, await_pause, await_switch, is_outdated, status as deployment_status,
        submit, submit_once,
    },
    left_behind::state_warnings,
};

/// Serves gRPC calls without a connection.
pub type InProcess =
    Arc<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

/// Where a client runs. The default is the caller's runtime, with network connections.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Embedding {
    /// Runs connections and keep-alives.
    pub runtime: Option<Handle>,
    /// Dropped with the last user of the client, such as the owner of that runtime.
    pub owner: Option<Arc<dyn Any + Send + Sync>>,
    /// Replaces the connections to all endpoints.
    pub in_process: Option<InProcess>,
}

impl Embedding {
    /// Makes a client that runs here.
    ///
    /// # Errors
    /// When the configuration is invalid.
    pub fn client(&self, config: ClientConfig, security: Security) -> Result<Client, Error> {
        let _entered = self.runtime.as_ref().map(Handle::enter);
        Client::embedded(config, security, self.clone(), Watermark::default())
    }

    /// The runtime for background tasks. None: there is none, as in a destructor on a plain thread.
    pub(crate) fn runtime(&self) -> Option<Handle> {
        self.runtime.clone().or_else(|| Handle::try_current().ok())
    }
}

/// A cluster that was restored or recovered, and responds at a client's endpoints in place of the client's own.
///
/// A client stays with its cluster, so that its user never sees time go back. Code that can start over from nothing, such as a
/// worker, continues with a new client.
#[derive(Debug, Clone, Copy)]
pub struct Successor(Identity);

impl Successor {
    /// The one that has responded to this client, if any.
    #[must_use]
    pub fn seen_by(client: &Client) -> Option<Self> {
        client.watermark().successor().map(Self)
    }

    /// A client of this cluster that is configured like `former`.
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
