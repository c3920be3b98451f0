//! Metrics and readiness, for the host's own HTTP server.

use std::{collections::HashMap, fmt::Debug, sync::Arc, time::Duration};

use prometheus::{
    Registry, TextEncoder,
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_client::Code;

use crate::Client;

/// How long a client without a node waits for its cluster to confirm that it has a quorum.
const PROBE_MAX: Duration = Duration::from_secs(1);

/// The status of the node in this process.
pub(crate) trait NodeStatus: Debug + Send + Sync {
    fn is_ready(&self) -> bool;
    fn metrics(&self) -> Vec<MetricFamily>;
}

/// The metrics of a client's shards and, while it runs, of its node. Register it with a `prometheus`
/// 0.14 registry, or append [`Metrics::render`] to the output of any other library.
#[derive(Debug, Clone)]
pub struct Metrics {
    shards: Registry,
    node: Option<Arc<dyn NodeStatus>>,
    /// The same for all clients, so that a registry rejects a second set of the same series.
    identity: Desc,
}

impl Client {
    /// Returns a collector that reads the current metrics at each scrape.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let identity = Desc::new("quorate".into(), "Quorate".into(), Vec::new(), HashMap::new());
        let identity = identity.expect("the name is valid");
        Metrics { shards: self.background.registry.clone(), node: self.node.clone(), identity }
    }

    /// Returns whether this process should receive requests: it reaches a quorum, is not
    /// stopping, and its sets with state [are ready](crate::StatefulShards::is_ready). A node's client knows that immediately. Any other client makes a linearizable
    /// read, for up to 1 s.
    pub async fn is_ready(&self) -> bool {
        let is_loaded = self.background.served.lock().values().all(|it| it.is_ready());
        if self.background.closing.is_cancelled() || !is_loaded {
            return false;
        }
        if let Some(node) = &self.node {
            return node.is_ready();
        }
        match self.get("ready").timeout(PROBE_MAX).await {
            Ok(_) => true,
            // Permissions are checked after the quorum has confirmed the read.
            Err(error) => error.code() == Code::PermissionDenied,
        }
    }
}

impl Metrics {
    /// Returns the current metrics in Prometheus's text format.
    #[must_use]
    pub fn render(&self) -> String {
        let text = TextEncoder::new().encode_to_string(&self.collect());
        text.expect("a registry gathers only families that have a name and a series")
    }
}

impl Collector for Metrics {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.identity]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.node.iter().flat_map(|node| node.metrics()).chain(self.shards.gather()).collect()
    }
}
