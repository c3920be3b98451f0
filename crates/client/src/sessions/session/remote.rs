//! The calls that open and close sessions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::{Job, SessionId};
use quorate_platform::{log, task::inherit};
use quorate_proto::{
    convert::write::required_session,
    rpc::session,
    v1::{self, session_service_client::SessionServiceClient},
};
use tokio::time::timeout;

use super::{Clock, Link, has_ended};
use crate::{
    call::{Call, Carried, Operation, endpoint_pool::TriedEndpoints},
    client::Client,
    error::Error,
};

/// Opens a session. A duplicate opened by a retry after a lost response is never renewed, so it
/// expires.
#[derive(Debug, Clone)]
pub(crate) struct OpenSession {
    ttl: Duration,
    label: String,
    job: Option<Job>,
    clock: Arc<dyn Clock>,
    sent_at: SentAt,
}

/// The time on the session clock at which a request was last sent. Clones share the value.
#[derive(Debug, Clone, Default)]
pub(crate) struct SentAt(Arc<AtomicU64>);

impl SentAt {
    pub(crate) fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Acquire))
    }

    fn set(&self, at: Duration) {
        // A `u64` holds 584 years of nanoseconds.
        self.0.store(u64::try_from(at.as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
    }
}

/// The id and TTL of a newly opened session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenedSession {
    pub(crate) id: SessionId,
    pub(crate) ttl: Duration,
}

impl OpenSession {
    pub(crate) fn new(ttl: Duration, label: String, clock: Arc<dyn Clock>) -> Self {
        Self { ttl, label, job: None, clock, sent_at: SentAt::default() }
    }

    /// Names the program that holds the session, unless nothing is known of it.
    pub(crate) fn held_by(self, job: Job) -> Self {
        Self { job: (job != Job::default()).then_some(job), ..self }
    }

    /// Returns a handle that, after the call, holds the start time of the successful attempt.
    pub(crate) fn sent_at(&self) -> SentAt {
        self.sent_at.clone()
    }

    pub(crate) fn call(self, client: &Client) -> Call<Self, OpenedSession> {
        Call::repeatable(client, self).decode(|response| {
            let id = required_session(response.session, "session")?;
            Ok(OpenedSession { id, ttl: Duration::from_millis(response.ttl_ms) })
        })
    }
}

impl Operation for OpenSession {
    type Rpc = session::Open;

    fn message(&self, carried: Carried) -> v1::OpenSessionRequest {
        self.sent_at.set(self.clock.now());
        v1::OpenSessionRequest {
            ttl_ms: millis(self.ttl),
            label: self.label.clone(),
            protect: true,
            job: self.job.clone().map(Into::into),
            context: carried.context,
        }
    }
}

pub(super) fn millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the request that closes a session whose holder has stopped.
pub(crate) fn close_request(id: SessionId) -> v1::CloseSessionRequest {
    v1::CloseSessionRequest { session: Some(id.into()), holder_stopped: true, context: None }
}

/// Closes a session. Succeeds if it has already ended.
pub(crate) async fn close(client: &Client, id: SessionId) -> Result<(), Error> {
    match Call::repeatable(client, session::Close(close_request(id))).await {
        Ok(_) => Ok(()),
        Err(error) if has_ended(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Makes one best-effort attempt to close a session, if a runtime is available. Otherwise the
/// session expires.
pub(crate) fn close_in_background(link: &Arc<Link>, id: SessionId) {
    let Some(runtime) = link.embedding.runtime() else { return };
    let link = link.clone();
    runtime.spawn(inherit(async move {
        let connection = link.pool.connection(link.pool.pick_again(&mut TriedEndpoints::default()));
        let mut service = SessionServiceClient::new(connection.channel.clone());
        let request =
            v1::CloseSessionRequest { context: link.config.audit(None), ..close_request(id) };
        let closed = timeout(link.config.attempt_timeout, service.close(request)).await;
        if !matches!(closed, Ok(Ok(_))) {
            log::debug!(session = %id, "cannot close the session; it will expire");
        }
    }));
}
