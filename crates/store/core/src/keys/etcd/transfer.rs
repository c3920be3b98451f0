//! The state of keys that are imported from etcd.

use std::sync::Arc;

use super::KeyValue;
use crate::{
    base::{id::Revision, key::Key},
    store::{
        record::{Record, Versioned},
        state::{Identity, State},
    },
    streams::event::Change,
};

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
