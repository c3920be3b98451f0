//! A client's own sessions: opening them, renewing them, and tracking their validity locally.
//!
//! ```text
//!   open -> Session (shared lease) <- extends, ends - keeper: one stream per client
//!              |                         at the latest: the clock
//!              +-> is_valid, remaining, lost
//! ```
//!
//! Invariant: a holder that acts only while [`Session::is_valid`] is true stops before the cluster
//! reassigns what the session holds.

mod clock;
mod holding;
mod in_flight;
mod keeper;
mod lease;
mod opening;
mod remote;
mod stream;
mod waiting;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_core::SessionId;

pub use self::{
    clock::{BootClock, Clock},
    lease::SessionLoss,
};
pub(crate) use self::{
    holding::Holding,
    keeper::Keeper,
    lease::{Lease, validity},
    opening::{Opening, Unclaimed},
    remote::{OpenSession, close, close_in_background, close_request},
    waiting::Retries,
};
use crate::{
    call::{endpoint_pool::EndpointPool, log_limit::LogLimit, watermark::Watermark},
    client::Client,
    config::ClientConfig,
    error::{Error, ErrorKind},
    internal::Embedding,
    sessions::job::own_job,
};

/// The lower bound of the default safety margin.
const MARGIN_MIN: Duration = Duration::from_millis(50);

/// The parts of a client that background tasks need. Separate, so that the tasks do not keep the
/// client alive.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) config: ClientConfig,
    pub(crate) pool: EndpointPool,
    pub(crate) watermark: Watermark,
    pub(crate) embedding: Embedding,
    /// The feature level that the cluster is known to have reached, or 0: see [`crate::cluster::level`].
    pub(crate) confirmed_level: AtomicU8,
    /// Shared by all watches, which fail together.
    pub(crate) watch_log: Mutex<LogLimit>,
}

/// Options for opening a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionOptions {
    /// The time to live after the last keep-alive. Bounded by the cluster settings
    /// `session_ttl_ms_min` and `session_ttl_ms_max`.
    pub ttl: Duration,
    /// A label that identifies the holder. `None` uses the client's label.
    pub label: Option<String>,
    /// The safety margin: the holder considers the session lost this long before the cluster may
    /// expire it. `None` means 10% of the TTL, and at least 50 ms.
    pub margin: Option<Duration>,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), label: None, margin: None }
    }
}

impl SessionOptions {
    /// Returns the default options with the given TTL.
    #[must_use]
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, ..Self::default() }
    }
}

impl Client {
    /// Opens a session and keeps it alive until it is closed or dropped. The session records the names of this process's
    /// user, host and executable, which `quorate locks` and the web UI show.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_client::SessionOptions;
    ///
    /// let session = client.open_session(SessionOptions::default()).await?;
    /// client.put("online/me", "yes").bound_to(&session).await?;
    /// tokio::select! {
    ///     why = session.lost() => println!("stop everything: {why:?}"),
    ///     _ = tokio::signal::ctrl_c() => {}
    /// }
    /// session.close().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the cluster does not respond in time or rejects the request.
    pub async fn open_session(&self, options: SessionOptions) -> Result<Session, Error> {
        let SessionOptions { ttl, label, margin } = options;
        let clock = self.config().clock.clone();
        let label = label.unwrap_or_else(|| self.config().label.clone());
        let job = self.link().embedding.job.clone().unwrap_or_else(own_job);
        let operation = OpenSession::new(ttl, label, clock).held_by(job);
        let t0 = operation.sent_at();
        let opened = operation.call(self).await.map_err(Error::before_write)?.value;
        Ok(self.keep_session(opened.id, opened.ttl, margin, t0.get()))
    }

