//! Iteration over the changes since a given revision. Pure.

use quorate_core::{Key, Kind, Record, Revision, State, internal::NETWORKS};

/// A changed record with its previous and new value.
pub(super) struct Changed<'a> {
    pub(super) key: &'a Key,
    /// `None` if the record was created.
    pub(super) before: Option<&'a Record>,
    /// `None` if the record was deleted.
    pub(super) after: Option<&'a Record>,
    /// Time of the change on the state's clock, in Unix milliseconds.
    pub(super) time_ms: u64,
}

/// Returns all changes after `seen`, in order. Returns `None` if the history does not cover them,
/// in which case the caller must rescan the state.
pub(super) fn since(state: &State, seen: Revision) -> Option<impl Iterator<Item = Changed<'_>>> {
    let from = seen.next();
    let known = from >= state.history().oldest() && state.revision() >= seen;
    known.then(|| {
        state.history().from(from).flat_map(|event| {
            event.changes.iter().map(|change| Changed {
                key: &change.key,
                before: change.previous.as_deref().map(|it| &it.value),
                after: change.current.as_deref().map(|it| &it.value),
                time_ms: event.time_ms,
            })
        })
    })
}

/// Returns whether a key may hold the options of a set or network.
pub(super) fn is_options(key: &Key) -> bool {
    key.kind == Kind::Set
        || key.kind == Kind::Entry
            && key.bytes.starts_with(NETWORKS.as_bytes())
            && key.bytes.ends_with(b"/options")
}
