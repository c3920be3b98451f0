//! Opening, closing and expiring sessions, and releasing the records bound to them.
//!
//! Invariants: everything that a session holds is released at the revision at which the session
//! ends; a session is expired only by the leader of the term in which the expiry was logged.

use std::collections::BTreeMap;

use super::exactly_once::expired;
use crate::{
    allocations::apply::allocation,
    base::{
        id::{SessionId, Term},
        key::{ConnectionId, Key, Kind, PartitionId},
    },
    connections::apply::connection,
    keys::{
        apply::validate,
        etcd::{LEASE_KEYS_MAX, is_lease},
    },
    registry::apply::{crash, ownership, policy::Ending, standbys, worker},
    store::{
        apply::{Stamp, draft::Draft},
        command::Origin,
        record::{Record, Session, Versioned},
        rejection::{Reason, Rejection},
        reply::Reply,
        size,
        state::State,
    },
    streams::event::Change,
};

/// Opens a session that belongs to the caller's account.
pub(crate) fn open(
    draft: &mut Draft<'_>,
    ttl_ms: u64,
    label: &str,
    origin: &Origin,
) -> Result<Reply, Rejection> {
    let settings = draft.settings();
    let bounds = settings.session_ttl_ms_min..=settings.session_ttl_ms_max;
    if !bounds.contains(&ttl_ms) {
        let min = bounds.start();
        let max = bounds.end();
        return Err(Rejection::invalid("ttl_ms", format!("from {min} to {max}, not {ttl_ms}")));
    }
    validate::label("label", label)?;

    let id = insert(draft, owned(ttl_ms, label, origin))?;
    Ok(Reply::OpenSession { id, ttl_ms })
}

/// Builds a session record that is attributed to the caller's account, if any.
pub(crate) fn owned(ttl_ms: u64, label: &str, origin: &Origin) -> Session {
    let session = Session { ttl_ms, label: label.into() };
    match origin.attribution() {
        Some(who) => session.by(&who),
        None => session,
    }
}

pub(crate) fn insert(draft: &mut Draft<'_>, session: Session) -> Result<SessionId, Rejection> {
    let count = draft.sessions() as u64 + 1;
    let max = draft.settings().sessions_max;
    if count > max {
        return Err(Rejection::limit("sessions", "sessions_max", count, max));
    }

    let id = draft.session_id();
    debug_assert!(!draft.state().is_alive(id), "a session id is never reused");
    draft.state().within_session_share(id, &session)?;
    draft.put(&Key::session(id), Record::Session(session));
    Ok(id)
}

/// Ends a session whose holder is known to have died.
pub(crate) fn crashed(draft: &mut Draft<'_>, id: SessionId) -> Result<Reply, Rejection> {
    require(draft, id)?;
    end(draft, id, Ending::Crashed);
    Ok(Reply::Changed { changed: 1 })
}

/// Ends a session whose holder's file lock is free. A file can name any session, so the session must have named the lock too.
pub(crate) fn died(draft: &mut Draft<'_>, id: SessionId, lock: &str) -> Result<Reply, Rejection> {
    require(draft, id)?;
    if lock.is_empty() || draft.policy(&id).run_lock != lock {
        let message = format!("session {id} has not declared this file lock");
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    crashed(draft, id)
}

pub(crate) fn close(draft: &mut Draft<'_>, id: SessionId) -> Result<Reply, Rejection> {
    require(draft, id)?;
    end(draft, id, Ending::Stopped);
    Ok(Reply::Done)
}

pub(crate) fn expire(
    draft: &mut Draft<'_>,
    at: Stamp,
    id: SessionId,
    term: Term,
) -> Result<Reply, Rejection> {
    if term != at.term {
        let message = format!("the expiry was proposed in term {term} and logged in {}", at.term);
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }

    require(draft, id)?;
    end(draft, id, Ending::Expired);
    Ok(Reply::Done)
}

/// Checks that the session is alive.
pub(crate) fn require(draft: &Draft<'_>, id: SessionId) -> Result<(), Rejection> {
    if draft.get(&Key::session(id)).is_some() { Ok(()) } else { Err(expired(id)) }
}

/// Returns a draft in which every session and every grant has ended.
pub(crate) fn end_all(state: &State) -> Draft<'_> {
    let mut draft = Draft::new(state);
    for (id, _) in state.sessions() {
        end(&mut draft, id, Ending::Stopped);
    }
    // The grants that partitions would keep for their next owners.
    for (key, _) in state.records_of(Kind::Allocation) {
        if let Some(id) = key.as_allocation() {
            allocation::requeue(&mut draft, &id);
        }
    }
    connection::update_statuses(&mut draft);
    standbys::settle(&mut draft);
    draft
}

