//! Opens a session together with its first write, which saves two round trips and an fsync.
//!
//! ```text
//!   status of one coordinator -> a provisional id -> the write, with that id -> the response names the session
//!                                                          \-> it does not: open the session by that id, to learn it
//! ```
//!
//! The status takes one round trip, and only once. It checks the feature level, and gives the cluster id and a revision for the
//! provisional id.
//!
//! Invariant: all attempts of a write use one provisional id, which opens at most one session.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::HeaderMap;
use quorate_core::{SessionId, internal::provisional::provisional_id};
use quorate_platform::{log, random, task::inherit};
use quorate_proto::{internal::InHeader as _, v1};
use rand::RngExt as _;
use tonic::metadata::MetadataMap;

use super::{
    OpenSession, close,
    remote::{OpenedSession, millis},
};
use crate::{
    call::Call,
    client::Client,
    cluster::{
        StatusCall,
        level::{self, Support},
    },
    error::Error,
};

/// A session that is opened by the first call that carries it.
#[derive(Debug)]
pub(crate) struct Opening {
    pub(crate) provisional: SessionId,
    message: v1::SessionOpening,
    opened: OnceLock<SessionId>,
}

impl Opening {
    /// Makes up a provisional id. Returns `None` if the session must be opened by a call of its own. `status` is the call that
    /// finds out, unless an earlier one has.
    ///
    /// # Errors
    /// Fails like [`level::check`].
    pub(crate) async fn prepare(
        status: StatusCall,
        ttl: Duration,
        label: String,
    ) -> Result<Option<Arc<Self>>, Error> {
        let client = status.client.clone();
        // Without a leader, a separate call fails with a certain outcome for the write.
        if level::check(status).await? == Support::Unknown {
            return Ok(None);
        }

        let Some(cluster) = client.watermark().cluster_id() else { return Ok(None) };
        let provisional = provisional_id(client.seen_revision(), random::generator().random());
        let mut message = v1::SessionOpening::default();
        (message.cluster_id, message.provisional) = (cluster.get(), Some(provisional.into()));
        (message.ttl_ms, message.label) = (millis(ttl), label);
        message.protect = true;
        Ok(Some(Arc::new(Self { provisional, message, opened: OnceLock::new() })))
    }

    /// Returns the session, once a response has named it.
    pub(crate) fn opened(&self) -> Option<SessionId> {
        self.opened.get().copied()
    }

    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_millis(self.message.ttl_ms)
    }

    /// Returns the call that opens the session, or finds it. That fails with the reason `SESSION_EXPIRED` if the session has
    /// ended, or can no longer be opened.
    pub(crate) fn open(self: &Arc<Self>, client: &Client) -> Call<OpenSession, OpenedSession> {
        let clock = client.config().clock.clone();
        let operation = OpenSession::new(self.ttl(), self.message.label.clone(), clock);
        operation.call(client).opening(self.clone())
    }

    /// Returns the session's id. Asks for it if no response has named it.
    async fn id(self: &Arc<Self>, client: &Client) -> Result<SessionId, Error> {
        match self.opened() {
            Some(id) => Ok(id),
            None => Ok(self.open(client).await?.value.id),
        }
    }

    pub(crate) fn add_to_request(&self, headers: &mut HeaderMap) {
        let mut metadata = MetadataMap::new();
        self.message.insert_into(&mut metadata);
        headers.extend(metadata.into_headers());
    }

    pub(crate) fn read_response(&self, headers: &HeaderMap) {
        let metadata = MetadataMap::from_headers(headers.clone());
        if let Ok(Some(id)) = v1::SessionId::read_from(&metadata) {
            self.opened.get_or_init(|| id.into());
        }
    }
}

/// A session that may have been opened, and may hold something. Dropping this closes it in the background.
#[derive(Debug)]
pub(crate) struct Unclaimed {
    client: Client,
    /// `None` once somebody else is responsible for the session.
    opening: Option<Arc<Opening>>,
}

impl Unclaimed {
    pub(crate) fn new(client: &Client, opening: &Arc<Opening>) -> Self {
        Self { client: client.clone(), opening: Some(opening.clone()) }
    }

    /// Returns the session's id, and leaves the session to the caller.
    pub(crate) async fn claim(mut self) -> Result<SessionId, Error> {
        let opening = self.opening.clone().expect("only a method that consumes this takes it");
        let id = opening.id(&self.client).await?;
        self.opening = None;
        Ok(id)
    }

    /// Closes the session now, if a response has named it.
    pub(crate) async fn close(mut self) {
        if let Some(opening) = self.opening.take_if(|it| it.opened().is_some()) {
            close_for_good(self.client.clone(), opening).await;
        }
    }
}

impl Drop for Unclaimed {
    fn drop(&mut self) {
        if let Some((opening, runtime)) =
            self.opening.take().zip(self.client.link().embedding.runtime())
        {
            runtime.spawn(inherit(close_for_good(self.client.clone(), opening)));
        }
    }
}

/// Closes a session. If it is not open yet, this opens it first, so that a request that is still on its way cannot.
async fn close_for_good(client: Client, opening: Arc<Opening>) {
    let closed = async { close(&client, opening.id(&client).await?).await };
    if let Err(error) = closed.await {
        log::debug!(%error, "cannot close a session that nobody uses; it will expire");
    }
}
