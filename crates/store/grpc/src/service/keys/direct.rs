//! The store for a client in this process, without encoding. That client has every permission.
//!
//! Its calls take the same path as those of a pipeline stream, so admission, deduplication and metrics
//! apply. Only reads of the local state bypass them.

use std::sync::Arc;

use futures::{StreamExt as _, stream::BoxStream};
use prometheus::proto::MetricFamily;
use quorate_core::{MemberId, State};
use quorate_platform::task::inherit;
use quorate_proto::{convert::Header, v1};
use quorate_replica::header;
use quorate_storage::internal::ViewCache;
use tokio::runtime::Handle;
use tonic::Status;

use super::store::Store;
use crate::{
    identity::Identity,
    rpc::response_memory::Share,
    service::{Context, call::pipeline, is_serving},
};

/// The store service and its status. It keeps the coordinator's data directory open.
#[derive(Clone)]
pub struct DirectStore {
    store: Arc<Store>,
    context: Context,
}

/// Reads the local state. It keeps nothing open.
#[derive(Debug)]
pub struct DirectReads {
    views: Arc<ViewCache>,
    member: MemberId,
}

impl DirectStore {
    pub(crate) fn new(store: &Store, context: &Context) -> Self {
        Self { store: Arc::new(store.clone()), context: context.clone() }
    }

    /// Serves calls while the result is polled. The caller enforces [`Self::request_bytes_max`].
    pub fn pipeline(
        &self,
        requests: BoxStream<'static, v1::PipelineRequest>,
    ) -> BoxStream<'static, Result<v1::PipelineResponse, Status>> {
        let store = self.store.clone();
        pipeline::serve(store, Identity::default(), Share::default(), requests.map(Ok)).boxed()
    }

    /// Returns the limit on the encoded size of a request.
    #[must_use]
    pub fn request_bytes_max(&self) -> usize {
        self.context.config.limits.request_bytes_max
    }

    /// Returns a reader. A task on `runtime` closes it when the coordinator stops or fails.
    #[must_use]
    pub fn reads(&self, runtime: &Handle) -> DirectReads {
        let Context { coordinator, tasks, shutdown, .. } = &self.context;
        let views = ViewCache::of(&coordinator.store().published());
        let (stopped, cache) = (shutdown.clone().cancelled_owned(), views.clone());
        let close = async move {
            stopped.await;
            cache.close();
        };
        tasks.spawn_on(inherit(close), runtime);
        DirectReads { views, member: coordinator.member_id() }
    }

    /// Returns what `/ready` reports.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !self.context.shutdown.is_cancelled() && is_serving(&self.context.coordinator)
    }

    /// Returns what `/metrics` reports.
    #[must_use]
    pub fn metrics(&self) -> Vec<MetricFamily> {
        self.context.metrics.registry().gather()
    }
}

impl DirectReads {
    /// Calls `read` with the newest state, unless the reader is closed. `thread` numbers the
    /// calling thread.
    pub fn read(&self, thread: usize, read: &mut dyn FnMut(&State, Header)) {
        self.views.read(thread, |view| read(&view.state, header::of_view(self.member, view)));
    }

    /// Ends all reading.
    pub fn close(&self) {
        self.views.close();
    }
}
