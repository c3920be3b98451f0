//! The calls of `EvictionService`.

use std::time::Duration;

use quorate_core::{Name, SessionId};
use quorate_proto::{ConvertError, convert::write::required_session, rpc::eviction, v1};

use crate::{call::Call, client::Client};

impl Client {
    /// Evicts a session. Fails with the reason `SESSION_EXPIRED` if it has already ended.
    pub fn evict_session(&self, id: SessionId) -> Call<eviction::Session, EvictedSession> {
        let request = v1::EvictSessionRequest { session: Some(id.into()), context: None };
        Call::control(self, eviction::Session(request)).decode(evicted)
    }

    /// Evicts the session of a worker. The worker may register again, unless its account loses access.
    pub fn evict_worker(&self, name: &Name) -> Call<eviction::Worker, EvictedSession> {
        let request = v1::EvictWorkerRequest { name: name.to_string(), context: None };
        Call::control(self, eviction::Worker(request)).decode(evicted)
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

fn evicted(response: v1::EvictResponse) -> Result<EvictedSession, ConvertError> {
    let id = required_session(response.session, "session")?;
    Ok(EvictedSession { id, ttl: Duration::from_millis(response.ttl_ms) })
}
