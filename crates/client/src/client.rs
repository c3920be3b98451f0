//! The client handle, which is the entry point for all calls.

use std::sync::Arc;

use quorate_core::Revision;

use crate::{
    config::{ClientConfig, Endpoint},
    endpoint_pool::EndpointPool,
    error::Error,
    exactly_once::Writes,
    internal::Embedding,
    security::Security,
    session::{Keeper, Link},
    watermark::Watermark,
};

/// A client of one cluster. Cheap to clone; clones share connections and the highest revision seen.
///
/// ```no_run
/// use quorate_client::{Client, ClientConfig};
///
/// # async fn example() -> Result<(), quorate_client::Error> {
/// let client = Client::new(ClientConfig::new(["127.0.0.1:7101", "127.0.0.1:7102"]))?;
/// let written = client.put("greeting", "hello").await?;
/// let read = client.get("greeting").await?;
/// assert!(read.revision() >= written.revision());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Client(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    link: Arc<Link>,
    endpoints: Vec<Endpoint>,
    security: Security,
    keeper: Keeper,
    writes: Writes,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.writes.leave(&self.link);
    }
}

impl Client {
    /// Creates a client that connects on first use. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the configuration is invalid.
    pub fn new(config: ClientConfig) -> Result<Self, Error> {
        Self::secured(config, Security::default())
    }

    /// Creates a client that uses the given TLS settings and credentials, and connects on first
    /// use. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the configuration is invalid.
    pub fn secured(config: ClientConfig, security: Security) -> Result<Self, Error> {
        Self::embedded(config, security, Embedding::default(), Watermark::default())
    }

    pub(crate) fn embedded(
        config: ClientConfig,
        security: Security,
        embedding: Embedding,
        watermark: Watermark,
    ) -> Result<Self, Error> {
        let pool = EndpointPool::new(&config, &security, &embedding)?;
        let endpoints = pool.endpoints().cloned().collect();
        let link = Arc::new(Link { config, pool, watermark, embedding });
        let (keeper, writes) = (Keeper::new(link.clone()), Writes::default());
        Ok(Self(Arc::new(Shared { link, endpoints, security, keeper, writes })))
    }

    /// Returns the configured coordinator addresses.
    #[must_use]
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.0.endpoints
    }

    /// Returns the client's configuration.
    #[must_use]
    pub fn config(&self) -> &ClientConfig {
        &self.0.link.config
    }

    /// Returns the client's TLS settings and credentials.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.0.security
    }

    /// Returns the highest revision seen. No later read or stream returns older state.
    #[must_use]
    pub fn seen_revision(&self) -> Revision {
        self.0.link.watermark.revision()
    }

    pub(crate) fn pool(&self) -> &EndpointPool {
        &self.0.link.pool
    }

    pub(crate) fn watermark(&self) -> &Watermark {
        &self.0.link.watermark
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.0.link
    }

    pub(crate) fn keeper(&self) -> &Keeper {
        &self.0.keeper
    }

    pub(crate) fn writes(&self) -> &Writes {
        &self.0.writes
    }

    /// Closes the session that deduplicates this client's writes, if there is one. A later write
    /// opens a new session. Without this call, the session is closed in the background when the
    /// last clone is dropped; if the runtime stops first, it expires after its TTL.
    pub async fn close(&self) {
        self.0.writes.close(self).await;
    }
}
