//! Finds the last write of a client, which shows whether a cluster has data that another lacks.

use crate::{event::Change, id::Revision, key::Kind, record::Record, state::State};

/// Returns a revision after which no client has written: the last such write in the history, or
/// else the revision before the history. Sessions, ownership, reports and alerts do not count.
#[must_use]
pub fn last_write(state: &State) -> Revision {
    let is_write = |change: &Change| match change.key.kind {
        // The end of a session deletes its keys.
        Kind::Entry => {
            let previous = change.previous.as_deref().map(|it| &it.value);
            change.current.is_some() || previous.and_then(Record::session).is_none()
        }
        Kind::Network
        | Kind::Pool
        | Kind::PoolUnits
        | Kind::Role
        | Kind::Account
        | Kind::Setting => true,
        _ => false,
    };
    let (history, oldest) = (state.history(), state.history().oldest().get());
    let mut revisions = (oldest..=state.revision().get()).rev().map(Revision);
    let found =
        revisions.find(|it| history.get(*it).is_some_and(|it| it.changes.iter().any(is_write)));
    found.unwrap_or(Revision(oldest.saturating_sub(1)))
}