/// Ends a session and everything that it holds.
fn end(draft: &mut Draft<'_>, id: SessionId, ending: Ending) {
    crash::session_ended(draft, id, ending);

    for key in draft.bound_to(id) {
        match key.kind {
            Kind::Entry => draft.delete(&key),
            Kind::Worker => worker::lost(draft, &key),
            Kind::Partition => ownership::relinquish(draft, &key, ending),
            Kind::Allocation => allocation::session_ended(draft, &key),
            _ => {}
        }
        debug_assert!(
            draft.get(&key).is_none_or(|record| record.value.session() != Some(id)),
            "a session that ends holds nothing, but {key} is still bound to {id}"
        );
    }

    draft.delete(&Key::session(id));
}

/// Bounds what a session holds, because all of it is released in one revision. Records bound to a
/// missing session were rejected earlier. Only growth is checked, so lowering a limit does not
/// affect existing records.
pub(crate) fn within_limits(state: &State, changes: &[Change]) -> Result<(), Rejection> {
    let added = added(state, changes);
    let settings = state.settings();
    for (id, (records, bytes)) in added {
        let held = state.bound_to(id).map_or(0, imbl::OrdSet::len) as u64;
        let (name, max) = if state.session(id).is_some_and(is_lease) {
            ("keys of a lease", LEASE_KEYS_MAX)
        } else {
            ("session_records_max", settings.session_records_max)
        };

        let limits = [
            (records, held, name, max),
            (
                bytes,
                state.bytes_bound_to(id),
                "session_record_bytes_max",
                settings.session_record_bytes_max,
            ),
        ];
        for (added, held, limit, max) in limits {
            let count = held.saturating_add_signed(added);
            if added > 0 && count > max {
                return Err(Rejection::limit("session", limit, count, max));
            }
        }
    }
    Ok(())
}

/// Returns, per session, the records that the changes add and the accounted bytes of ending them.
fn added(state: &State, changes: &[Change]) -> BTreeMap<SessionId, (i64, i64)> {
    let mut added: BTreeMap<SessionId, (i64, i64)> = BTreeMap::new();
    // Connections are added and removed both for changed partitions and for unchanged ones.
    let mut connections = connections_added(changes);
    let mut note = |id: SessionId, records: i64, bytes: i64| {
        let (all_records, all_bytes) = added.entry(id).or_default();
        *all_records += records;
        *all_bytes += bytes;
    };

    for Change { key, previous, current, .. } in changes {
        let connection_bytes = match key.as_partition() {
            Some(id) => connections.remove(&id).unwrap_or(0),
            None => 0,
        };
        let bytes_of = |record: &Versioned<Record>| {
            i64::try_from(state.bytes_of_ending(key, &record.value)).unwrap_or(i64::MAX)
        };

        if let Some(previous) = previous
            && let Some(session) = previous.value.session()
        {
            note(session, -1, -bytes_of(previous));
        }
        if let Some(current) = current
            && let Some(session) = current.value.session()
        {
            note(session, 1, bytes_of(current) + connection_bytes);
        }
    }

    for (id, connection_bytes) in connections {
        if let Some(partition) = state.partition(&id)
            && let Some(owner) = &partition.owner
        {
            note(owner.session, 0, connection_bytes);
        }
    }
    added
}

/// Returns, per partition, how added and removed connections change the accounted bytes of ending
/// its ownership.
fn connections_added(changes: &[Change]) -> BTreeMap<PartitionId, i64> {
    let mut added: BTreeMap<PartitionId, i64> = BTreeMap::new();
    for Change { key, previous, current, .. } in changes {
        if key.kind != Kind::Connection {
            continue;
        }

        let sign = i64::from(current.is_some()) - i64::from(previous.is_some());
        for end in key.as_connection().iter().flat_map(ConnectionId::ends) {
            let bytes = size::release_size_of_connection(&end.network);
            *added.entry(end).or_default() += sign * i64::try_from(bytes).unwrap_or(i64::MAX);
        }
    }
    added
}
