//! The calls of `EvictionService`.

use std::time::Duration;

use quorate_core::{Name, SessionId};
use quorate_proto::{ConvertError, convert::write::required_session, v1};

use crate::{
    call::{Audited, Call, Carried, Operation, rpc},
    client::Client,
};

impl Client {
    /// Evicts a session. Fails with the reason `SESSION_EXPIRED` if it has already ended.
    pub fn evict_session(&self, id: SessionId) -> Call<EvictSession> {
        Call::new(self, EvictSession { id })
    }

    /// Evicts the session of a worker. The worker may register again, unless its account loses access.
    pub fn evict_worker(&self, name: &Name) -> Call<EvictWorker> {
        Call::new(self, EvictWorker { name: name.clone() })
    }
}

/// A session that is no longer renewed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EvictedSession {
    /// The session's id.
    pub id: SessionId,
    /// The session expires about this long after its last renewal, or after a leader change.
    pub ttl: Duration,
}

/// Evicts a session.
#[derive(Debug, Clone)]
pub struct EvictSession {
    id: SessionId,
}

impl Audited for EvictSession {}

impl Operation for EvictSession {
    type Output = EvictedSession;
    rpc!(
        Control,
        eviction_service_client::EvictionServiceClient.session(EvictSessionRequest)
            -> EvictResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        v1::EvictSessionRequest { session: Some(self.id.into()), context: carried.context }
    }

    fn read(&self, answer: Self::Answer) -> Result<EvictedSession, ConvertError> {
        evicted(&answer)
    }
}

/// Evicts the session of a worker.
#[derive(Debug, Clone)]
pub struct EvictWorker {
    name: Name,
}

impl Audited for EvictWorker {}

impl Operation for EvictWorker {
    type Output = EvictedSession;
    rpc!(
        Control,
        eviction_service_client::EvictionServiceClient.worker(EvictWorkerRequest) -> EvictResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        v1::EvictWorkerRequest { name: self.name.to_string(), context: carried.context }
    }

    fn read(&self, answer: Self::Answer) -> Result<EvictedSession, ConvertError> {
        evicted(&answer)
    }
}

fn evicted(answer: &v1::EvictResponse) -> Result<EvictedSession, ConvertError> {
    let id = required_session(answer.session, "session")?;
    Ok(EvictedSession { id, ttl: Duration::from_millis(answer.ttl_ms) })
}
