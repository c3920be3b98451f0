//! Which sessions the leader no longer renews: evicted ones, and those whose account lost access.
//!
//! Both follow from the replicated state, so every leader decides alike. Such a session is reported to its
//! holder as ended, and expires at its deadline, never earlier.

use std::collections::BTreeMap;

use quorate_core::{
    Revision, SessionId, State,
    internal::{authorize_renewal, is_evicted},
};

use quorate_platform::log;

/// Number of cached verdicts on ended sessions that may accumulate, beyond one for each live
/// session.
const STALE_MAX: usize = 1_024;

/// Caches each session's verdict until roles or accounts change, since a check costs time
/// proportional to what the session holds.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    access_changed: Revision,
    is_revoked: BTreeMap<SessionId, bool>,
}

impl Revocations {
    /// Whether a session must not be renewed. False for one that the state does not know.
    pub(super) fn is_refused(&mut self, state: &State, id: SessionId) -> bool {
        if !state.is_alive(id) {
            return false;
        }
        if self.access_changed != state.access_changed()
            || self.is_revoked.len() > 2 * state.sessions().len() + STALE_MAX
        {
            *self = Self { access_changed: state.access_changed(), ..Self::default() };
        }
        let check = || {
            let Err(denied) = authorize_renewal(state, id) else { return false };
            log::warn!(session = %id, why = %denied.message, "a session is no longer renewed");
            true
        };
        is_evicted(state, id) || *self.is_revoked.entry(id).or_insert_with(check)
    }
}
