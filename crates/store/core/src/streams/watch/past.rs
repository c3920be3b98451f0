//! Records as of an earlier revision.
//!
//! The search starts at the current record, or at a deletion, and the history indexes those. So a read visits only the
//! changes of its own keys.

use std::{iter, sync::Arc};

use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange},
    },
    store::{
        record::{Record, Versioned},
        state::State,
    },
};

pub(super) type Found<'a> = (&'a Key, &'a Arc<Versioned<Record>>);

/// Returns the records of a range as of `revision`, in key order. `None` if the history does not
/// have every later change of the range, or the state has not reached it.
#[must_use]
pub(crate) fn records_at<'a>(
    state: &'a State,
    range: &'a KeyRange,
    revision: Revision,
) -> Option<impl Iterator<Item = Found<'a>> + use<'a>> {
    if revision > state.revision
        || revision.next() < state.history.first_of(range.kind())
        || state.history.last_gap(range, revision.next()).is_some()
    {
        return None;
    }
    let mut present = state.range(range).peekable();
    let mut deleted = state.history.deleted_after(range, revision).peekable();
    let step = move || {
        let next_deleted = deleted.peek().map(|(key, _)| *key);
        let kept = present.next_if(|(key, _)| next_deleted.is_none_or(|it| *key < it));
        if kept.is_some() {
            return kept;
        }
        // Only the version that was deleted first can have existed at the revision.
        let (key, record) = deleted.next()?;
        while deleted.next_if(|(again, _)| *again == key).is_some() {}
        present.next_if(|(again, _)| *again == key);
        Some((key, record))
    };
    let rewind = move |(key, record)| Some((key, state.history.rewind(key, record, revision)?));
    Some(iter::from_fn(step).filter_map(rewind))
}

/// Returns one record as of a revision that the history reaches back to.
pub(super) fn record_at(
    state: &State,
    key: &Key,
    revision: Revision,
) -> Option<Arc<Versioned<Record>>> {
    match state.get(key) {
        Some(record) if record.modified <= revision => Some(Arc::clone(record)),
        None if revision == state.revision => None,
        _ => {
            // A replay mostly asks for the records that its present event has changed.
            if let Some(change) = state.history.change(key, revision) {
                return change.current.clone();
            }
            if let Some(change) = state.history.change(key, revision.next()) {
                return change.previous.clone();
            }
            let range = KeyRange::Single(key.clone());
            records_at(state, &range, revision)?.next().map(|(_, record)| Arc::clone(record))
        }
    }
}
