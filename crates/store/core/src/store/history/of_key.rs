//! The changes of one key, newest first.
//!
//! Each version names the revision of the one before it, and the history indexes deletions. So the search visits only the
//! key's own changes, however busy other keys are.

use std::iter;

use super::gaps::oldest_in;
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange},
        name::Name,
    },
    store::state::State,
    streams::event::{Change, Event},
};

/// Returns the retained changes of a key before a revision, newest first, each with its event.
pub fn changes_of<'a>(
    state: &'a State,
    key: &'a Key,
    before: Revision,
) -> impl Iterator<Item = (&'a Event, &'a Change)> {
    let history = &state.history;
    let oldest = oldest_in(state, [KeyRange::Single(key.clone())]);
    let change_at = move |revision: Revision| {
        let retained = history.retained(revision).filter(|_| revision >= oldest)?;
        Some((&*retained.event, &retained.event.changes[retained.position(key)?]))
    };

    let before = before.min(state.revision.next());
    let newest = if before > oldest { last_change(state, key, before) } else { None };
    iter::successors(newest.and_then(change_at), move |(event, change)| {
        let earlier = match &change.previous {
            Some(previous) => previous.modified,
            None => history.last_deletion(key, event.revision)?,
        };
        change_at(earlier).filter(|_| earlier < event.revision)
    })
}

/// Returns the revision at which a worker went down, or `None` if it is not down. If the history no longer has that revision,
/// the result may be a later one, which it does not have either.
#[must_use]
pub fn went_down_at(state: &State, worker: &Name) -> Option<Revision> {
    let key = Key::worker(worker);
    let record = state.get(&key).filter(|record| record.value.session().is_none())?;

    // The record of a worker that is down can change again.
    let mut revision = record.modified;
    for (_, change) in changes_of(state, &key, revision.next()) {
        match &change.previous {
            Some(previous) if previous.value.session().is_none() => revision = previous.modified,
            _ => break,
        }
    }
    Some(revision)
}

/// Returns the last revision before `before` that changed a key. The history must have all later changes.
fn last_change(state: &State, key: &Key, before: Revision) -> Option<Revision> {
    let history = &state.history;
    let at = Revision(before.0.checked_sub(1)?);
    let range = KeyRange::Single(key.clone());

    // Only the record that was deleted first, or else the present one, can have existed then.
    let deleted = history.deleted_after(&range, at).next().map(|(_, record)| record);
    let version = deleted.or(state.get(key)).and_then(|record| history.rewind(key, record, at));
    version.map(|record| record.modified).or_else(|| history.last_deletion(key, before))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, Operation, Record, Transaction,
        fixtures::{accept, empty_state, put},
        store::work::visited,
    };

    fn delete(key: &Key) -> Command {
        let range = KeyRange::Single(key.clone());
        let success = vec![Operation::Delete { range, return_previous: false }];
        Command::Transaction(Transaction { success, ..Transaction::default() })
    }

    #[test]
    fn the_changes_of_a_key_are_those_that_a_scan_finds_also_across_deletions_and_a_cut() {
        let mut state = empty_state();
        let limit = Key::setting(&"history_bytes_max".parse().unwrap());
        accept(&mut state, &put(limit, Record::Setting("1000000".into())));
        let key = Key::entry("k");
        for step in 0..9_000 {
            let command = match step % 700 {
                0 | 100 | 101 | 400 => put(key.clone(), Record::Entry("v".into())),
                300 | 500 => delete(&key),
                _ => put(Key::entry("k/busy"), Record::Entry("v".into())),
            };
            accept(&mut state, &command);
        }
        assert!(state.history.oldest() > Revision(1));

        let events = state.history.from(state.history.oldest());
        let events = events.filter(|event| event.changes.iter().any(|change| change.key == key));
        let scanned: Vec<_> = events.map(|event| event.revision).collect();
        assert!(scanned.len() > 6);

        for before in (0..state.revision.0 + 3).map(Revision) {
            let visits = visited();
            let found = changes_of(&state, &key, before).map(|(event, _)| event.revision);
            let expected = scanned.iter().rev().copied().filter(|revision| *revision < before);
            assert!(found.eq(expected), "before {before}");
            assert!(visited() - visits < 3 * scanned.len() as u64 + 10);
        }
    }
}