    /// Starts renewing a session. It was opened after the session clock showed `sent_at`.
    pub(crate) fn keep_session(
        &self,
        id: SessionId,
        ttl: Duration,
        margin: Option<Duration>,
        sent_at: Duration,
    ) -> Session {
        let margin = margin.unwrap_or_else(|| (ttl / 10).max(MARGIN_MIN));
        let clock = self.config().clock.clone();
        let lease = Arc::new(Lease::new(id, sent_at, Some(validity(ttl, margin)), clock));
        self.keeper().keep(lease.clone(), ttl, sent_at);
        let (client, places) = (self.clone(), AtomicU64::new(0));
        Session(Arc::new(SessionState { client, lease, ttl, places }))
    }
}

/// A session that is renewed automatically. Clones share the session. Dropping the last one closes
/// it in the background, if the runtime lives long enough.
#[derive(Debug, Clone)]
pub struct Session(Arc<SessionState>);

#[derive(Debug)]
struct SessionState {
    client: Client,
    lease: Arc<Lease>,
    ttl: Duration,
    /// A counter that makes the keys of lock and election queue entries unique.
    places: AtomicU64,
}

impl Session {
    /// Returns the session's id.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.0.lease.id()
    }

    /// Returns the TTL that the cluster counts from the last keep-alive.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.0.ttl
    }

    /// Returns whether the holder may still act on the session. Once false, it stays false.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.0.lease.remaining().is_ok()
    }

    /// Returns how long the session stays valid without another keep-alive. Zero if it is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.0.lease.remaining().unwrap_or_default()
    }

    /// Waits until the session is lost. Resolves at the latest when the local lease runs out,
    /// before the cluster expires the session.
    pub async fn lost(&self) -> SessionLoss {
        self.0.lease.lost().await
    }

    /// Waits until at most `left` of the validity remains, or the session is lost. Use it as an
    /// early warning that keep-alives are not being acknowledged.
    pub async fn expires_within(&self, left: Duration) {
        self.0.lease.within(left).await;
    }

    /// Closes the session, which ends everything that is bound to it.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable; the session then expires after its TTL. It is invalid
    /// for its holder in either case.
    pub async fn close(&self) -> Result<(), Error> {
        let SessionState { client, lease, .. } = &*self.0;
        lease.end(SessionLoss::Closed);
        client.keeper().forget(lease.id());
        close(client, lease.id()).await
    }

    /// Stops renewing the session without notifying the cluster, as if the holder had crashed. The
    /// session is immediately invalid for its holder, and expires after its TTL with everything
    /// that is bound to it. Meant for tests; otherwise use [`Session::close`].
    pub fn abandon(&self) {
        let SessionState { client, lease, .. } = &*self.0;
        lease.end(SessionLoss::Closed);
        client.keeper().forget(lease.id());
    }

    /// Ends the session for all its clones, as dropping the last one does.
    pub(crate) fn close_in_background(&self) {
        self.0.close_in_background();
    }

    pub(crate) fn lease(&self) -> &Arc<Lease> {
        &self.0.lease
    }

    pub(crate) fn client(&self) -> &Client {
        &self.0.client
    }

    /// Returns a number that is unique within this session, for the key of a queue entry.
    pub(crate) fn next_place(&self) -> u64 {
        self.0.places.fetch_add(1, Ordering::Relaxed)
    }
}

impl From<&Session> for SessionId {
    fn from(session: &Session) -> Self {
        session.id()
    }
}

impl Drop for SessionState {
    fn drop(&mut self) {
        self.close_in_background();
    }
}

impl SessionState {
    fn close_in_background(&self) {
        let may_live = self.lease.loss().is_none();
        self.client.keeper().forget(self.lease.id());
        self.lease.end(SessionLoss::Closed);
        if may_live {
            close_in_background(self.client.link(), self.lease.id());
        }
    }
}

/// Returns whether a call failed because its session had ended.
pub(crate) fn has_ended(error: &Error) -> bool {
    error.kind() == ErrorKind::Rejected
        && error.reason() == Some(quorate_proto::Reason::SessionExpired)
}
