//! Connects the node's clients to its store, metrics and readiness, without encoding.
//!
//! Invariant: once the [`Attachment`] is dropped, no client refers to the coordinator or its state.

use std::sync::Arc;

use futures::stream::BoxStream;
use parking_lot::RwLock;
use prometheus::proto::MetricFamily;
use quorate_client::{
    Header,
    internal::{Direct, Responses},
};
use quorate_core::State;
use quorate_node::internal::{DirectReads, DirectStore};
use quorate_proto::v1::PipelineRequest;
use tokio::runtime::Handle;
use tonic::Status;

use super::calls::stopped;
use crate::metrics::NodeStatus;

/// The clients' handle to the coordinator.
pub(super) struct Link {
    store: RwLock<Option<DirectStore>>,
    reads: DirectReads,
    runtime: Handle,
    request_bytes_max: usize,
}

/// Disconnects its link when dropped.
pub(super) struct Attachment(pub(super) Arc<Link>);

impl Attachment {
    pub(super) fn new(store: DirectStore, runtime: Handle) -> Self {
        let (reads, request_bytes_max) = (store.reads(&runtime), store.request_bytes_max());
        Self(Arc::new(Link { store: RwLock::new(Some(store)), reads, runtime, request_bytes_max }))
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.0.reads.close();
        *self.0.store.write() = None;
    }
}

impl Direct for Link {
    fn read(&self, thread: usize, read: &mut dyn FnMut(&State, Header)) {
        self.reads.read(thread, read);
    }

    fn pipeline(&self, requests: BoxStream<'static, PipelineRequest>) -> Result<Responses, Status> {
        self.store.read().as_ref().map(|store| store.pipeline(requests)).ok_or_else(stopped)
    }

    fn runtime(&self) -> &Handle {
        &self.runtime
    }

    fn request_bytes_max(&self) -> usize {
        self.request_bytes_max
    }
}

impl NodeStatus for Link {
    fn is_ready(&self) -> bool {
        self.store.read().as_ref().is_some_and(DirectStore::is_ready)
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.store.read().as_ref().map(DirectStore::metrics).unwrap_or_default()
    }
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Link")
    }
}
