//! Leases are sessions, and every session has a lease id.
//!
//! An id is the lower 48 bits of the opening revision plus an offset derived from the cluster's identity, so ids from
//! before a restore are unknown after it. An id that a client chose is stored in the session's
//! label, and must be outside the range of derived ids.

use super::Fault;
use crate::{
    base::id::{Revision, SessionId},
    store::{hash, record::Session, state::State},
};

/// The suffix that marks a session's label as a lease. Labels chosen by callers contain no control
/// characters.
pub(crate) const LEASE_MARK: char = '\u{1d}';
/// Maximum number of keys attached to a lease. The session's byte limit also applies.
pub(crate) const LEASE_KEYS_MAX: u64 = 100_000;
const LABEL: &str = "etcd lease";
/// The size of the range of derived ids, which starts at the offset.
const DERIVED: u64 = 1 << 48;

pub(crate) fn is_lease(session: &Session) -> bool {
    session.label.ends_with(LEASE_MARK)
}

/// Returns a lease's id, if its client chose it.
pub(crate) fn chosen_id(session: &Session) -> Option<i64> {
    let (_, id) = session.label.strip_suffix(LEASE_MARK)?.rsplit_once(' ')?;
    u64::from_str_radix(id, 16).ok().map(u64::cast_signed)
}

/// The label of a new lease, without the mark.
pub(crate) fn grant_label(state: &State, id: i64) -> Result<String, Fault> {
    match id {
        0 => Ok(LABEL.to_owned()),
        _ if revision_of(state, id).is_some() || state.leases.contains_key(&id) => {
            Err(Fault::LeaseExists)
        }
        _ => Ok(format!("{LABEL} {id:016x}")),
    }
}

/// Returns the lease id of a session that is alive, or that ended within the retained history.
#[must_use]
pub fn lease_id(state: &State, session: SessionId) -> i64 {
    let alive = || state.session(session).and_then(chosen_id);
    let chosen = if state.leases.is_empty() { None } else { alive() };
    let derived = || offset(state).wrapping_add(session.revision.get() % DERIVED).cast_signed();
    chosen.or_else(|| state.history.ended_lease(session)).unwrap_or_else(derived)
}

/// Returns the session with this lease id, or `None` if it does not exist or has ended.
#[must_use]
pub fn session_of_lease(state: &State, id: i64) -> Option<SessionId> {
    let Some(revision) = revision_of(state, id) else { return state.leases.get(&id).copied() };
    let session = SessionId { restore: state.identity().restore_epoch, revision };
    chosen_id(state.session(session)?).is_none().then_some(session)
}

/// The sessions that were granted as leases.
pub fn leases(state: &State) -> impl Iterator<Item = SessionId> {
    state.sessions_after(None).filter(|(_, session)| is_lease(session)).map(|(id, _)| id)
}

/// Returns the offset of derived ids: at least 2^61 and below 2^62, so that they are positive.
fn offset(state: &State) -> u64 {
    let identity = [state.identity.cluster_id.get(), state.identity.restore_epoch.get()];
    hash::fold(hash::domain("lease"), identity) >> 3 | 1 << 61
}

/// Returns the latest revision that gives this id. `None`: it is not a derived id.
fn revision_of(state: &State, id: i64) -> Option<Revision> {
    let lower = id.cast_unsigned().checked_sub(offset(state)).filter(|it| *it < DERIVED)?;
    let wraps = state.revision().get().saturating_sub(lower) / DERIVED;
    Some(Revision(wraps * DERIVED + lower))
}
