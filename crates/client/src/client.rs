//! The client handle, which is the entry point for all calls.

use std::sync::Arc;

use quorate_core::Revision;

use crate::{
    access::security::Security,
    allocations::leases::feed::Feeds,
    call::{direct::thread_number, endpoint_pool::EndpointPool, watermark::Watermark},
    config::{ClientConfig, Endpoint},
    error::Error,
    internal::Embedding,
    sessions::{
        exactly_once::Writes,
        session::{Keeper, Link},
    },
};

/// The number of threads that can create calls without sharing a reference count.
const STRIPES: usize = 64;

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
#[derive(Clone)]
pub struct Client(Handles);

#[derive(Clone)]
struct Handles {
    own: Arc<Stripe>,
    /// The references that calls clone, by thread. Only with direct reads, which take less time than a
    /// contended reference count.
    stripes: Option<Arc<[Arc<Stripe>; STRIPES]>>,
}

/// A reference whose count has a cache line of its own.
#[repr(align(128))]
struct Stripe(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    link: Arc<Link>,
    endpoints: Vec<Endpoint>,
    security: Security,
    keeper: Keeper,
    writes: Writes,
    feeds: Feeds,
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
        let (confirmed_level, watch_log) = Default::default();
        let link =
            Arc::new(Link { config, pool, watermark, embedding, confirmed_level, watch_log });
        let (keeper, writes) = (Keeper::new(link.clone()), Writes::default());
        let shared =
            Arc::new(Shared { link, endpoints, security, keeper, writes, feeds: Feeds::default() });
        let stripe = || Arc::new(Stripe(shared.clone()));
        let is_direct = shared.link.embedding.direct.is_some();
        let stripes = is_direct.then(|| Arc::new(std::array::from_fn(|_| stripe())));
        Ok(Self(Handles { own: stripe(), stripes }))
    }

    /// Returns a clone for one call.
    pub(crate) fn for_call(&self) -> Self {
        let Handles { own, stripes } = &self.0;
        let own = stripes.as_ref().map_or(own, |stripes| &stripes[thread_number() % STRIPES]);
        Self(Handles { own: own.clone(), stripes: None })
    }

    fn shared(&self) -> &Shared {
        &self.0.own.0
    }

    /// Returns the configured coordinator addresses.
    #[must_use]
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.shared().endpoints
    }

    /// Returns the client's configuration.
    #[must_use]
    pub fn config(&self) -> &ClientConfig {
        &self.shared().link.config
    }

    /// Returns the client's TLS settings and credentials.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.shared().security
    }

    /// Returns the highest revision seen. No later read or stream returns older state.
    #[must_use]
    pub fn seen_revision(&self) -> Revision {
        self.shared().link.watermark.revision()
    }

    pub(crate) fn channels(&self) -> &EndpointPool {
        &self.shared().link.pool
    }

    pub(crate) fn watermark(&self) -> &Watermark {
        &self.shared().link.watermark
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.shared().link
    }

    pub(crate) fn keeper(&self) -> &Keeper {
        &self.shared().keeper
    }

    pub(crate) fn feeds(&self) -> &Feeds {
        &self.shared().feeds
    }

    pub(crate) fn writes(&self) -> &Writes {
        &self.shared().writes
    }

    /// Closes the session that deduplicates this client's writes, if there is one. A later write
    /// opens a new session. Without this call, the session is closed in the background when the
    /// last clone is dropped; if the runtime stops first, it expires after its TTL.
    pub async fn close(&self) {
        self.shared().writes.close(self).await;
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Client").field(self.shared()).finish()
    }
}
