//! States built from outside the log: keys imported from etcd, and a restored state with a raised
//! revision.

use std::sync::Arc;

use super::KeyValue;
use crate::{
    base::{
        id::{Revision, SessionId},
        key::Key,
    },
    store::{
        apply::{Stamp, apply},
        command::Command,
        record::{Record, Versioned},
        state::{Identity, State},
    },
    streams::event::Change,
};

/// How far a restore raises the revision: beyond any that the lost cluster can have reached since its backup.
const RAISE: u64 = 1_000_000_000;

/// Builds a state at `revision` with these entries and no history. They keep their revisions and
/// versions, but not their leases.
#[must_use]
pub fn imported(
    identity: Identity,
    revision: Revision,
    entries: impl IntoIterator<Item = KeyValue>,
) -> State {
    let mut state = State::new(identity);
    state.revision = revision;
    for KeyValue { key, value, created, modified, version, .. } in entries {
        let record = Versioned { created, modified, version, value: Record::Entry(value.into()) };
        let key = Key::entry(key);
        let previous = state.get(&key).cloned();
        state.replace(Change::new(key, Some(Arc::new(record)), previous));
    }
    state.without_history()
}

/// Raises a restored state's revision far ahead. etcd's clients carry no restore epoch and would
/// otherwise resume in a different history; this way they get a compaction error.
#[must_use]
pub fn with_raised_revision(mut restored: State) -> State {
    restored.revision = Revision(restored.revision.get() + RAISE);
    let mut state = restored.without_history();
    // A watch can start only at a revision in the history, and clients start at the revision they
    // have read, so create some events.
    let (at, ttl_ms) = (Stamp::at(state.time_ms), state.settings().session_ttl_ms_min);
    apply(&mut state, at, &Command::OpenSession { ttl_ms, label: "restore".into() });
    let id = SessionId { restore: state.identity.restore_epoch, revision: state.revision };
    apply(&mut state, at, &Command::CloseSession { id });
    state
}

/// Returns a revision that this cluster will not reach, if its revision was raised. Its clients use revisions as fencing
/// tokens, so a cluster that takes over from it must continue there.
#[must_use]
pub fn beyond_raised_revision(state: &State) -> Option<Revision> {
    let raises = state.revision.get() / RAISE;
    (raises > 0).then(|| Revision((raises + 2) * RAISE))
}
