//! Finds the first keys of a large range, and its exact count, without reading the rest.
//!
//! The state's map counts a range, and walks it by key or by creation. A read may see something else than the state: the earlier
//! writes of its transaction, or a past revision. It then corrects the map's response by the changes in between.
//!
//! Invariant: the result equals that of a walk over the whole range.

use std::{collections::BTreeSet, sync::Arc};

use super::{KeyValue, Selection, SortField, key_value, range::Found};
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange},
    },
    store::{
        apply::draft::Draft,
        key_map::Age,
        record::{Record, Versioned},
        state::State,
    },
    streams::watch::Topic,
};

/// A range as a read sees it, in terms of the state's records.
pub(super) struct Page<'a> {
    state: &'a State,
    keys: &'a KeyRange,
    /// The number of keys that the read sees.
    pub(super) count: u64,
    /// The records that the read sees, and that do not derive from one of the state.
    added: Vec<Found<'a>>,
    difference: Difference<'a>,
}

/// How the state's records differ from what a read sees.
enum Difference<'a> {
    /// The read's transaction has written or deleted these.
    Replaced(BTreeSet<&'a Key>),
    /// The read sees each as it was at this revision.
    Past(Revision),
}

impl<'a> Page<'a> {
    /// Returns `None` if a walk over the range is no more work. The history must cover the revision that is read.
    pub(super) fn of(
        draft: &'a Draft<'_>,
        keys: &'a KeyRange,
        selection: &Selection,
    ) -> Option<Self> {
        let is_ordered = selection.is_in_key_order() || selection.sort == SortField::Created;
        let is_partial = selection.count_only || (selection.limit > 0 && is_ordered);
        if !is_partial || matches!(keys, KeyRange::Single(_)) {
            return None;
        }
        match selection.revision {
            Some(revision) => Self::past(draft.state(), keys, revision),
            None => Some(Self::present(draft, keys)),
        }
    }

    fn present(draft: &'a Draft<'_>, keys: &'a KeyRange) -> Self {
        let state = draft.state();
        let mut count = state.count_in(keys) as u64;
        let mut added = Vec::new();
        let mut replaced = BTreeSet::new();
        for change in draft.changes_in(keys) {
            if let Some(record) = &change.current {
                count += 1;
                added.push((&change.key, record));
            }
            if change.previous.is_some() {
                count -= 1;
                replaced.insert(&change.key);
            }
        }
        Self { state, keys, count, added, difference: Difference::Replaced(replaced) }
    }

    fn past(state: &'a State, keys: &'a KeyRange, revision: Revision) -> Option<Self> {
        let present = state.count_in(keys) as u64;
        if state.revision().get() - revision.get() > present {
            return None;
        }

        let topic = Topic::of_range(keys.clone());
        let mut created = 0;
        let mut deleted = 0;
        let mut added = Vec::new();
        for event in state.history.from(revision.next()) {
            for change in topic.changes(state, event).filter(|change| keys.contains(&change.key)) {
                match (&change.previous, &change.current) {
                    (None, Some(_)) => created += 1,
                    (Some(last), None) => {
                        deleted += 1;
                        let then = state.history.rewind(&change.key, last, revision);
                        added.extend(then.map(|record| (&change.key, record)));
                    }
                    _ => {}
                }
            }
        }
        let count = present + deleted - created;
        Some(Self { state, keys, count, added, difference: Difference::Past(revision) })
    }

    /// Returns selected records in key order, which include the first `wanted` in the selection's order.
    pub(super) fn candidates(&self, selection: &Selection, wanted: usize) -> Vec<Found<'a>> {
        if selection.count_only {
            return Vec::new();
        }

        let stored: Box<dyn Iterator<Item = Found<'a>>> = if selection.is_in_key_order() {
            Box::new(self.state.range(self.keys))
        } else {
            let age = if selection.descends { Age::NewestFirst } else { Age::OldestFirst };
            // Negative bounds select nothing, or everything. `selects` decides.
            let [min, max] = selection.created.map(|bound| u64::try_from(bound).unwrap_or(0));
            let max = if max == 0 { u64::MAX } else { max };
            Box::new(self.state.records.by_creation(self.keys, min..=max, age))
        };

        let is_selected = |found: &Found<'_>| selection.selects(found.1);
        let seen = stored.filter_map(|found| self.seen(found));
        let mut found: Vec<_> = seen.filter(is_selected).take(wanted).collect();
        found.extend(self.added.iter().copied().filter(is_selected));
        found.sort_by_key(|(key, _)| *key);
        found
    }

    /// Returns what the read sees of one of the state's records.
    fn seen(&self, (key, record): Found<'a>) -> Option<Found<'a>> {
        match &self.difference {
            Difference::Replaced(keys) => (!keys.contains(key)).then_some((key, record)),
            Difference::Past(revision) => {
                Some((key, self.state.history.rewind(key, record, *revision)?))
            }
        }
    }
}

/// Returns the entries of a range that were created at or before `revision`, newest first.
pub fn newest_until<'a>(
    state: &'a State,
    keys: &KeyRange,
    revision: Revision,
) -> impl Iterator<Item = (&'a Key, &'a Arc<Versioned<Record>>)> + use<'a> {
    state.records.by_creation(keys, 0..=revision.get(), Age::NewestFirst)
}

/// Returns the newest entry of a range that was created before `revision`. In the queue of a lock, that is a contender's predecessor.
#[must_use]
pub fn newest_before(state: &State, keys: &KeyRange, revision: Revision) -> Option<KeyValue> {
    let (key, record) =
        newest_until(state, keys, Revision(revision.get().checked_sub(1)?)).next()?;
    Some(key_value(state, key, record))
}
