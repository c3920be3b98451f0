//! The state of a past revision, rebuilt by undoing the history.
//!
//! The result is for reading only. Its records and their indexes are those of the revision. Its
//! clock, hash and internal records, which have no history, are not rewound.

use crate::{
    base::id::Revision,
    store::{history::History, state::State},
    streams::event::Change,
};

/// Returns the state at `revision` with an empty history, or `None` if the history does not cover
/// that revision. The cost is proportional to the number of changes since.
#[must_use]
pub fn rewound(state: &State, revision: Revision) -> Option<State> {
    if revision > state.revision || revision.next() < state.history.oldest() {
        return None;
    }
    let mut past = state.clone();
    for undone in (revision.next().get()..=state.revision.get()).rev() {
        for change in state.history.get(Revision(undone))?.changes.iter().rev() {
            past.write(&Change {
                key: change.key.clone(),
                current: change.previous.clone(),
                previous: change.current.clone(),
                encoded: Default::default(),
            });
        }
    }
    past.revision = revision;
    past.history = History::starting_at(revision.next());
    Some(past)
}
