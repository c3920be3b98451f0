//! [`Client`]: the handle through which a program uses its cluster.

use std::{ops::Deref, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_client::{
    ClientConfig, ErrorKind, SessionOptions, access::security::Security, internal::Embedding,
};
use quorate_core::Record;
use tokio::runtime::Handle;

use crate::{
    Error,
    background::{Background, LogLimit, Threads},
    host::{Host, Probe},
    metrics::NodeStatus,
};

/// A client of one cluster. Cheap to clone.
///
/// It dereferences to [`RawClient`](crate::store::RawClient) for keys, transactions, watches and
/// administration, and adds shards, singletons, followed values, and locks with the names that Python
/// and the `quorate` command use.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) raw: quorate_client::Client,
    pub(crate) background: Arc<Background>,
    pub(crate) session_ttl: Duration,
    #[cfg_attr(not(feature = "worker"), expect(dead_code, reason = "only workers need it"))]
    pub(crate) embedding: Embedding,
    /// `None` for a client of remote coordinators.
    pub(crate) node: Option<Arc<dyn NodeStatus>>,
    /// The host's event loop. `None` means the tokio runtime of the task that starts shards or a
    /// singleton.
    host: Option<Host>,
}

impl Client {
    /// Creates a client of the coordinators at these client addresses (`host:port`). It connects on
    /// first use, and starts one thread for connections and keep-alives.
    ///
    /// # Errors
    /// Fails if an address is invalid.
    pub fn connect(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, Error> {
        Self::connect_with(ClientConfig::new(endpoints), Security::default())
    }

    /// Like [`Client::connect`], with timeouts, TLS or a token.
    ///
    /// # Errors
    /// Fails if the configuration is invalid.
    pub fn connect_with(config: ClientConfig, security: Security) -> Result<Self, Error> {
        let threads = Threads::start(1, None)?;
        let runtime = threads.handle().clone();
        let mut embedding = Embedding::default();
        embedding.owner = Some(Arc::new(threads));
        Self::embedded(config, security, runtime, embedding)
    }

    pub(crate) fn embedded(
        config: ClientConfig,
        security: Security,
        runtime: Handle,
        mut embedding: Embedding,
    ) -> Result<Self, Error> {
        embedding.runtime = Some(runtime.clone());
        // Background tasks only make calls that are safe to retry.
        let control = embedding.client(config.clone().without_exactly_once(), security.clone())?;
        let raw = embedding.client(config, security)?;
        Ok(Self::of(raw, Background::new(control, runtime), embedding))
    }

    fn of(raw: quorate_client::Client, background: Background, embedding: Embedding) -> Self {
        let (background, session_ttl) = (Arc::new(background), SessionOptions::default().ttl);
        Self { raw, background, session_ttl, embedding, node: None, host: None }
    }

    /// Returns a handle whose shards and singletons use this session TTL instead of 10 s. Other
    /// copies of the service take them over this long after this process dies, is cut off, or
    /// blocks its runtime. By default, a cluster accepts 1 s to 1 h.
    #[must_use]
    pub fn with_session_ttl(&self, ttl: Duration) -> Self {
        Self { session_ttl: ttl, ..self.clone() }
    }

    /// Reads a key's value linearizably. Returns `None` if the key does not exist. `get` also
    /// returns its revisions.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or rejects the read.
    pub async fn value(&self, key: &str) -> Result<Option<Bytes>, quorate_client::Error> {
        Ok(self.get(key).await?.value.and_then(|found| match &found.value {
            Record::Entry(entry) => Some(entry.value.clone()),
            _ => None,
        }))
    }

    /// Hands off all shards and singletons of this client and its clones, and waits for completion.
    /// Call it before the process exits; otherwise they move only after the session TTL. Key-value
    /// calls still work afterwards.
    pub async fn close(&self) {
        self.background.close().await;
        self.raw.close().await;
    }

    /// Returns whether to retry a startup step. An embedded node waits for a quorum, as it does
    /// while starting. A remote client fails instead, because its addresses may be wrong.
    pub(crate) fn should_retry_startup(&self, error: &Error, log: &mut LogLimit) -> bool {
        let Error::Call(error) = error else { return false };
        let is_outage = matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::OutcomeUnknown);
        let waits = is_outage && self.node.is_some();
        if waits && log.is_due() {
            tracing::warn!(%error, "waiting for a quorum");
        }
        waits
    }

    /// Returns the caller's event loop.
    pub(crate) fn host(&self) -> Host {
        self.host.clone().unwrap_or_else(|| Host::of(Handle::current()))
    }
}

impl Deref for Client {
    type Target = quorate_client::Client;

    fn deref(&self) -> &Self::Target {
        &self.raw
    }
}

/// Wraps a client that already has threads of its own: those of `runtime`.
#[must_use]
pub fn from_raw(raw: quorate_client::Client, runtime: Handle) -> Client {
    Client::of(raw.clone(), Background::new(raw, runtime), Embedding::default())
}

/// Creates a client without threads of its own, whose connections are those of `embedding`.
///
/// # Errors
/// Fails if the configuration is invalid.
pub fn on_current_runtime(config: ClientConfig, embedding: Embedding) -> Result<Client, Error> {
    Client::embedded(config, Security::default(), Handle::current(), embedding)
}

/// Returns a handle whose host is an event loop other than tokio's.
#[must_use]
pub fn with_probe(client: &Client, probe: Probe) -> Client {
    Client { host: Some(Host(probe)), ..client.clone() }
}
