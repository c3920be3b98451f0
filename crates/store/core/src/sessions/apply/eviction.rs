//! Evictions: an administrator ends a session that its holder keeps alive.
//!
//! An eviction frees only cached replies, because the holder may act until its lease runs out. It marks the session,
//! leaders stop renewing it, and it expires like any other. The mark is replicated, so it survives a leader
//! change.
//!
//! Invariant: nothing else changes a session's record, so the mark is a second version of it.

use serde::{Deserialize, Serialize};

use super::exactly_once::expired;
use crate::{
    base::{id::SessionId, key::Key, name::Name},
    registry::apply::{policy::Patience, worker},
    store::{
        apply::draft::Draft,
        record::{Record, Worker},
        rejection::{Reason, Rejection},
        reply::Reply,
        state::State,
    },
};

/// The payload of [`Command::Evict`](crate::Command::Evict).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Eviction {
    /// Evicts the session with this id.
    Session(SessionId),
    /// Evicts the session that this worker has when the command is applied.
    Worker(Name),
    /// Evicts a protected session that another client of its account has asked to close.
    Closed(SessionId),
}

/// Returns whether a live session has been evicted. A switch from a rival cluster evicts all that were opened before it.
#[must_use]
pub fn is_evicted(state: &State, id: SessionId) -> bool {
    let Some(session) = state.get(&Key::session(id)) else { return false };
    session.version > 1 || id.restore < state.identity().restore_epoch
}

/// Marks the session, and drains its workers so that they get no new partitions. Idempotent.
pub(crate) fn evict(draft: &mut Draft<'_>, eviction: &Eviction) -> Result<Reply, Rejection> {
    let id = match eviction {
        Eviction::Session(id) | Eviction::Closed(id) => *id,
        Eviction::Worker(name) => session_of(draft, name)?,
    };
    let session = draft.state().session(id).ok_or_else(|| expired(id))?;

    if !is_evicted(draft.state(), id) {
        // Writing the record again raises its version, which is the mark.
        draft.put(&Key::session(id), Record::Session(session.clone()));
        for name in draft.bound_to(id).iter().filter_map(Key::id::<Worker>) {
            worker::begin_drain(draft, &name, Patience::None);
            worker::skip_gate(draft, &name);
        }
    }
    Ok(Reply::Evict { id, ttl_ms: session.ttl_ms })
}

fn session_of(draft: &Draft<'_>, name: &Name) -> Result<SessionId, Rejection> {
    let worker = worker::worker(draft, name).ok_or_else(|| worker::unknown(name))?;
    worker.session.ok_or_else(|| {
        Rejection::new(Reason::PreconditionFailed, format!("worker {name} is already down"))
    })
}
